package machine

import (
	"slices"

	"writ/persistence/internal/codec"
)

// expire forgets all idempotency keys up to and including a generation. Log time
// must have passed the generation's end: then each of its keys has been
// remembered for at least its window, since log time may run late but never
// early. The next flush drops the generations' buckets from the file.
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
