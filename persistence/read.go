package persistence

import (
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/indexstats"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// lookUp returns the decoded value of the key that appendKey builds, or nil if the key does not exist.
func lookUp[M any, P interface {
	*M
	proto.Message
}](s *Store, b codec.Bucket, appendKey func([]byte) []byte) (message P, err error) {
	err = s.read(func(v *shardfile.View) error {
		f := v.Load(v.Prepare(b, codec.Borrow(appendKey(v.KeyBuffer()))))
		if !f.Exists() {
			return nil
		}
		message = new(M)
		return proto.Unmarshal(f.Value, message)
	})
	if err != nil {
		return nil, err
	}
	return message, nil
}

// Entity returns an entity's record, or nil if it has none.
func (s *Store) Entity(ref model.Ref) (*recordv1.EntityRecord, error) {
	return lookUp[recordv1.EntityRecord](s, codec.StateBucket, func(b []byte) []byte { return codec.AppendStateKey(b, ref) })
}

// EntityWithin is like Entity, and also returns the record's stored size. If that exceeds maxBytes, it does not
// read the record, and returns nil.
func (s *Store) EntityWithin(ref model.Ref, maxBytes int64) (rec *recordv1.EntityRecord, size int64, err error) {
	err = s.read(func(v *shardfile.View) error {
		f := v.Prepare(codec.StateBucket, codec.Borrow(codec.AppendStateKey(v.KeyBuffer(), ref)))
		size = f.Size()
		if !f.Exists() || size > maxBytes {
			return nil
		}
		value := v.Load(f).Value
		rec = &recordv1.EntityRecord{}
		return proto.Unmarshal(value, rec)
	})
	if err != nil {
		return nil, 0, err
	}
	return rec, size, nil
}

// Applied returns the applied mark that records how far a destination has applied the events from the emitter
// "source". It returns nil if there is no such mark.
func (s *Store) Applied(destination, source model.Ref) (*recordv1.Applied, error) {
	return lookUp[recordv1.Applied](s, codec.AppliedBucket, func(b []byte) []byte { return codec.AppendLaneKey(b, destination, source) })
}

// Key returns the stored record of an entity's idempotency key, or nil if there is none.
func (s *Store) Key(ref model.Ref, commandType string, key []byte) (*recordv1.KeyRecord, error) {
	var r *recordv1.KeyRecord
	err := s.read(func(v *shardfile.View) error {
		tuple := codec.AppendPart(codec.AppendPart(codec.AppendRef(v.KeyBuffer(), ref), commandType), key)
		record := v.PrepareKey(s.machine.Generations, tuple)
		if record == nil {
			return nil
		}
		r = &recordv1.KeyRecord{}
		return proto.Unmarshal(record, r)
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// A long read is divided into steps. A step ends after maxStepPairs key-value pairs, or once it has read
// maxStepBytes from the file.
const (
	maxStepPairs = 256
	maxStepBytes = 1 << 20
)

// stepFull reports whether a long read must end its current step, because the step has reached maxStepPairs
// key-value pairs or maxStepBytes.
func stepFull(v *shardfile.View, pairs int) bool {
	return pairs >= maxStepPairs || pairs > 0 && v.BytesRead() >= maxStepBytes
}

// stepVisitor is the function that inSteps calls, with a cursor that points at a key-value pair. It returns
// the key from which to continue, or "" to stop. In a walk that holds the store's lock, it must read the view before it
// has any effect, because a read can abandon it (see contents.read).
type stepVisitor func(*shardfile.View, *shardfile.Cursor) (next string, err error)

// inSteps calls visit for the pairs of bucket b whose keys begin with prefix, starting at the key "from". It
// reads a limited number of pairs at a time, each time from a new view, so pairs may change between these
// steps. The parameter "also" lists other buckets that the visitor reads.
//
// A walk through a whole bucket, or through entities' tables, may read many uncached pages, so its steps use
// readDetached and do not hold the store's lock. Any other walk covers only a few pairs that are likely to be
// cached, so holding the lock is cheaper.
func (c *contents) inSteps(b codec.Bucket, prefix, from string, visit stepVisitor, also ...codec.Bucket) (err error) {
	more := true
	step := func(v *shardfile.View) (err error) {
		at := v.Cursor(b, prefix)
		more = at.Seek(from)
		for n := 0; more && !stepFull(v, n) && err == nil; n++ {
			from, err = visit(v, at)
			more = from != "" && at.Seek(from)
		}
		return err
	}
	for more && err == nil {
		if prefix == "" || b == codec.TablesBucket {
			err = c.readDetached(nil, step, append([]codec.Bucket{b}, also...)...)
		} else {
			err = c.read(step)
		}
	}
	return err
}

// Rows returns a lane's unacknowledged events in order, starting at a lane sequence. It returns at most
// maxEvents events with at most maxBytes in total. The first event is returned even if it exceeds maxBytes. A
// limit of 0 or less means no limit.
func (s *Store) Rows(source, destination model.Ref, from uint64, maxEvents, maxBytes int) ([]*recordv1.Row, error) {
	var events []*recordv1.Row
	lane := codec.LaneKey(source, destination)
	err := s.read(func(v *shardfile.View) error {
		events = nil // the lane may have changed since an earlier attempt, and the result must have no gap
		size := 0
		c := v.Cursor(codec.OutboxBucket, lane)
		for ok := c.Seek(string(codec.AppendNumber([]byte(lane), from))); ok; ok = c.Next() {
			size += len(c.Value())
			if len(events) > 0 && (maxEvents > 0 && len(events) >= maxEvents || maxBytes > 0 && size > maxBytes) {
				return nil
			}
			event := &recordv1.Row{}
			if err := proto.Unmarshal(c.Value(), event); err != nil {
				return err
			}
			events = append(events, event)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return events, nil
}

// maxScannedLanes limits the lanes that one call of ScanOutbox examines.
const maxScannedLanes = 4096

// ScanOutbox yields up to limit lanes that have unacknowledged events and are neither parked nor paused. It
// selects the lanes to the given kind, or all lanes if that is "". It starts at the key "from" ("" for the
// beginning), and returns the key at which to continue, or "" at the end. A page may be empty before the end.
// The cost depends only on the lanes that currently have events.
func (s *Store) ScanOutbox(kind, from string, limit int, yield func(source, destination model.Ref)) (next string, err error) {
	examined := 0
	err = s.inSteps(codec.OutboxBucket, "", from, func(v *shardfile.View, c *shardfile.Cursor) (string, error) {
		key := strings.Clone(c.Key())
		source, destination, _, err := codec.CutLane(key)
		if err != nil {
			return "", err
		}
		lane := key[:len(key)-codec.NumberSize]
		examined++
		switch {
		case limit == 0 || examined > maxScannedLanes:
			next = lane
			return "", nil
		case kind != "" && destination.Kind != kind: // skip the emitter's other lanes to that kind too
			return codec.PrefixEnd(string(codec.AppendRef(nil, source)) + codec.KindKey(destination.Tenant, destination.Kind)), nil
		case activeLane(v, lane):
			limit--
			yield(source, destination)
		}
		return codec.PrefixEnd(lane), nil
	}, codec.ParkedBucket)
	return next, err
}

// activeLane reports whether an existing lane is neither parked nor paused. It reads the parked bucket,
// which is much smaller than the lanes bucket.
func activeLane(v *shardfile.View, key string) bool { return !v.Get(codec.ParkedBucket, key).Exists() }

// IndexStats counts the entities of one tenant and kind in a shard.
type IndexStats = indexstats.Counts

// AllIndexStats yields the statistics of each tenant and kind that has entities in the shard.
func (s *Store) AllIndexStats(yield func(IndexStats) bool) {
	for i := 0; ; i++ {
		s.mu.RLock()
		counts, ok := s.machine.Stats.At(i)
		s.mu.RUnlock()
		if !ok || !yield(counts) {
			return
		}
	}
}
