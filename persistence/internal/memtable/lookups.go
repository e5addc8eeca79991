package memtable

import (
	"hash/maphash"
	"sync"

	"writ/persistence/internal/codec"
)

// lookups holds the results of recent reads of the shard file. A leader reads an entity, a lane or an applied
// mark before it proposes a record, and Apply needs the same value a moment later.
//
// The results belong to an active [Level], because the data below that level never changes. They therefore
// need no invalidation. Each key has one slot, and replaces the result that is in it.
type lookups [512]lookup

// maxLookup limits the size of a remembered key with its value.
const maxLookup = 256

type lookup struct {
	mu      sync.Mutex // held by the reader that fills the slot
	bucket  codec.Bucket
	keySize uint16
	exists  bool
	pair    []byte // the key, followed by the value
}

func (all *lookups) slot(b codec.Bucket, key string) *lookup {
	return &all[(maphash.String(indexSeed, key)+uint64(b))%uint64(len(all))]
}

// Remember copies the value that a key has below this level, or nil if it has none, for [Level.Recall].
// Readers may call it concurrently with each other.
func (l *Level) Remember(b codec.Bucket, key string, value []byte) {
	if len(key)+len(value) > maxLookup {
		return
	}
	if l.lookups.Load() == nil {
		l.lookups.CompareAndSwap(nil, new(lookups))
	}
	s := l.lookups.Load().slot(b, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if size := len(key) + len(value); cap(s.pair) < size {
		s.pair = make([]byte, 0, size)
	}
	s.bucket, s.keySize, s.exists = b, uint16(len(key)), value != nil
	s.pair = append(append(s.pair[:0], key...), value...)
}

// Recall returns what [Level.Remember] has stored for a key, if it is still there. Like a write, it must not
// run concurrently with readers. The value is valid until the next of them begins.
func (l *Level) Recall(b codec.Bucket, key string) (value []byte, ok bool) {
	all := l.lookups.Load()
	if all == nil {
		return nil, false
	}
	s := all.slot(b, key)
	if s.bucket != b || string(s.pair[:s.keySize]) != key {
		return nil, false
	}
	if s.exists {
		value = s.pair[s.keySize:]
	}
	return value, true
}

// Knows reports whether [Level.Remember] has a result for a key. Readers may call it concurrently with each other.
func (l *Level) Knows(b codec.Bucket, key string) bool {
	all := l.lookups.Load()
	if all == nil {
		return false
	}
	s := all.slot(b, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bucket == b && string(s.pair[:s.keySize]) == key
}
