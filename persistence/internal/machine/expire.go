package machine

import (
	"slices"

	"writ/persistence/internal/codec"
)

// expire forgets the idempotency keys of all key generations up to and including the given one. The shard's
// log time must have reached the end of that generation. Log time is never ahead of real time, so each key
// has then been kept for at least its window. The keys are deleted from the file after the next flush.
func (sm *Machine) expire(through uint64) error {
	m := sm.Header
	if through <= m.ExpiredGeneration {
		return nil
	}
	if end := codec.GenerationEnd(through, m.GenerationWidth); m.LogTime < end {
		return refuse("expire", "generation %d ends at log time %d, it is %d", through, end, m.LogTime)
	}
	count := sm.Generations.Through(through)
	for _, g := range sm.Generations[:count] {
		m.Hashes[codec.IdemBucket-1] -= g.Hash
		m.Counters.KeysLive -= g.Keys
		m.Counters.KeysExpired += g.Keys
		m.ExpiredThrough = max(m.ExpiredThrough, g.AcceptedLast)
	}
	sm.Generations = slices.Delete(sm.Generations, 0, count)
	sm.advanceHorizons(through)
	m.ExpiredGeneration = through
	return nil
}
