package entity

import "time"

// PurgeDeleted removes all traces of a deleted entity once its idempotency window has passed. These are its
// tombstone (the version and event counters), the lanes on which it sent or received events, and the records
// of which of those events were applied. Without this option, the tombstone is kept forever.
//
// An id that is used again after the purge begins at version 0. Its events get new ids, and late copies of
// the old entity's events have no effect.
func PurgeDeleted() KindOption { return func(def *Definition) { def.purgesDeleted = true } }

// ExpireIdle deletes an entity that has committed nothing for the given time, as [Context.Delete] would. No
// handler runs. A timer, an undelivered event or an undelivered answer to one keeps the entity alive, but reads
// do not. Combine it with [PurgeDeleted] to leave nothing behind.
func ExpireIdle(after time.Duration) KindOption {
	return func(def *Definition) {
		def.idleExpiry = after
		if after < time.Second {
			def.wrong("ExpireIdle is %v: it must be at least 1s", after)
		}
	}
}

// PurgesDeleted reports whether the kind has the option [PurgeDeleted].
func (d *Definition) PurgesDeleted() bool { return d.purgesDeleted }

// IdleExpiry returns the time given to [ExpireIdle], or 0 if entities do not expire.
func (d *Definition) IdleExpiry() time.Duration { return d.idleExpiry }
