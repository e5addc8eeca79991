package persistence

import (
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/indexstats"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// value looks one value up and decodes it into to; it is false if there is none.
func (s *contents) value(b codec.Bucket, key string, to proto.Message) (ok bool, err error) {
	err = s.read(func(v *shardfile.View) error {
		f := v.Get(b, key)
		ok = f.Exists()
		if !ok {
			return nil
		}
		return proto.Unmarshal(f.Value, to)
	})
	return ok && err == nil, err
}

// Entity is an entity's record, nil if the entity has none.
func (s *Store) Entity(ref entity.Ref) (*recordv1.EntityRecord, error) {
	r := &recordv1.EntityRecord{}
	if ok, err := s.value(codec.StateBucket, codec.StateKey(ref), r); !ok {
		return nil, err
	}
	return r, nil
}

// Applied is how far destination has applied the lane from source, nil if
// nothing of it.
func (s *Store) Applied(destination, source entity.Ref) (*recordv1.Applied, error) {
	a := &recordv1.Applied{}
	if ok, err := s.value(codec.AppliedBucket, codec.LaneKey(destination, source), a); !ok {
		return nil, err
	}
	return a, nil
}

// Key is what is remembered under an idempotency key of an entity, nil if
// nothing is.
func (s *Store) Key(ref entity.Ref, commandType string, key []byte) (*recordv1.KeyRecord, error) {
	tuple := codec.AppendPart(codec.AppendPart(codec.AppendRef(make([]byte, 0, codec.KeyCapacity), ref), commandType), key)
	var r *recordv1.KeyRecord
	err := s.read(func(v *shardfile.View) error {
		record := v.FindKey(s.machine.Generations, tuple)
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

// maxStepPairs is the number of pairs that a longer read visits before it lets
// Apply in.
const maxStepPairs = 256

// inSteps visits pairs of a bucket from a key on, in short reads, so that it keeps
// nobody waiting however many there are. It sees each pair as it is at its step.
// The visitor returns the key to go on at; "" ends the walk.
func (s *contents) inSteps(b codec.Bucket, prefix, from string, visit func(*shardfile.View, *shardfile.Cursor) (next string, err error)) error {
	for more := true; more; {
		err := s.read(func(v *shardfile.View) (err error) {
			c := v.Cursor(b, prefix)
			more = c.Seek(from)
			for n := 0; more && n < maxStepPairs && err == nil; n++ {
				from, err = visit(v, c)
				more = from != "" && c.Seek(from)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Rows are a lane's unconfirmed rows in order, from a lane sequence on: at most
// maxRows, and as many as fit into maxBytes of encoded rows, but at least one. A
// limit of 0 or less is none.
func (s *Store) Rows(source, destination entity.Ref, from uint64, maxEvents, maxBytes int) ([]*recordv1.Row, error) {
	var events []*recordv1.Row
	lane := codec.LaneKey(source, destination)
	err := s.read(func(v *shardfile.View) error {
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

// PendingSources are sources that have unconfirmed rows in lanes that are
// active: at most limit of them, in the order of their keys, after the given
// one. The zero Ref stands before all. Its cost depends on the lanes that hold rows
// now, not on those that ever did.
func (s *Store) PendingSources(after entity.Ref, limit int) ([]entity.Ref, error) {
	from := ""
	if after != (entity.Ref{}) {
		from = codec.PrefixEnd(string(codec.AppendRef(nil, after)))
	}
	var sources []entity.Ref
	err := s.inSteps(codec.OutboxBucket, "", from, func(v *shardfile.View, c *shardfile.Cursor) (string, error) {
		if len(sources) >= limit {
			return "", nil
		}
		source, destination, _, err := codec.CutLane(c.Key())
		if err != nil {
			return "", err
		}
		lane := codec.LaneKey(source, destination)
		active, err := activeLane(v, lane)
		if !active {
			return codec.PrefixEnd(lane), err
		}
		sources = append(sources, source)
		return codec.PrefixEnd(string(codec.AppendRef(nil, source))), err
	})
	if err != nil {
		return nil, err
	}
	return sources, nil
}

func activeLane(v *shardfile.View, key string) (bool, error) {
	f := v.Get(codec.LanesBucket, key)
	if !f.Exists() {
		return false, nil
	}
	lane, err := codec.ParseLane(f.Value)
	return lane.Status == recordv1.Lane_ACTIVE, err
}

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
