package verify

import (
	"context"
	"errors"
	"time"

	"writ/base/task"
	"writ/persistence"
	"writ/persistence/replica"
)

const (
	scanTaskName = "audit_scan"
	// smallBytes is the size up to which a shard is read in every round, because that takes only milliseconds.
	smallBytes = 4 << 20
	// lanesPerScanStep replaces lanesPerStep for a large shard, where each lane can cost a read from a disk.
	lanesPerScanStep = 250
)

func isSmall(store *persistence.Store) bool {
	_, live := store.FileBytes()
	return live <= smallBytes
}

// eventsOf returns a number that grows whenever a shard emits, applies or acknowledges an event.
func eventsOf(store *persistence.Store) uint64 {
	c := store.Meta().GetCounters()
	return c.GetNumbered() + c.GetApplied() + c.GetConfirmed()
}

// runScans does the part of the background audit that reads the disk, for one replica after the other.
func (a *Auditor) runScans(ctx context.Context, tasks *task.Runner, interval time.Duration) {
	task.Run(ctx, tasks, task.Task[[]*replica.Replica]{
		Name: scanTaskName,
		Step: func(ctx context.Context, left []*replica.Replica) ([]*replica.Replica, task.Result, error) {
			if len(left) == 0 {
				return a.cluster.Replicas(), task.Result{Rest: interval}, nil
			}
			result, err := a.scan(ctx, left[0])
			return left[1:], result, err
		},
	})
}

// scan recounts a replica if that is due. If the shard is large and this node leads it, scan also compares the two ends
// of its next few lanes. It does that while events flow or lanes disagree, and for all lanes once after each recount.
func (a *Auditor) scan(ctx context.Context, r *replica.Replica) (result task.Result, _ error) {
	store := r.Store()
	if store == nil {
		return result, nil
	}
	if a.recountDue(r, store) {
		result.Items = 1
		if _, err := a.recount(ctx, r, store, store.Recount); errors.Is(err, persistence.ErrClosed) {
			return result, nil
		} else if err != nil {
			return result, err
		}
	}
	if isSmall(store) {
		return result, nil
	}
	p := &pass{Auditor: a, replica: r}
	err := p.inBackground(ctx, func(ctx context.Context) error {
		s, events := p.known, eventsOf(p.store)
		if events == s.events && len(s.lanes) == 0 && !a.lastRecount(r).finished.After(s.walked) {
			return nil
		}
		s.events = events
		began := time.Now()
		err := p.step(ctx, &s.walk, lanesPerScanStep)
		result.Class = task.Periodic
		result.Took = time.Since(began)
		result.Items = 1
		return err
	})
	return result, err
}
