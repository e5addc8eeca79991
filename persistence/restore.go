package persistence

import (
	"cmp"
	"fmt"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// Orphan is a shard file that belongs to no replica, on its way into a new cluster. Only
// such a store may change other than through a log, and be read although it is sealed.
// It belongs to one goroutine.
type Orphan struct{ *Store }

// OpenOrphan opens a shard file, whosever it was.
func OpenOrphan(path string) (Orphan, error) {
	head, err := Peek(path)
	if err != nil {
		_, told := Verify(path, Config{}) // it tells damage from trouble that may pass
		return Orphan{}, cmp.Or(told, err)
	}
	s, err := Open(Config{
		Path: path, ClusterID: head.ClusterId, Shard: head.Shard, Epoch: head.Epoch, Generation: head.ReplicaGeneration,
		Range: RangeOf(head), orphan: true,
	})
	return Orphan{s}, err
}

// edit makes a change as Apply would.
func (o Orphan) edit(change func() error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.usable(); err != nil {
		return err
	}
	o.noteChange()
	return guard(o.cfg.Path, func() error {
		o.apply.view = o.view()
		defer o.apply.view.release()
		return change()
	})
}

// Rehome makes the file the first snapshot of a group in another cluster, and returns its
// head. Index and term go on: a replica that is added must need the file and not an empty
// log, and timers tell by their term that another leader's clock has set them.
func (o Orphan) Rehome(clusterID string, epoch, generation uint64, configuration []byte) (*recordv1.ShardMeta, error) {
	err := o.edit(func() error {
		m := o.meta
		if epoch <= m.Epoch {
			return fmt.Errorf("shard %d has epoch %d, and the new epoch %d must be higher", m.Shard, m.Epoch, epoch)
		}
		m.ClusterId, m.Epoch, m.ReplicaGeneration = clusterID, epoch, generation
		m.Index, m.Term = m.Index+1, m.Term+1
		m.ConfigurationIndex, m.Configuration = m.Index, configuration
		m.Seal = nil // the new cluster has no children of it
		o.seal.Store(nil)
		return nil
	})
	return o.Meta(), err
}

// RaiseLane has a source count as sent and confirmed what its destination has applied.
// Else its next events would have numbers that are used up.
func (o Orphan) RaiseLane(name LaneName, applied uint64) error {
	return o.edit(func() error {
		key := laneKey(name.Source, name.Destination)
		old, lane := o.lane(key)
		before, more := lane, applied-lane.numbered
		if err := o.confirm(key, &lane, lane.numbered); err != nil {
			return err
		}
		lane.numbered, lane.confirmed = applied, applied
		if lane.status == recordv1.Lane_PARKED { // the row that was refused is gone
			lane.status, lane.reason = recordv1.Lane_ACTIVE, nil
		}
		o.indexLane(key, &before, &lane)
		o.put(lanesBucket, key, lane.encode(), old)
		o.meta.Counters.Numbered += more
		o.meta.Counters.Confirmed += more

		old = o.apply.view.get(stateBucket, stateKey(name.Source))
		source, err := parseEntity(old.value)
		source.sequence += more
		o.put(stateBucket, stateKey(name.Source), source.encode(), old)
		return err
	})
}

// RaiseMark has a destination pass over rows that their source has dropped as confirmed.
// Else the lane would park at the gap for good.
func (o Orphan) RaiseMark(name LaneName, confirmed uint64) error {
	return o.edit(func() error {
		key := laneKey(name.Destination, name.Source)
		old := o.apply.view.get(appliedBucket, key)
		mark, err := parseApplied(old.value)
		o.meta.Counters.Applied += confirmed - mark.sequence
		mark.epoch, mark.sequence, mark.skipped = max(mark.epoch, 1), confirmed, confirmed
		o.put(appliedBucket, key, mark.encode(), old)
		return err
	})
}

// CountSkipped is the source's side of RaiseMark.
func (o Orphan) CountSkipped(name LaneName, rows uint64) error {
	return o.edit(func() error {
		key := laneKey(name.Source, name.Destination)
		old, lane := o.lane(key)
		lane.skipped += rows
		o.meta.Counters.Skipped += rows
		o.put(lanesBucket, key, lane.encode(), old)
		return nil
	})
}

// PutEntity overwrites an entity's record, whatever follows from that. Tests use it to make the
// contradictions that an audit must find.
func (o Orphan) PutEntity(ref entity.Ref, record []byte) error {
	return o.edit(func() error {
		o.put(stateBucket, stateKey(ref), record, o.apply.view.get(stateBucket, stateKey(ref)))
		return nil
	})
}

// LastAccepted is the latest acceptance time of a key, Unix nanoseconds; 0 if there was none.
func (o Orphan) LastAccepted() int64 {
	o.mu.RLock()
	defer o.mu.RUnlock()
	last := o.meta.ExpiredThrough
	for _, g := range o.generations {
		last = max(last, g.acceptedLast)
	}
	return last
}
