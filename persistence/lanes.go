package persistence

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	"writ/persistence/internal/wire"
	recordv1 "writ/proto/writ/record/v1"
)

// LaneName identifies a lane or its applied mark. Pass the zero value to list lanes from the beginning.
type LaneName struct{ Source, Destination model.Ref }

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

// Which is a filter that selects the lanes to list. The cost of a listing depends only on how many lanes
// match the filter.
type Which int

const (
	// EveryLane selects all stored lanes.
	EveryLane Which = iota
	// StoppedLanes selects the lanes that are parked or paused.
	StoppedLanes
	// OpenLanes selects the lanes that have unacknowledged events, or are parked or paused.
	OpenLanes
)

// LanesOf returns up to limit of the lanes that the parameter "which" selects, starting after the lane "at".
// They are ordered by emitter and then by destination.
func (s *Store) LanesOf(which Which, at LaneName, limit int) ([]LaneState, error) {
	in := [][]codec.Bucket{
		EveryLane:    {codec.LanesBucket},
		StoppedLanes: {codec.ParkedBucket},
		OpenLanes:    {codec.ParkedBucket, codec.OutboxBucket},
	}
	return s.lanes("", at, limit, in[which]...)
}

// LanesFrom is like LanesOf, but returns only the lanes of the emitter at.Source. If the parameter "waiting"
// is true, it returns only lanes with unacknowledged events. If at.Destination is empty, it starts with the
// emitter's first lane.
func (s *Store) LanesFrom(at LaneName, waiting bool, limit int) ([]LaneState, error) {
	in := codec.LanesBucket
	if waiting {
		in = codec.OutboxBucket
	}
	return s.lanes(string(codec.AppendRef(nil, at.Source)), at, limit, in)
}

// WaitingLanes yields those lanes of the emitter "source" that have unacknowledged events. The callback must
// not use the store.
func (s *Store) WaitingLanes(source model.Ref, yield func(destination model.Ref, lane *recordv1.Lane)) error {
	visit := func(v *shardfile.View, _, destination model.Ref, _ *shardfile.Cursor) error {
		lane := &recordv1.Lane{}
		err := proto.Unmarshal(v.Get(codec.LanesBucket, codec.LaneKey(source, destination)).Value, lane)
		if err == nil {
			yield(destination, lane)
		}
		return err
	}
	return s.walk(codec.OutboxBucket, string(codec.AppendRef(nil, source)), source, model.Ref{}, math.MaxInt, visit)
}

// Destinations returns up to limit destinations of an emitter's lanes that follow the given one, which may be
// empty. If the parameter "waiting" is true, it leaves out the lanes without unacknowledged events.
func (s *Store) Destinations(source, after model.Ref, waiting bool, limit int) (list []model.Ref, err error) {
	lanes, err := s.LanesFrom(LaneName{source, after}, waiting, limit)
	for _, lane := range lanes {
		list = append(list, lane.Destination)
	}
	return list, err
}

// MarksAfter returns up to limit applied marks, starting after that of the lane "at". They are ordered by
// destination and then by emitter.
func (s *Store) MarksAfter(at LaneName, limit int) ([]MarkState, error) {
	return s.marks("", at, limit)
}

// MarksOf returns the first applied marks of one destination, up to limit.
func (s *Store) MarksOf(destination model.Ref, limit int) ([]MarkState, error) {
	return s.marks(string(codec.AppendRef(nil, destination)), LaneName{}, limit)
}

