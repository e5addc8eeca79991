package activation

import (
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
)

// maxStoredRead is the size of the largest state that is read without an activation. A larger one is worth
// keeping in memory, because each read would decode it again.
const maxStoredRead = 2 << 10

// confirmed answers a read in place of a snapshot. It means that the shard's store has everything that was
// committed before the read began.
type confirmed struct{ shard *Shard }

// ReadInactive takes a call for an entity that has no activation, if the call is a read that needs none, and
// reports whether it has. Starting and later evicting an actor would cost more than the read, and would
// push entities that get commands out of memory. The answer must be passed to [Query.Snapshot].
func ReadInactive(c *admission.Call, s *Shard, leadership config.Leadership) bool {
	if r, ok := c.Work.(*read); !ok || r.activates {
		return false
	}
	leadership.Barrier(func(err error) { c.Answer(confirmed{s}, asNotExecuted(err)) })
	return true
}

// Snapshot turns the answer to a read's call into the argument for [Query.Answer]. It returns nil if the entity
// is large or cannot be read. The call must then be repeated, and goes to an activation, which reserves memory
// and reports failures.
func (q *Query) Snapshot(answer any) any {
	at, ok := answer.(confirmed)
	if !ok {
		return answer
	}
	q.read.activates = true
	defer func() { _ = recover() }() // the activation gets the same panic, and logs it
	rec, size, err := at.shard.Store.EntityWithin(q.ref, maxStoredRead)
	if err != nil || size > maxStoredRead {
		return nil
	}
	state, err := decodeState(q.node.cfg.Registry.Kind(q.ref.Kind), rec)
	if err != nil {
		return nil
	}
	return state
}

// IsRead reports whether a call is a read.
func IsRead(c *admission.Call) bool {
	_, ok := c.Work.(*read)
	return ok
}
