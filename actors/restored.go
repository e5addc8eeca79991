package actors

import (
	"time"

	"writ/actors/entity"
	"writ/internal/lineage"
)

// lostInRestore is the answer for a key that is not stored, if a former cluster may have
// executed it after the cut. That holds for everything issued before the fence time, even before
// the cut: it may have been on its way. A key without a time may be such a one for a window.
func (a *activation) lostInRestore(issued time.Time) error {
	at := lineage.FenceTime(a.rt.cfg.Restore())
	switch fence := time.Unix(0, at).UTC(); {
	case at == 0:
	case issued.IsZero() && a.rt.cfg.Clock().Sub(fence) < a.rt.cfg.window(a.def):
		return entity.Errorf(entity.Expired, "this cluster was restored, and it is not known whether the old one executed the key before %s: if the key is newer, give its issued_at", fence.Format(time.RFC3339))
	case !issued.IsZero() && !issued.After(fence):
		return entity.Errorf(entity.Expired, "this cluster was restored, and the command was issued before it took over at %s: it has no effect here, and whether the old cluster executed it is not known; to execute it here, send it with a new issued_at", fence.Format(time.RFC3339))
	}
	return nil
}

// timersHeld reports whether a restore keeps timers from firing. A timeout must not overtake the
// waiting event or the unread record that would have cancelled it.
func (c *Config) timersHeld() bool {
	return lineage.TimersHeld(c.Restore())
}