// lanes returns up to limit lanes, starting after the lane "at". It finds them by scanning the given buckets
// for keys with the given prefix, and lists a lane once even if several buckets have it.
func (c *contents) lanes(prefix string, at LaneName, limit int, in ...codec.Bucket) (list []LaneState, err error) {
	for _, b := range in {
		visit := func(v *shardfile.View, source, destination model.Ref, _ *shardfile.Cursor) error {
			lane := &recordv1.Lane{}
			err := proto.Unmarshal(v.Get(codec.LanesBucket, codec.LaneKey(source, destination)).Value, lane)
			list = append(list, LaneState{LaneName{source, destination}, lane})
			return err
		}
		if err := c.walk(b, prefix, at.Source, at.Destination, limit, visit, codec.LanesBucket); err != nil {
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

func (c *contents) marks(prefix string, at LaneName, limit int) (list []MarkState, err error) {
	visit := func(_ *shardfile.View, destination, source model.Ref, pair *shardfile.Cursor) error {
		mark := &recordv1.Applied{}
		err := proto.Unmarshal(pair.Value(), mark)
		list = append(list, MarkState{LaneName{source, destination}, mark})
		return err
	}
	err = c.walk(codec.AppliedBucket, prefix, at.Destination, at.Source, limit, visit)
	return list, err
}

// laneVisitor is the callback of contents.walk. A lane's keys begin with its two entities, in an order that
// depends on the bucket. The visitor receives them in that order, with a cursor at the key.
type laneVisitor func(v *shardfile.View, first, second model.Ref, at *shardfile.Cursor) error

// walk calls visit once for each lane that has keys with the given prefix in bucket b, for up to limit lanes.
// A lane's keys begin with its two entities, and the walk starts after the lane of the entities "first" and
// "second". It reads a few lanes at a time, so lanes may change during the walk. The parameter "also" lists
// other buckets that visit reads.
func (c *contents) walk(
	b codec.Bucket, prefix string, first, second model.Ref, limit int, visit laneVisitor, also ...codec.Bucket,
) error {
	from := ""
	if second != (model.Ref{}) {
		from = codec.PrefixEnd(codec.LaneKey(first, second))
		if from == "" {
			return nil // no key follows the position
		}
	}
	return c.inSteps(b, prefix, from, func(v *shardfile.View, at *shardfile.Cursor) (next string, err error) {
		if limit <= 0 {
			return "", nil
		}
		first, second, _, err := codec.CutLane(at.Key())
		if err == nil {
			err = visit(v, first, second, at)
		}
		limit--
		return codec.PrefixEnd(codec.LaneKey(first, second)), err
	}, also...)
}

// WaitingEvent is the first event of a lane.
type WaitingEvent struct {
	LaneName
	AcceptedAt int64 // Unix nanoseconds
}

// OldestEvent returns the oldest event in the shard's outboxes, or the zero value if there is none. It ignores parked
// and paused lanes. It reads the first event of every other lane, in short steps that do not block Apply.
//
// The function "ignore" may leave out further lanes. It may be nil, and must not use the store.
func (s *Store) OldestEvent(ctx context.Context, ignore func(WaitingEvent) bool) (oldest WaitingEvent, err error) {
	err = s.inSteps(codec.OutboxBucket, "", "", func(v *shardfile.View, c *shardfile.Cursor) (string, error) {
		lane := c.Key()[:len(c.Key())-codec.NumberSize]
		active := activeLane(v, lane)
		for event := (wire.Scanner{Rest: c.Value()}); active && event.Next(); {
			at := int64(event.Varint)
			if event.Number != codec.EventAcceptedAtField || (oldest.AcceptedAt != 0 && at >= oldest.AcceptedAt) {
				continue
			}
			source, destination, _, err := codec.CutLane(strings.Clone(lane))
			if err != nil {
				return "", err
			}
			if first := (WaitingEvent{LaneName{source, destination}, at}); ignore == nil || !ignore(first) {
				oldest = first
			}
		}
		return codec.PrefixEnd(lane), ctx.Err()
	}, codec.ParkedBucket)
	return oldest, err
}

// Lane returns one lane, or nil if it does not exist.
func (s *Store) Lane(source, destination model.Ref) (*recordv1.Lane, error) {
	return lookUp[recordv1.Lane](s, codec.LanesBucket, func(b []byte) []byte { return codec.AppendLaneKey(b, source, destination) })
}
