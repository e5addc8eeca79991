package persistence

import (
	"cmp"
	"context"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	"writ/persistence/internal/wire"
	recordv1 "writ/proto/writ/record/v1"
)

// LaneName is the name of a lane or of an applied mark. As a position, the zero value
// stands before all.
type LaneName struct{ Source, Destination entity.Ref }

// LaneState is a lane with its name.
type LaneState struct {
	LaneName
	Lane *recordv1.Lane
}

// MarkState is an applied mark with the name of its lane.
type MarkState struct {
	LaneName
	Mark *recordv1.Applied
}

// Which says which lanes a walk is for. Its cost depends on how many those are, not on how
// many were ever opened.
type Which int

const (
	// EveryLane that was ever opened.
	EveryLane Which = iota
	// StandingLanes are parked or paused.
	StandingLanes
	// OpenLanes hold rows, or stand.
	OpenLanes
)

// LanesOf are at most limit lanes in the order of (source, destination), after a position.
func (s *Store) LanesOf(which Which, at LaneName, limit int) ([]LaneState, error) {
	in := [][]codec.Bucket{EveryLane: {codec.LanesBucket}, StandingLanes: {codec.ParkedBucket}, OpenLanes: {codec.ParkedBucket, codec.OutboxBucket}}
	return s.lanes("", at, limit, in[which]...)
}

// LanesFrom is LanesOf for one source: every lane, or those in which rows wait. With no
// destination the position stands before all lanes of its source.
func (s *Store) LanesFrom(at LaneName, waiting bool, limit int) ([]LaneState, error) {
	in := codec.LanesBucket
	if waiting {
		in = codec.OutboxBucket
	}
	return s.lanes(string(codec.AppendRef(nil, at.Source)), at, limit, in)
}

// WaitingLanes are the lanes of a source in which rows wait, by destination.
func (s *Store) WaitingLanes(source entity.Ref) (map[entity.Ref]*recordv1.Lane, error) {
	list, err := s.LanesFrom(LaneName{Source: source}, true, math.MaxInt)
	lanes := make(map[entity.Ref]*recordv1.Lane, len(list))
	for _, l := range list {
		lanes[l.Destination] = l.Lane
	}
	return lanes, err
}

// MarksAfter are at most limit applied marks in the order of (destination, source), after a
// position.
func (s *Store) MarksAfter(at LaneName, limit int) ([]MarkState, error) {
	return s.marks("", at, limit)
}

// MarksOf are the first applied marks of one destination.
func (s *Store) MarksOf(destination entity.Ref, limit int) ([]MarkState, error) {
	return s.marks(string(codec.AppendRef(nil, destination)), LaneName{}, limit)
}

// lanes are the first of those that any of the buckets names.
func (s *contents) lanes(prefix string, at LaneName, limit int, in ...codec.Bucket) (list []LaneState, err error) {
	for _, b := range in {
		if err := s.walk(b, prefix, at.Source, at.Destination, limit, func(v *shardfile.View, source, destination entity.Ref, c *shardfile.Cursor) error {
			var value []byte
			if b == codec.LanesBucket {
				value = c.Value()
			} else {
				value = v.Get(codec.LanesBucket, codec.LaneKey(source, destination)).Value
			}
			lane := &recordv1.Lane{}
			list = append(list, LaneState{LaneName{source, destination}, lane})
			return proto.Unmarshal(value, lane)
		}, codec.LanesBucket); err != nil {
			return nil, err
		}
	}
	if len(in) > 1 {
		slices.SortStableFunc(list, func(a, b LaneState) int {
			return cmp.Compare(codec.LaneKey(a.Source, a.Destination), codec.LaneKey(b.Source, b.Destination))
		})
		list = slices.CompactFunc(list, func(a, b LaneState) bool { return a.LaneName == b.LaneName })
	}
	return list[:min(len(list), max(limit, 0))], nil
}

func (s *contents) marks(prefix string, at LaneName, limit int) (list []MarkState, err error) {
	err = s.walk(codec.AppliedBucket, prefix, at.Destination, at.Source, limit, func(_ *shardfile.View, destination, source entity.Ref, c *shardfile.Cursor) error {
		mark := &recordv1.Applied{}
		list = append(list, MarkState{LaneName{source, destination}, mark})
		return proto.Unmarshal(c.Value(), mark)
	})
	return list, err
}

// walk visits the lanes that a bucket's keys begin with, after a position: each once, and as
// it is at its step.
func (s *contents) walk(b codec.Bucket, prefix string, first, second entity.Ref, limit int, visit func(v *shardfile.View, first, second entity.Ref, c *shardfile.Cursor) error, also ...codec.Bucket) error {
	from := ""
	if second != (entity.Ref{}) {
		from = codec.PrefixEnd(codec.LaneKey(first, second))
		if from == "" {
			return nil // there is no key behind it
		}
	}
	return s.inSteps(b, prefix, from, func(v *shardfile.View, c *shardfile.Cursor) (next string, err error) {
		limit--
		if limit < 0 {
			return "", nil
		}
		first, second, _, err := codec.CutLane(c.Key())
		if err != nil {
			return "", err
		}
		return codec.PrefixEnd(codec.LaneKey(first, second)), visit(v, first, second, c)
	}, also...)
}

// OldestRow is the earliest acceptance time among the first rows of all lanes that
// are active, Unix nanoseconds; 0 if no row waits. It reads one row per lane. It is called
// often, so it takes no snapshot, which would have Apply copy all that it then changes.
func (s *Store) OldestRow(ctx context.Context) (acceptedAt int64, err error) {
	err = s.inSteps(codec.OutboxBucket, "", "", func(v *shardfile.View, c *shardfile.Cursor) (string, error) {
		lane := c.Key()[:len(c.Key())-codec.NumberSize]
		active := activeLane(v, lane)
		for event := (wire.Scanner{Rest: c.Value()}); active && event.Next(); {
			if at := int64(event.Varint); event.Number == codec.EventAcceptedAtField && (acceptedAt == 0 || at < acceptedAt) {
				acceptedAt = at
			}
		}
		return codec.PrefixEnd(lane), ctx.Err()
	}, codec.ParkedBucket)
	return acceptedAt, err
}

// Lane is one lane, nil if it was never opened.
func (s *Store) Lane(source, destination entity.Ref) (*recordv1.Lane, error) {
	lane := &recordv1.Lane{}
	if ok, err := s.value(codec.LanesBucket, codec.LaneKey(source, destination), lane); !ok {
		return nil, err
	}
	return lane, nil
}
