package persistence

import (
	"bytes"
	"context"
	"errors"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// ChangeNumber returns the number of the last applied change. It is the same on every replica at the same
// index.
func (s *Store) ChangeNumber() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return codec.ChangeNumber(s.machine.Header)
}

// ChangePlace is a watcher's position in the change stream of a shard. It is valid on every replica of the
// shard, and in the shards that result from splitting it.
type ChangePlace struct {
	Epoch uint64
	// Next is the number of the first change that has not been reported. If it is 0, Store.Changes also
	// reports the entities that an older version of Writ wrote without a change number.
	Next uint64
	// The fields "ID" and "Then" are set only while Changes lists all entities of the kind, which it does if
	// the unreported changes are no longer in memory. "ID" is the last entity listed so far. "Then" is the
	// change number at which to continue after the listing. An entity that changes during the listing may be
	// reported twice.
	ID   string
	Then uint64
	// Tenant is the tenant of "ID" in a listing of Store.TenantChanges.
	Tenant string
	// Seen is the number of the last change that the replica had applied during the previous call of
	// Store.Changes. If the next call goes to a replica that has applied less, it fails with ErrBehind.
	Seen uint64
}

// ChangePlace returns the position after all applied changes.
func (s *Store) ChangePlace() ChangePlace {
	n := s.ChangeNumber()
	return ChangePlace{Epoch: s.cfg.Epoch, Next: n + 1, Seen: n}
}

// These errors mean that [Store.Changes] cannot continue from the given position.
var (
	// ErrBehind reports that this replica lags behind the one that served the watcher's previous call, so it
	// could return older states than the watcher has already seen.
	ErrBehind = errors.New("the replica has not reached this position yet")
	// ErrRestored reports that the shard was restored from a backup, so its change numbers may repeat.
	ErrRestored = errors.New("the shard was restored since")
)

// Changes calls visit with the current state of the next few entities that have changed after the given
// position, and advances that position. The given Ref selects one entity, or all entities of a kind if its id
// is empty.
func (s *Store) Changes(of model.Ref, at *ChangePlace, visit Visitor) (step Step, err error) {
	kind := codec.KindKey(of.Tenant, of.Kind)
	changed := func(e Selected) bool { return e.Changed < at.Next || visit(e) }
	listAll := false
	err = s.read(func(v *shardfile.View) error {
		if err := s.resume(at); err != nil {
			return err
		}
		switch n := s.machine.Stats.Kind(kind); {
		case n == nil:
		case of.ID != "":
			e, ok, err := selected(Place{ID: of.ID}, v.Get(codec.StateBucket, codec.StateKey(of)).Value)
			if err != nil {
				return err
			}
			if ok {
				changed(e)
			}
		case at.Then != 0 || at.Next < s.recent.first:
			listAll = true
			return nil
		default:
			return step.recentlyChanged(v, &s.recent, []byte(kind), at, visit)
		}
		at.Next = at.Seen + 1
		return nil
	})
	if err != nil || !listAll {
		return step, err
	}
	err = s.readDetached(func(*shardfile.View) error {
		at.Seen = codec.ChangeNumber(s.machine.Header)
		return nil
	}, func(v *shardfile.View) error { return step.allChanged(v, kind, at, changed) }, codec.StateBucket)
	return step, err
}

// resume checks that this replica can continue from a position, and notes its last change there. The caller
// holds s.mu.
func (s *Store) resume(at *ChangePlace) error {
	now := codec.ChangeNumber(s.machine.Header)
	switch {
	case at.Epoch < s.machine.Header.Epoch:
		return ErrRestored
	case at.Epoch > s.machine.Header.Epoch || at.Seen > now:
		return ErrBehind
	}
	at.Seen = now
	return nil
}

// allChanged scans the next few entities of a kind, and visits those that have changed. Store.Changes falls
// back to this scan if the watcher's position is older than the recent changes that are kept in memory. It skips
// the runs from before that position.
func (st *Step) allChanged(v *shardfile.View, kind string, at *ChangePlace, changed Visitor) error {
	v.ScanChanges(at.Next)
	if at.Then == 0 {
		at.Then = at.Seen + 1
	}
	if err := st.byID(v, kind, Selection{Deleted: true}, at.ID, changed); err != nil {
		return err
	}
	at.ID = st.Last.ID
	if !st.More {
		st.endScan(at)
	}
	return nil
}

// endScan moves a position to the changes that have happened during its scan of all entities.
func (st *Step) endScan(at *ChangePlace) {
	*at = ChangePlace{Epoch: at.Epoch, Next: at.Then, Seen: at.Seen}
	st.More = at.Next <= at.Seen
}

func (st *Step) recentlyChanged(v *shardfile.View, r *recent, kind []byte, at *ChangePlace, visit Visitor) error {
	wantsMore := true
	for number, raw := range r.from(at.Next) {
		if !bytes.HasPrefix(raw, kind) {
			continue
		}
		at.Next = number // a read of the view can abandon the step
		st.More = !wantsMore || stepFull(v, st.Looked)
		if st.More {
			return nil
		}
		key := string(raw)
		id, _, _ := codec.CutPart(key[len(kind):]) // cannot fail, because Apply has built the key
		e, ok, err := selected(Place{ID: id}, v.Get(codec.StateBucket, key).Value)
		st.Looked++
		if err != nil {
			return err
		}
		if ok && e.Changed == number { // skip an entity that has changed again; the later change reports it
			wantsMore = visit(e)
		}
	}
	at.Next = at.Seen + 1
	return nil
}

// AwaitChange blocks until [Store.Changes] may have more to report after the given position, or until ctx
// ends. Call it once Changes has nothing left to report. AwaitChange also advances the position past changes
// to entities that the given Ref does not select. Otherwise the position could become older than the changes
// that are kept in memory, and Changes would have to list all entities.
func (s *Store) AwaitChange(ctx context.Context, of model.Ref, at *ChangePlace) {
	key := codec.KindKey(of.Tenant, of.Kind)
	if of.ID != "" {
		key = codec.StateKey(of)
	}
	prefix := []byte(key)
	s.awaitChange(ctx, key, func(changed []byte) bool { return bytes.HasPrefix(changed, prefix) }, at)
}

// awaitChange waits under a key of recent.waits, unless a selected key has changed already.
func (s *Store) awaitChange(ctx context.Context, key string, selects func([]byte) bool, at *ChangePlace) {
	s.mu.Lock()
	if s.state.closed || s.machine.Header.Seal != nil || s.recent.mayHave(selects, at.Next) {
		s.mu.Unlock()
		return
	}
	w := s.recent.join(key)
	s.mu.Unlock()
	select {
	case <-w.changed:
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.recent.leave(key, w) {
			at.Next = codec.ChangeNumber(s.machine.Header) + 1
		}
	}
	at.Next = max(at.Next, w.number)
}
