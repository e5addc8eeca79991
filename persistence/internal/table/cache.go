package table

import (
	"container/list"
	"sync"
	"sync/atomic"

	"writ/persistence/internal/extent"
)

const (
	// Data blocks get one part in blockShare of a cache, and at most maxBlockBytes. They need little, because the
	// operating system caches them too, and a miss then costs only a system call and the decoding.
	blockShare    = 8
	maxBlockBytes = 8 << 20
	// entryOverhead is the approximate memory that a cached item needs in addition to its bytes.
	entryOverhead = 96
)

// Cache keeps filters, indexes and a few decoded data blocks in memory, within a limit. It is safe for concurrent use.
type Cache struct {
	limit func() int64

	mu sync.Mutex
	// clock lists the filled slots. Eviction takes the first one that has not been used since it was last passed.
	clock     list.List
	slotBytes int64
	// Blocks are added to "young", which replaces "old" when it is full.
	young, old           map[blockID][]byte
	youngBytes, oldBytes int64
}

// slot holds a table's filter or index while it is cached. Reading it takes no lock.
type slot struct {
	content atomic.Pointer[[]byte]
	used    atomic.Bool
	element *list.Element // guarded by Cache.mu
}

type blockID struct {
	extent *extent.Extent
	at     int
}

// NewCache returns an empty cache. The limit is in bytes, and may change at any time.
func NewCache(limit func() int64) *Cache { return &Cache{limit: limit, young: map[blockID][]byte{}} }

// Bytes returns the memory that the cache uses.
func (c *Cache) Bytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.slotBytes + c.youngBytes + c.oldBytes
}

func (s *slot) get() []byte {
	content := s.content.Load()
	if content == nil {
		return nil
	}
	if !s.used.Load() {
		s.used.Store(true)
	}
	return *content
}

func (c *Cache) fill(s *slot, content []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.element == nil {
		s.content.Store(&content)
		s.element = c.clock.PushBack(s)
		c.slotBytes += int64(len(content)) + entryOverhead
	}
	c.evict()
}

// Trim applies a limit that has been lowered.
func (c *Cache) Trim() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rotateIfFull()
	c.evict()
}

func (c *Cache) evict() {
	limit := c.limit() - c.youngBytes - c.oldBytes
	for chances := c.clock.Len(); c.slotBytes > limit && c.clock.Len() > 0; chances-- {
		first := c.clock.Front()
		if s := first.Value.(*slot); s.used.Swap(false) && chances > 0 {
			c.clock.MoveToBack(first)
		} else {
			c.empty(s)
		}
	}
}

func (c *Cache) empty(s *slot) {
	if s.element != nil {
		c.clock.Remove(s.element)
		s.element = nil
		c.slotBytes -= int64(len(*s.content.Swap(nil))) + entryOverhead
	}
}

// Forget frees the filter and the index of a table that is no longer used.
func (c *Cache) Forget(t *Table) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.empty(&t.filter)
	c.empty(&t.index)
}

func (c *Cache) block(id blockID) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	if block := c.young[id]; block != nil {
		return block
	}
	block := c.old[id]
	if block != nil {
		c.addLocked(id, block)
	}
	return block
}

func (c *Cache) add(id blockID, block []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addLocked(id, block)
}

func (c *Cache) addLocked(id blockID, block []byte) {
	c.young[id] = block
	c.youngBytes += int64(len(block)) + entryOverhead
	c.rotateIfFull()
}

func (c *Cache) rotateIfFull() {
	half := min(c.limit()/blockShare, maxBlockBytes) / 2
	if c.youngBytes > half {
		c.old, c.oldBytes = c.young, c.youngBytes
		c.young, c.youngBytes = map[blockID][]byte{}, 0
	}
	if c.oldBytes > 2*half {
		c.old, c.oldBytes = nil, 0
	}
}
