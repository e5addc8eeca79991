package actors

import (
	"maps"
	"sync/atomic"

	"writ/actors/entity"
)

// crowded holds the entities of a shard that were at their limit of calls when
// the shard actor last looked. The entry point (Forward) refuses calls to them,
// so that excess calls to one entity do not take up the shard actor, which
// works for all entities.
//
// The shard actor counts and decides; the entry point only reads the shard
// actor's counts, and the shard actor counts again what the entry point lets
// pass. Only the shard actor writes, and it always stores a new map of the
// entities that are full at that moment: there are at most
// ShardCalls/EntityCalls of these.
type crowded struct {
	entries atomic.Pointer[map[entity.Ref]*entry] // nil: none
}

// full reports whether an entity is known to be at its limit.
func (c *crowded) full(ref entity.Ref, limit int) bool {
	entries := c.entries.Load()
	if entries == nil {
		return false
	}
	e := (*entries)[ref]
	return e != nil && e.calls.Load() >= int64(limit)
}

// add notes an entity, and forgets those that are below their limit again.
func (c *crowded) add(e *entry, limit int) {
	old := c.entries.Load()
	if old != nil && (*old)[e.ref] == e {
		return // the entry point let a call pass just as another one was answered
	}
	c.store(stillFull(old, limit, e))
}

// tidy forgets the entities that are below their limit again.
func (c *crowded) tidy(limit int) {
	if old := c.entries.Load(); old != nil {
		c.store(stillFull(old, limit))
	}
}

func stillFull(old *map[entity.Ref]*entry, limit int, also ...*entry) map[entity.Ref]*entry {
	entries := map[entity.Ref]*entry{}
	if old != nil {
		for ref, e := range *old {
			if e.calls.Load() >= int64(limit) {
				entries[ref] = e
			}
		}
	}
	for _, e := range also {
		entries[e.ref] = e
	}
	return entries
}

// forget removes an activation that has ended: its counts may never change again.
func (c *crowded) forget(e *entry) {
	if old := c.entries.Load(); old != nil && (*old)[e.ref] == e {
		entries := maps.Clone(*old)
		delete(entries, e.ref)
		c.store(entries)
	}
}

// clear forgets all entities, when their term ends.
func (c *crowded) clear() { c.entries.Store(nil) }

func (c *crowded) store(entries map[entity.Ref]*entry) {
	if len(entries) == 0 {
		c.entries.Store(nil)
		return
	}
	c.entries.Store(&entries)
}
