package entitytest

import (
	"slices"

	"writ/actors/apps/journal"
)

// maintainJournals makes one pass of rebuilding read models and removing expired journal entries, and reports
// whether another pass is needed. A read model needs no further pass if its state is CURRENT, STUCK or
// INCOMPLETE, or if it waits for events that cannot be delivered (for example, because of [World.Hold]).
func (w *World) maintainJournals() bool {
	w.t.Helper()
	n := w.node.Load()
	if !n.journal.Used() {
		return false
	}
	more, unfinished := n.catalog.MaintainJournals(n.leadership.Context())
	w.do(func() error {
		// Check the lanes again, because the node's own background maintenance may have emitted events since
		// Quiesce checked them.
		moving, err := w.moving()
		if err != nil {
			return err
		}
		lanes, err := w.openLanes()
		for _, l := range lanes {
			unfinished = slices.DeleteFunc(unfinished, func(kind string) bool {
				return l.Destination.Kind == kind || l.Destination.Kind == journal.LedgerKind
			})
		}
		more = more || moving != nil
		return err
	})
	return more || len(unfinished) > 0 || n.leadership.Context().Err() != nil
}
