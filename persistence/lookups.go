package persistence

import (
	"hash/maphash"
	"sync"
)

// lookups keeps what readers have lately found in one state of a file. A leader reads a command's
// entity, lane and applied mark before it decides, and Apply needs them again a few milliseconds
// later, when their pages have left the CPU's caches.
type lookups [128]lookup

// lookup is a copy of a pair that has passed its checksum.
type lookup struct {
	mu         sync.Mutex // between readers; Apply excludes them all
	bucket     bucket
	key, value []byte
}

// maxLookup bounds the size of a key and its value together.
const maxLookup = 512

func (l *lookups) slot(key string) *lookup {
	return &l[maphash.String(indexSeed, key)%uint64(len(l))]
}

// keep takes the file's value of a key, or nil if it has none. The caller holds Store.mu for reading.
func (l *lookups) keep(b bucket, key string, value []byte) {
	slot := l.slot(key)
	if len(key)+len(value) > maxLookup || !slot.mu.TryLock() {
		return
	}
	defer slot.mu.Unlock()
	// The value follows the key in one buffer, so that an empty value is not nil.
	slot.key = append(append(slot.key[:0], key...), value...)
	slot.key, slot.value = slot.key[:len(key)], nil
	if slot.bucket = b; value != nil {
		slot.value = slot.key[len(key) : len(key)+len(value) : len(key)+len(value)]
	}
}

// get returns what keep was given. The caller holds Store.mu for writing while it uses the value.
func (l *lookups) get(b bucket, key string) (value []byte, ok bool) {
	slot := l.slot(key)
	return slot.value, slot.bucket == b && string(slot.key) == key
}
