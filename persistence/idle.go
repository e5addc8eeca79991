package persistence

import (
	"cmp"
	"context"
	"strings"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// LaneFloor returns an upper bound on the positions of all removed lanes of the emitter "source". A new lane
// must begin above this bound, because its destination may still have the applied mark of a removed lane.
// LaneFloor returns 0 if the emitter's new lanes begin at 1.
func (s *Store) LaneFloor(source model.Ref) (floor uint64, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		if s.machine.Rules().RemovesIdleLanes() {
			floor = v.LaneFloor(codec.StateKey(source))
		}
		return nil
	})
	return floor, err
}

// LanesRemovedThrough returns a log time that says how far this shard has removed its idle lanes. None of the
// removed lanes was used after that time.
func (s *Store) LanesRemovedThrough() (logTime int64, err error) {
	err = s.readPurge(func(v *shardfile.View) error {
		logTime = int64(v.PurgeNumber(codec.PurgeOwnHorizonKey))
		return nil
	})
	return logTime, err
}

// ScanIdle finds lanes to remove. It passes each active lane that has no waiting events to the callback
// "idle", and yields the lane if that returns true. If the parameter "marks" is true, it scans the applied
// marks instead of the lanes. It starts at the key "from" ("" for the beginning), and examines at most limit
// records. It returns the key at which to continue, or "" at the end. It skips the records of kinds that are not wanted.
func (s *Store) ScanIdle(
	marks bool, from string, limit int, wanted func(kind string) bool,
	idle func(source, destination model.Ref, usedAt int64) bool, yield func(*recordv1.IdleLane),
) (next string, err error) {
	bucket := codec.LanesBucket
	if marks {
		bucket = codec.AppliedBucket
	}
	err = s.readDetached(nil, func(v *shardfile.View) error { // one view, so that the cursor reads ahead
		c := v.Cursor(bucket, "")
		for ok := c.Seek(from); ok && limit > 0; limit-- {
			source, destination, _, err := codec.CutLane(c.Key())
			if err == nil && !wanted(source.Kind) {
				ok = c.SeekPast(codec.KindKey(source.Tenant, source.Kind))
				continue
			}
			if marks {
				source, destination = destination, source
			}
			position, usedAt, unread := restingPosition(marks, c.Value())
			if err := cmp.Or(err, unread); err != nil {
				return err
			}
			if position != 0 && idle(source, destination, usedAt) {
				yield(&recordv1.IdleLane{Source: model.RecordRef(source), Destination: model.RecordRef(destination), Position: position})
			}
			ok = c.Next()
		}
		next = c.Key()
		return nil
	}, bucket)
	return next, err
}

// restingPosition decodes a stored lane or applied mark. It returns the position of the last event, and the
// log time at which the lane or mark was last used. Both are 0 for a lane that has waiting events, is parked
// or paused, or is being purged.
func restingPosition(isMark bool, value []byte) (position uint64, usedAt int64, err error) {
	if isMark {
		mark, err := codec.ParseMark(value)
		return mark.Sequence, mark.UsedAt, err
	}
	lane, err := codec.ParseLane(value)
	if lane.Pending() > 0 || lane.Status != recordv1.Lane_ACTIVE || lane.Closing {
		return 0, 0, err
	}
	return lane.Numbered, lane.UsedAt, err
}

// DestinationTotals counts the events to one kind or sink.
type DestinationTotals = codec.DestinationTotals

// SinkTotals returns, for each selected sink that has received events, the sum of its ledgers and of what has
// been removed. It reads one consistent view, so each ledger counts exactly once.
func (s *Store) SinkTotals(ctx context.Context, selected func(name string) bool) (sums map[string]DestinationTotals, err error) {
	err = s.scanned(ctx, func(v *scan) error {
		sums = map[string]DestinationTotals{}
		c := v.Cursor(codec.StateBucket, "")
		for ok := c.First(); ok; {
			ref, subkey, err := codec.CutRef(strings.Clone(c.Key()))
			if err = cmp.Or(err, v.Step()); err != nil {
				return err
			}
			if !selected(ref.Kind) {
				ok = c.Seek(codec.PrefixEnd(codec.KindKey(ref.Tenant, ref.Kind)))
				continue
			}
			if subkey == "\x00" {
				record, err := codec.ParseEntity(c.Value())
				if err != nil {
					return err
				}
				if t := record.LedgerTotals(); t != (DestinationTotals{}) || v.Cursor(codec.AppliedBucket, string(codec.AppendRef(nil, ref))).First() {
					sums[ref.Kind] = sums[ref.Kind].Plus(t)
				}
			}
			ok = c.Next()
		}
		return v.Each(codec.PurgeBucket, codec.PurgeDestination, func(key string, value []byte) error {
			removed, err := codec.ParseDestinationTotals(value)
			if name := strings.Clone(key[len(codec.PurgeDestination):]); selected(name) {
				sums[name] = sums[name].Plus(removed)
			}
			return err
		})
	})
	return sums, err
}

// UnattributedSkips returns the number of skipped events in the lanes that formats 4 and 5 have removed. Those
// formats did not count them by destination.
func (s *Store) UnattributedSkips(ctx context.Context) (n uint64, err error) {
	err = s.scanned(ctx, func(v *scan) error {
		n = v.PurgeTotals().Skipped
		return v.Each(codec.PurgeBucket, codec.PurgeDestination, func(_ string, value []byte) error {
			totals, err := codec.ParseDestinationTotals(value)
			n -= min(n, totals.LaneSkips)
			return err
		})
	})
	return n, err
}
