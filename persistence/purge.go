package persistence

import (
	"errors"
	"strings"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// readPurge calls the given function, which must be quick, with a read-only view of the shard. It does not
// call it if the purge bucket, which holds the bookkeeping for purges, is empty.
func (s *Store) readPurge(access func(*shardfile.View) error) error {
	if !s.UsesPurge() {
		return nil
	}
	return s.read(access)
}

// UsesPurge reports whether the shard has purged anything, or has queued anything for a purge.
func (s *Store) UsesPurge() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return codec.HashOf(s.machine.Header, codec.PurgeBucket) != 0
}

// SequenceFloor returns the number after which a new entity with the given name starts numbering its events.
// That is the highest event sequence of any purged entity of the same tenant and kind, so a reused id does
// not repeat event ids.
func (s *Store) SequenceFloor(ref model.Ref) (floor uint64, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		floor = v.SequenceFloor(codec.StateKey(ref))
		return nil
	})
	return floor, err
}

// PurgedEvents returns the number of applied events whose applied marks were removed in the purge of a
// deleted entity. It does not count the events of lanes that were removed for being idle.
func (s *Store) PurgedEvents() (n uint64, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		n = v.PurgeTotals().Applied - v.PurgeNumber(codec.PurgeIdleAppliedKey)
		return nil
	})
	return n, err
}

// DueEntities returns up to limit entities that are due for expiry or removal at the given log time.
func (s *Store) DueEntities(logTime int64, limit int) (refs []model.Ref, err error) {
	err = s.inSteps(codec.PurgeBucket, codec.PurgeDue, "", func(_ *shardfile.View, c *shardfile.Cursor) (string, error) {
		if key := c.Key()[len(codec.PurgeDue):]; len(refs) < limit && int64(codec.ReadNumber(key)) <= logTime {
			ref, _, err := codec.CutRef(key[codec.NumberSize:])
			refs = append(refs, ref)
			return c.Key() + "\x00", err
		}
		return "", nil
	})
	return refs, err
}

// QueuedLanes calls yield for at most the given number of lanes that are queued for removal. A lane is queued
// once a purge has closed it to new events, or its destination has asked for that. The listing starts after
// the lane from the given source to the given destination.
func (s *Store) QueuedLanes(source, destination model.Ref, limit int, yield func(source, destination model.Ref)) error {
	from := codec.PurgeLane + codec.LaneKey(source, destination) + "\x00"
	return s.inSteps(codec.PurgeBucket, codec.PurgeLane, from, func(_ *shardfile.View, c *shardfile.Cursor) (string, error) {
		limit--
		if limit < 0 {
			return "", nil
		}
		source, destination, _, err := codec.CutLane(c.Key()[len(codec.PurgeLane):])
		yield(source, destination)
		return c.Key() + "\x00", err
	})
}

// Peers returns the entities that ref exchanges events with, up to limit in each direction: the destinations
// of its lanes, and the emitters for which it has an applied mark.
func (s *Store) Peers(ref model.Ref, limit int) (destinations, sources []model.Ref, err error) {
	peers := func(b codec.Bucket) (list []model.Ref) {
		visit := func(_ *shardfile.View, _, peer model.Ref, _ *shardfile.Cursor) error {
			list = append(list, peer)
			return nil
		}
		err = errors.Join(err, s.walk(b, string(codec.AppendRef(nil, ref)), ref, model.Ref{}, limit, visit))
		return list
	}
	destinations, sources = peers(codec.LanesBucket), peers(codec.AppliedBucket)
	return destinations, sources, err
}

// Fence returns the lowest ordinal with which a delivery from the given emitter can begin a new lane, or nil if
// any ordinal is accepted. An ordinal is the sender's epoch, term and counter. The fence stops late copies of
// events whose applied mark has been purged.
func (s *Store) Fence(source model.Ref) (fence []byte, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		if ordinal := v.FenceAt(sharding.Hash(source)); string(ordinal) != codec.NoFence {
			fence = ordinal
		}
		return nil
	})
	return fence, err
}

// KeyHorizon reports how far a kind's idempotency keys have expired: a command that was accepted at or before
// a returned time may no longer have its key. Times are in Unix nanoseconds, and are 0 if no key has expired.
//
// There are three results, for three groups of keys. The result "dated" covers the kind's commands with
// issued_at, and "undated" covers those without. Both include an allowance for the client's clock skew. The
// result "shared" covers all keys that were stored before format 5, whatever their kind, and does not include
// that allowance.
func (s *Store) KeyHorizon(kind string) (dated, undated, shared int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	shared = s.machine.Header.ExpiredThrough
	for _, h := range s.machine.Header.KeyHorizons {
		switch {
		case h.Kind == "":
			shared = h.Forgotten
		case h.Kind == kind && h.Undated:
			undated = h.Forgotten
		case h.Kind == kind:
			dated = h.Forgotten
		}
	}
	return dated, undated, shared
}

// AppliedLogTime returns the log time from which a new leader would continue, and whether the shard
// holds idempotency keys.
func (s *Store) AppliedLogTime() (logTime int64, hasKeys bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.machine.Header.LogTime, s.machine.Header.Counters.KeysLive > 0
}

// NextDue returns the earliest log time at which an entity is due for expiry or removal, or 0.
func (s *Store) NextDue() (due int64, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		if c := v.Cursor(codec.PurgeBucket, codec.PurgeDue); c.First() {
			due = int64(codec.ReadNumber(c.Key()[len(codec.PurgeDue):]))
		}
		return nil
	})
	return due, err
}

// ScanDue calls yield for each entity whose kind passes the given filter, with the data that determines when
// the entity expires or is purged. It starts at the given key ("" for the beginning), and examines at most
// the given number of entities. It returns the key at which to continue, or "" at the end.
//
// The yielded records have only Version, Due and UsedAt filled in. Their State is an empty, non-nil value if
// the entity has a state.
func (s *Store) ScanDue(
	from string, limit int, wanted func(kind string) bool, yield func(model.Ref, *recordv1.EntityRecord),
) (next string, err error) {
	err = s.inSteps(codec.StateBucket, "", from, func(_ *shardfile.View, c *shardfile.Cursor) (string, error) {
		limit--
		if limit < 0 {
			next = strings.Clone(c.Key())
			return "", nil
		}
		ref, subkey, err := codec.CutRef(strings.Clone(c.Key()))
		if err == nil && !wanted(ref.Kind) {
			kind, _ := codec.CutKind(c.Key())
			return kind + "\xff\xff", nil // sorts after every id of this kind
		}
		if err != nil || subkey != "\x00" {
			return c.Key() + "\x00", err
		}
		v := c.EntityHead()
		rec := &recordv1.EntityRecord{Version: v.Version, Due: v.Due, UsedAt: v.UsedAt}
		if v.State != nil {
			rec.State = &recordv1.Payload{}
		}
		yield(ref, rec)
		return c.Key() + "\x00", nil
	})
	return next, err
}
