package query

import (
	"time"

	"writ/persistence"
)

const (
	// A wave goes on while at least one entity in waveDensity is due.
	waveDensity = 8
	// waveTurn is the time between two pages from the index, which holds the oldest and the stuck entities.
	waveTurn = 5 * time.Second
)

// wave finds due journals in the order of their entities' ids. If many are due, neighbors then share their reads of
// the disk, whereas the order of due times costs two random reads for each.
type wave struct {
	after   persistence.Place
	running bool
	began   time.Time
}

// resume begins a turn, unless the last one is recent. A wave that has ended starts again behind a due entity.
func (w *wave) resume(due persistence.Place) {
	if time.Since(w.began) < waveTurn {
		return
	}
	w.began = time.Now()
	if !w.running {
		w.after = persistence.Place{ID: due.ID}
		w.running = true
	}
}

// nextPage returns up to limit entities whose index values lie below a bound. It returns none outside the wave's turn.
func (w *wave) nextPage(store *persistence.Store, b backlog, bound string, limit int) (page []persistence.Place) {
	if !w.running || time.Since(w.began) >= waveTurn {
		return nil
	}
	step, err := store.Select(persistence.Selection{Tenant: b.tenant, Kind: b.kind}, w.after, func(e persistence.Selected) bool {
		if value := e.ValueIn(b.index); value != "" && value < bound {
			page = append(page, e.Place)
		}
		return len(page) < limit
	})
	w.after = step.Last
	w.running = err == nil && step.More && len(page)*waveDensity >= step.Looked
	return page
}
