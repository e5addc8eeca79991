package shardfile

import (
	"math"
	"math/bits"
	"os"

	"writ/base/system"
	"writ/persistence/internal/boltcheck"
)

const (
	// largeMapSize is the memory map of a small file on most systems.
	largeMapSize = 16 << (30 * (^uint(0) >> 63)) // 16 GiB on 64-bit systems
	// smallMapSize replaces it where a map extends its file, and is the least in a small address space.
	smallMapSize = 64 << 20
	// mapShare limits a map to 1/mapShare of the free address space, which leaves enough for the other files and the heap.
	mapShare = 128
)

// mapFor returns the size of the memory map for a file. bbolt enlarges a map that its file outgrows, but must wait for
// all read transactions to do so.
func mapFor(path string, options Options) int {
	if options.MapSize > 0 {
		return options.MapSize
	}
	if system.MapExtendsFile {
		return smallMapSize
	}
	return mapWithin(Size(path), system.FreeAddressSpace())
}

// mapWithin returns a size that leaves a file space to grow, as far as the free address space allows.
func mapWithin(fileSize, free int64) int {
	wanted := int64(largeMapSize)
	if fileSize <= math.MaxInt>>16 { // a 32-bit system has no address space to spare
		wanted += 4 * (fileSize >> 30 << 30)
	}
	share := uint64(max(free/mapShare, smallMapSize))
	return int(min(wanted, 1<<(bits.Len64(share)-1))) // bbolt would round other sizes up
}

// Size returns the size of a shard file without the part that only its memory map has added, or 0 if there is no file.
func Size(path string) int64 {
	if system.MapExtendsFile {
		if f, err := os.Open(path); err == nil {
			defer func() { _ = f.Close() }() // nothing was written
			return sizeOf(f)
		}
	}
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// sizeOf is like Size, for an open file.
func sizeOf(f *os.File) int64 {
	if system.MapExtendsFile {
		if size, err := contentSize(f); err == nil {
			return size
		}
	}
	info, err := f.Stat()
	if err != nil {
		return 0
	}
	return info.Size()
}

// contentSize returns where a file's last page ends.
func contentSize(f *os.File) (size int64, err error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	err = Guard(f.Name(), func() error {
		pages, err := boltcheck.Open(f, info.Size())
		if err == nil {
			size = pages.Size()
		}
		return err
	})
	return size, err
}

// closeBolt closes the database, and removes what the memory map has added to the file. Most programs would copy that
// part as zeros.
func (f *File) closeBolt() error {
	err := f.db.Bolt.Close()
	if err == nil && system.MapExtendsFile {
		_ = trim(f.path) // the longer file opens too
	}
	return err
}

// trim shortens a file that is not open to its last page.
func trim(path string) error {
	f, err := openChecked(path, func(f *os.File) error {
		size, err := contentSize(f)
		if err != nil {
			return err
		}
		return f.Truncate(size)
	})
	if err != nil {
		return err
	}
	return f.Close()
}
