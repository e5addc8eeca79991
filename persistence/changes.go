package persistence

import (
	"bytes"
	"context"
	"errors"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// ChangeNumber is the number of the last change that was applied. It is the same on every
// replica at the same index.
func (s *Store) ChangeNumber() uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return codec.ChangeNumber(s.machine.Header)
}

// ChangePlace says how far the changes of a shard are told. It holds on every replica, and in
// the shard's descendants.
type ChangePlace struct {
	Epoch uint64
	// Next is the first change that is not told. With 0, not even the entities are that
	// were written before records had change numbers.
	Next uint64
	// While all entities of the kind are looked at, ID is the last one, and Then is what Next
	// will be at the end. What changes meanwhile may be told twice.
	ID   string
	Then uint64
	// Seen is the last change of the replica that has told.
	Seen uint64
}

// ChangePlace is the place behind all that was applied.
func (s *Store) ChangePlace() ChangePlace {
	n := s.ChangeNumber()
	return ChangePlace{Epoch: s.cfg.Epoch, Next: n + 1, Seen: n}
}

// Why a store cannot go on from a place.
var (
	// ErrBehind says that this replica could tell older states than were told.
	ErrBehind = errors.New("the replica has not reached this position yet")
	// ErrRestored says that the shard has another history now, in which the numbers repeat.
	ErrRestored = errors.New("the shard was restored since")
)

// Changes visits the next few entities that have changed behind a place, each as it is now,
// and moves the place. They are those of a kind, or with an id that one.
func (s *Store) Changes(of entity.Ref, at *ChangePlace, visit Visitor) (step Step, err error) {
	kind := codec.KindKey(of.Tenant, of.Kind)
	changed := func(e Selected) bool { return e.Changed < at.Next || visit(e) }
	listAll := false
	err = s.read(func(v *shardfile.View) error {
		now := codec.ChangeNumber(s.machine.Header)
		switch {
		case at.Epoch < s.machine.Header.Epoch:
			return ErrRestored
		case at.Epoch > s.machine.Header.Epoch || at.Seen > now:
			return ErrBehind
		}
		at.Seen = now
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
		at.Next = now + 1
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

// allChanged serves a place that is older than what is remembered.
func (st *Step) allChanged(v *shardfile.View, kind string, at *ChangePlace, changed Visitor) error {
	if at.Then == 0 {
		at.Then = at.Seen + 1
	}
	if err := st.byID(v, kind, Selection{Deleted: true}, at.ID, changed); err != nil {
		return err
	}
	at.ID = st.Last.ID
	if !st.More {
		at.Next, at.ID, at.Then = at.Then, "", 0
		st.More = at.Next <= at.Seen
	}
	return nil
}

func (st *Step) recentlyChanged(v *shardfile.View, r *recent, kind []byte, at *ChangePlace, visit Visitor) error {
	wantsMore := true
	for number, raw := range r.from(at.Next) {
		if !bytes.HasPrefix(raw, kind) {
			continue
		}
		st.More = !wantsMore || stepFull(v, st.Looked)
		if st.More {
			at.Next = number
			return nil
		}
		st.Looked++
		key := string(raw)
		id, _, _ := codec.CutPart(key[len(kind):]) // Apply has made the key
		e, ok, err := selected(Place{ID: id}, v.Get(codec.StateBucket, key).Value)
		if err != nil {
			return err
		}
		if ok && e.Changed == number { // else its turn comes later
			wantsMore = visit(e)
		}
	}
	at.Next = at.Seen + 1
	return nil
}

// AwaitChange waits until Changes may have more to tell behind a place at which it had no
// more, or until the context ends. It moves the place over the changes of others: they
// would push it out of what is remembered.
func (s *Store) AwaitChange(ctx context.Context, of entity.Ref, at *ChangePlace) {
	key := codec.KindKey(of.Tenant, of.Kind)
	if of.ID != "" {
		key = codec.StateKey(of)
	}
	s.mu.Lock()
	if s.state.closed || s.machine.Header.Seal != nil || s.recent.mayHave([]byte(key), at.Next) {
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
