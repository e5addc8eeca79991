package actors

import (
	"maps"
	"sync/atomic"

	"writ/base/model"
)

// crowded is the set of a shard's entities that have reached their limit of calls in progress. Forward
// refuses calls to them, so that excess calls to one entity do not occupy the shard actor, which serves all
// entities.
//
// The set is only a hint: the shard actor checks the limit again for each call that Forward lets through.
// Only the shard actor writes the set, and it always stores a new map. The map has at most
// ShardCalls/EntityCalls entries.
type crowded struct {
	entries atomic.Pointer[map[model.Ref]*entry] // nil if the set is empty
}

// full reports whether an entity is known to be at its limit of calls in progress.
func (c *crowded) full(ref model.Ref, limit int) bool {
	entries := c.entries.Load()
	if entries == nil {
		return false
	}
	e := (*entries)[ref]
	return e != nil && e.calls.Load() >= int64(limit)
}

// add inserts an entity that has reached its limit of calls in progress. It also removes the entities that
// have dropped below the limit.
func (c *crowded) add(e *entry, limit int) {
	old := c.entries.Load()
	if old != nil && (*old)[e.ref] == e {
		// The entity is already listed as being at its limit of calls. A call can still get this far, because
		// Runtime.Forward lets one through if another call to the entity has just been answered.
		return
	}
	c.store(stillFull(old, limit, e))
}

// tidy removes the entities that have dropped below their limit of calls in progress.
func (c *crowded) tidy(limit int) {
	if old := c.entries.Load(); old != nil {
		c.store(stillFull(old, limit))
	}
}

func stillFull(old *map[model.Ref]*entry, limit int, also ...*entry) map[model.Ref]*entry {
	entries := map[model.Ref]*entry{}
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

// forget removes an entity from the set of those at their limit of calls, after its activation has stopped.
// [crowded.tidy] might never remove it, because a stopped activation's count of calls may stay at the limit
// forever.
func (c *crowded) forget(e *entry) {
	if old := c.entries.Load(); old != nil && (*old)[e.ref] == e {
		entries := maps.Clone(*old)
		delete(entries, e.ref)
		c.store(entries)
	}
}

// clear removes all entities. It is called at the end of a term.
func (c *crowded) clear() { c.entries.Store(nil) }

func (c *crowded) store(entries map[model.Ref]*entry) {
	if len(entries) == 0 {
		c.entries.Store(nil)
		return
	}
	c.entries.Store(&entries)
}
