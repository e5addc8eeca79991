package actors

import (
	"time"

	"writ/actors/entity"
)

// lostInRestore is the answer for a key that is not stored, if a former cluster may have
// executed it after the cut. That holds for all that was issued before the restore, also before
// the cut: it may have been on its way. A key without a time may be such a one for a window.
func (a *activation) lostInRestore(issued time.Time) error {
	if a.rt.cfg.RestoredAt == nil {
		return nil
	}
	at := a.rt.cfg.RestoredAt()
	switch restored := time.Unix(0, at).UTC(); {
	case at == 0:
	case issued.IsZero() && a.rt.cfg.Clock().Sub(restored) < a.rt.cfg.window(a.def):
		return entity.Errorf(entity.Expired, "this cluster was restored at %s, and whether the former one executed the key is not known: if it is younger, give its issued_at", restored.Format(time.RFC3339))
	case !issued.IsZero() && !issued.After(restored):
		return entity.Errorf(entity.Expired, "the command was issued before this cluster was restored, at %s: it has no effect here, and whether the former cluster executed it is not known; to execute it here, send it with a new issued_at", restored.Format(time.RFC3339))
	}
	return nil
}
