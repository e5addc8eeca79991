package persistence

import (
	"cmp"
	"context"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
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
	in := [][]bucket{EveryLane: {lanesBucket}, StandingLanes: {parkedBucket}, OpenLanes: {parkedBucket, outboxBucket}}
	return s.lanes("", at, limit, in[which]...)
}

// LanesFrom is LanesOf for one source: every lane, or those in which rows wait. With no
// destination the position stands before all lanes of its source.
func (s *Store) LanesFrom(at LaneName, waiting bool, limit int) ([]LaneState, error) {
	in := lanesBucket
	if waiting {
		in = outboxBucket
	}
	return s.lanes(string(appendRef(nil, at.Source)), at, limit, in)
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
	return s.marks(string(appendRef(nil, destination)), LaneName{}, limit)
}

// lanes are the first of those that any of the buckets names.
func (s *Store) lanes(prefix string, at LaneName, limit int, in ...bucket) (list []LaneState, err error) {
	for _, b := range in {
		if err := s.walk(b, prefix, at.Source, at.Destination, limit, func(v *view, source, destination entity.Ref, value []byte) error {
			if b != lanesBucket {
				value = v.get(lanesBucket, laneKey(source, destination)).value
			}
			lane := &recordv1.Lane{}
			list = append(list, LaneState{LaneName{source, destination}, lane})
			return proto.Unmarshal(value, lane)
		}); err != nil {
			return nil, err
		}
	}
	if len(in) > 1 {
		slices.SortStableFunc(list, func(a, b LaneState) int {
			return cmp.Compare(laneKey(a.Source, a.Destination), laneKey(b.Source, b.Destination))
		})
		list = slices.CompactFunc(list, func(a, b LaneState) bool { return a.LaneName == b.LaneName })
	}
	return list[:min(len(list), max(limit, 0))], nil
}

func (s *Store) marks(prefix string, at LaneName, limit int) (list []MarkState, err error) {
	err = s.walk(appliedBucket, prefix, at.Destination, at.Source, limit, func(_ *view, destination, source entity.Ref, value []byte) error {
		mark := &recordv1.Applied{}
		list = append(list, MarkState{LaneName{source, destination}, mark})
		return proto.Unmarshal(value, mark)
	})
	return list, err
}

// walk visits the lanes that a bucket's keys begin with, after a position: each once, and as
// it is at its step.
func (s *Store) walk(b bucket, prefix string, first, second entity.Ref, limit int, visit func(v *view, first, second entity.Ref, value []byte) error) error {
	from := ""
	if second != (entity.Ref{}) {
		from = after(laneKey(first, second))
		if from == "" {
			return nil // there is no key behind it
		}
	}
	return s.inSteps(b, prefix, from, func(v *view, c *cursor) (next string, err error) {
		limit--
		if limit < 0 {
			return "", nil
		}
		first, second, _, err := cutLane(c.key)
		if err != nil {
			return "", err
		}
		return after(laneKey(first, second)), visit(v, first, second, c.value)
	})
}

// OldestRow is the earliest acceptance time among the first rows of all lanes that
// are active, Unix nanoseconds; 0 if no row waits. It reads one row per lane. It is called
// often, so it takes no snapshot, which would have Apply copy all that it then changes.
func (s *Store) OldestRow(ctx context.Context) (acceptedAt int64, err error) {
	err = s.inSteps(outboxBucket, "", "", func(v *view, c *cursor) (string, error) {
		lane := c.key[:len(c.key)-numberSize]
		active, err := v.activeLane(lane)
		for row := (scanner{rest: c.value}); active && row.next(); {
			if at := int64(row.value); row.number == rowAcceptedAt && (acceptedAt == 0 || at < acceptedAt) {
				acceptedAt = at
			}
		}
		return after(lane), cmp.Or(err, ctx.Err())
	})
	return acceptedAt, err
}

// FileBytes is the size of the shard file and how much of it holds content. The
// rest are free pages, which later flushes use again, and the list of them.
func (s *Store) FileBytes() (total, live int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.state.closed {
		return 0, 0
	}
	err := guard(s.cfg.Path, func() error {
		tx, err := s.file.db.Begin(false)
		if err != nil {
			return err
		}
		total = tx.Size()
		stats, pageSize := s.file.db.Stats(), int64(s.file.db.Info().PageSize)
		free := int64(stats.FreePageN + stats.PendingPageN)
		if s.file.packed {
			free += freelistPages(free, pageSize)
		}
		live = total - free*pageSize
		return tx.Rollback()
	})
	if err != nil {
		return 0, 0
	}
	return total, max(0, live)
}

// Lane is one lane, nil if it was never opened.
func (s *Store) Lane(source, destination entity.Ref) (*recordv1.Lane, error) {
	lane := &recordv1.Lane{}
	if ok, err := s.value(lanesBucket, laneKey(source, destination), lane); !ok {
		return nil, err
	}
	return lane, nil
}
