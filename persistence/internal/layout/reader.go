package layout

import (
	"fmt"

	"writ/persistence/internal/codec"
)

// Reader reads a file. It is not safe for concurrent use. The values that it returns are valid until it
// is reset or closed.
type Reader interface {
	// Reset begins a new read.
	Reset(Mode)
	// Pin keeps the data readable through any number of later writes, until Close.
	Pin()
	// Get returns the value of a key in any bucket but codec.IdemBucket.
	Get(b codec.Bucket, key string) Value
	// FindKey returns the encoded KeyRecord of an idempotency key, or nil. The tuple is the encoded entity name,
	// command type and key. Generations before the oldest one are ignored.
	FindKey(oldest uint64, tuple []byte) []byte
	// Cursor returns a cursor for the keys that begin with a prefix, or nil if there can be none. In
	// codec.IdemBucket it covers one generation, and its keys are tuples. In codec.MetaBucket it reads the statistics.
	Cursor(b codec.Bucket, generation uint64, prefix string) Cursor
	// Load returns a part of a large value.
	Load(large Value, from, to int64) []byte
	// BytesRead returns how much of the file's content has been read since Reset.
	BytesRead() int
	// Close releases what the reader holds. It may be reset afterwards.
	Close()
}

// ChangeScanner is a [Reader] that can speed up a scan for changed entities.
type ChangeScanner interface {
	// ScanChanges makes the reader read ahead. Its cursors may leave out entities whose change number is lower than
	// the given one, but never return an outdated record. That lasts for the life of the reader.
	ScanChanges(since uint64)
}

// Cursor iterates over keys in ascending order. It returns nil at the end, and may return keys beyond its prefix or
// its end before that. A key is valid until the next move.
type Cursor interface {
	// Seek moves to the first key at or after "from". The caller needs no keys from "end" on, unless that is empty.
	Seek(from, end string) (key []byte)
	Next() (key []byte)
	Value() Value
}

// Value is a stored value, or a reference to a large one. The zero Value is that of a missing key.
type Value struct {
	Bytes []byte
	// LargeSize is the size of a large value, or 0. If it is set, Bytes is only a reference for [Reader.Load], and
	// Hash is the hash of the key-value pair. Replacing the value needs no more than that.
	LargeSize int64
	Hash      uint64
}

// Size returns the size of the value.
func (v Value) Size() int64 {
	if v.LargeSize > 0 {
		return v.LargeSize
	}
	return int64(len(v.Bytes))
}

// Mode says how a [Reader] gets data that is not in memory.
type Mode uint8

const (
	// Blocking waits for the disk.
	Blocking Mode = iota
	// NonBlocking panics with a *[MissError] instead. It is for readers that hold a lock.
	NonBlocking
	// Bulk waits for the disk, and keeps what it reads sequentially out of all caches.
	Bulk
)

// Disk reads a file by offset. It is safe for concurrent use, and returns errors once the file is closed.
type Disk interface {
	// ReadCached fills b if that needs no wait for the disk, and reports whether it has. Otherwise, Linux 5.9 and later
	// begin to read the range in the background.
	ReadCached(b []byte, at int64) bool
	// Read fills b, and leaves the data in the page cache.
	Read(b []byte, at int64) error
	// ReadUncached fills b, and does not add to the page cache.
	ReadUncached(b []byte, at int64) error
	// Evict drops a range from the page cache.
	Evict(at, size int64)
}

// MissError ends a [NonBlocking] read that needs the disk. The caller should release its locks, call Fetch, and repeat
// the read.
type MissError struct {
	Disk Disk
	At   int64
	Size int
}

func (m *MissError) Error() string {
	return fmt.Sprintf("%d bytes at offset %d are not in memory", m.Size, m.At)
}

// Fetch waits until the data is in the page cache.
func (m *MissError) Fetch() error { return m.Disk.Read(make([]byte, m.Size), m.At) }
