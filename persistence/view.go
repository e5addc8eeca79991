package persistence

import (
	"sync"

	bolt "go.etcd.io/bbolt"
)

// origin says where a lookup ended.
type origin uint8

const (
	absent origin = iota
	inActive
	inFrozen
	inFile
)

// found is the result of a lookup.
type found struct {
	value  []byte // nil: nowhere, or deleted
	origin origin
	item   *item // in a level
}

func (f found) exists() bool { return f.value != nil }

// view is the store's content at one moment: two levels over the file. Its
// methods panic when the file cannot be read (bbolt itself does when a page is
// damaged), so all use of a view happens inside guard. Values are valid until
// close.
type view struct {
	active, frozen *level
	file           *shardFile
	tx             *bolt.Tx
	buckets        [bucketCount + 1]*bolt.Bucket
	key            []byte                       // used again for every lookup in the file
	blocks         [bucketCount + 1]blockCursor // as well
}

// close ends the read transaction, if one was needed.
func (v *view) close() {
	if v.tx != nil {
		_ = v.tx.Rollback() // fails only if the transaction has ended
		v.tx = nil
		for b, in := range v.buckets {
			if in != nil {
				v.buckets[b], v.blocks[b].blocks = nil, nil
			}
		}
	}
}

// open begins the read transaction. It pins the file's pages until close.
func (v *view) open() {
	if v.tx != nil {
		return
	}
	tx, err := v.file.db.Begin(false)
	if err != nil {
		panic(err)
	}
	v.tx = tx
}

// bucket is a bucket of the file.
func (v *view) bucket(b bucket) *bolt.Bucket {
	if v.buckets[b] == nil {
		v.open()
		v.buckets[b] = v.tx.Bucket([]byte(bucketNames[b]))
	}
	return v.buckets[b]
}

// get looks a key up, newest level first.
func (v *view) get(b bucket, key string) found {
	if it, ok := v.active.get(b, key); ok {
		return found{it.value, inActive, it}
	}
	if it, ok := v.frozen.get(b, key); ok {
		return found{it.value, inFrozen, it}
	}
	if value := v.fromFile(b, key); value != nil {
		return found{value, inFile, nil}
	}
	return found{}
}

func (v *view) fromFile(b bucket, key string) []byte {
	v.key = append(v.key[:0], key...)
	switch {
	case v.file.empty:
		return nil
	case !v.file.packed:
		return v.plainValue(b, v.key)
	}
	c := &v.blocks[b]
	if c.blocks == nil {
		c.blocks, c.seed = v.bucket(b).Cursor(), uint32(b)
	}
	return c.get(v.key)
}

// viewPool keeps the views of short reads with their transactions, buckets and cursors, which cost
// more to open than a lookup does. It belongs to one state of a file. It must be drained before
// the file is written or closed, because bbolt may then wait for all transactions.
type viewPool struct {
	mu      sync.Mutex
	idle    []*view
	drained bool
}

// maxIdleViews bounds a pool. Further concurrent reads open views of their own.
const maxIdleViews = 8

// view must be released before the caller unlocks mu.
func (s *Store) view() (v *view) {
	p := s.file.views
	p.mu.Lock()
	if last := len(p.idle) - 1; last >= 0 {
		v, p.idle = p.idle[last], p.idle[:last]
	}
	p.mu.Unlock()
	if v == nil {
		v = &view{}
	}
	v.active, v.frozen, v.file = s.active, s.frozen, s.file
	return v
}

// release returns a view to the pool that it came from.
func (v *view) release() {
	p := v.file.views
	v.active, v.frozen, v.file = nil, nil, nil // an idle store must not keep what was flushed
	p.mu.Lock()
	defer p.mu.Unlock()
	keep := len(p.idle) < maxIdleViews
	if p.drained || !keep {
		v.close()
	}
	if keep {
		p.idle = append(p.idle, v)
	}
}

// drain ends the transactions of the idle views, and those of the others when they are released.
func (p *viewPool) drain() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drained = true
	for _, v := range p.idle {
		v.close()
	}
}
