package query

import (
	"cmp"
	"context"
	"slices"
	"time"

	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// countCost estimates the CPU time of each item that a count reads, such as a table entry.
const countCost = 8 * scanCost

// itemsPerStep is about what a count reads for the entities of one step of Store.Select.
const itemsPerStep = 768

// scan is one step of a count of a shard's data. It reads about maxScanned entities and table entries.
type scan struct {
	store *persistence.Store
	// at is the last entity that was counted. If its tables are only partly counted, entry is the key at which to
	// resume, and seen lists the pairs of table and message type that have been counted.
	at      model.Ref
	entry   string
	seen    []string
	scanned int
}

// counter adds up what a scan finds.
type counter interface {
	// entity counts the scan's current entity.
	entity(e scannedEntity) error
	// tables continues to count that entity's tables, and returns false if the step must end first.
	tables() (done bool, err error)
}

// scannedEntity describes an entity's state.
type scannedEntity struct {
	id, message string
	bytes       int
	deleted     bool
	// ledger is the state itself if the entity is the ledger of a tenant's read models.
	ledger []byte
}

func scanFrom(store *persistence.Store, from *nodev1.UsagePlace) *scan {
	return &scan{store: store, at: model.Ref{Tenant: from.GetTenant(), Kind: from.GetKind(), ID: from.GetId()}, entry: string(from.GetEntry()), seen: from.GetSeen()}
}

// run counts the next entities, of only one kind unless that is empty. It returns the position of the next step,
// or nil at the end of the shard.
func (s *scan) run(only string, c counter) (*nodev1.UsagePlace, error) {
	order := func(a, b model.Ref) int { return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind)) }
	var kinds []model.Ref
	for stats := range s.store.AllIndexStats {
		if kind := (model.Ref{Tenant: stats.Tenant, Kind: stats.Kind}); order(kind, s.at) >= 0 && (only == "" || only == kind.Kind) {
			kinds = append(kinds, kind)
		}
	}
	slices.SortFunc(kinds, order)
	for _, kind := range kinds {
		if order(kind, s.at) != 0 {
			s.at, s.entry, s.seen = kind, "", nil
		}
		if done, err := s.kind(c); !done {
			return &nodev1.UsagePlace{Tenant: s.at.Tenant, Kind: s.at.Kind, Id: s.at.ID, Entry: []byte(s.entry), Seen: s.seen}, err
		}
	}
	return nil, nil
}

// kind counts the entities that follow s.at in its tenant and kind, and returns false if the step must end first.
func (s *scan) kind(c counter) (done bool, err error) {
	if s.entry != "" {
		if done, err := c.tables(); !done {
			return false, err
		}
	}
	for s.scanned < maxScanned {
		// Count the entities afterwards, because the store is locked while Select runs its callback.
		var batch []scannedEntity
		sel := persistence.Selection{Tenant: s.at.Tenant, Kind: s.at.Kind, Deleted: true, Steps: (maxScanned - s.scanned) / itemsPerStep}
		step, err := s.store.Select(sel, persistence.Place{ID: s.at.ID}, func(e persistence.Selected) bool {
			message, state := e.State()
			batch = append(batch, scannedEntity{id: e.ID, message: string(message), bytes: len(state), deleted: e.Deleted})
			if sel.Kind == journal.LedgerKind {
				batch[len(batch)-1].ledger = slices.Clone(state)
			}
			return true
		})
		if err != nil {
			return false, err
		}
		for _, e := range batch {
			if s.scanned >= maxScanned {
				return false, nil
			}
			s.at.ID, s.scanned = e.id, s.scanned+1
			if err := c.entity(e); err != nil {
				return false, err
			}
			if e.deleted {
				continue
			}
			if done, err := c.tables(); !done {
				return false, err
			}
		}
		if !step.More {
			return true, nil
		}
		s.at.ID, s.scanned = step.Last.ID, s.scanned+step.Looked-len(batch)
	}
	return false, nil
}

// yield charges a step of a count to the budget of background work.
func (s *Service) yield(ctx context.Context, step *scan) error {
	return s.tasks.Account(ctx, "counts", task.Result{Items: step.scanned, Cost: time.Duration(step.scanned) * countCost})
}
