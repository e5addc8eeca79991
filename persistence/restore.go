package persistence

import (
	"cmp"
	"fmt"
	"strings"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/machine"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Orphan is a shard file that belongs to no replica and is being restored into a new cluster. Unlike other
// stores, it can be changed without a log entry, and it can be read even if a split has sealed it. It is not
// safe for concurrent use.
type Orphan struct{ *Store }

// orphanFilterBytes is the Config.FilterBytes of an Orphan. It is small, because a restore opens all shards at once.
const orphanFilterBytes = 4 << 20

// OpenOrphan opens a shard file regardless of the cluster and replica that it belonged to.
func OpenOrphan(path string) (Orphan, error) { return openOrphan(path, false) }

// ReopenOrphan is like OpenOrphan for a file that has just been checked in full, and does not read all of it again.
func ReopenOrphan(path string) (Orphan, error) { return openOrphan(path, true) }

func openOrphan(path string, verified bool) (Orphan, error) {
	header, err := Peek(path)
	if err != nil {
		_, verifyErr := Verify(path, Config{}) // Verify's error says whether the file is corrupt or the failure is transient
		return Orphan{}, cmp.Or(verifyErr, err)
	}
	s, err := Open(Config{
		Path: path, ClusterID: header.ClusterId, Shard: header.Shard, Epoch: header.Epoch,
		Generation: header.ReplicaGeneration, Range: RangeOf(header), QuickOpen: quickIf(verified), orphan: true,
		FilterBytes: func() int64 { return orphanFilterBytes },
	})
	return Orphan{s}, err
}

// edit calls the given function to change the shard's data without a log entry. It holds the same lock as
// Apply.
func (o Orphan) edit(change func(machine.Editor) error) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.usable(); err != nil {
		return err
	}
	defer o.flusher.noteChange()
	return o.withView(layout.Blocking, func(v *shardfile.View) error { return change(o.machine.Edit(v)) })
}

// Rehome turns the file into the first snapshot of a Raft group in another cluster, and returns its header.
//
// It increases the Raft index and term by one instead of resetting them. The new group's log therefore does
// not start at index 1, which forces a new replica to fetch this file instead of catching up from the log
// alone. The higher term tells the new leader that the stored timers were set with another leader's clock.
func (o Orphan) Rehome(clusterID string, epoch, generation uint64, configuration []byte) (*recordv1.ShardMeta, error) {
	err := o.edit(func(machine.Editor) error {
		m := o.machine.Header
		if epoch <= m.Epoch {
			return fmt.Errorf("shard %d has epoch %d, and the new epoch %d must be higher", m.Shard, m.Epoch, epoch)
		}
		m.ClusterId, m.Epoch, m.ReplicaGeneration = clusterID, epoch, generation
		m.Index, m.Term = m.Index+1, m.Term+1
		m.ConfigurationIndex, m.Configuration = m.Index, configuration
		m.Seal = nil // unseal the shard, because its children do not exist in the new cluster
		o.seal.Store(nil)
		return nil
	})
	return o.Meta(), err
}

// RaiseLane advances the emitter's sequence number for a lane to the number that the destination has applied.
// Otherwise the emitter would reuse numbers, and its next events would be dropped as duplicates.
func (o Orphan) RaiseLane(name LaneName, applied uint64) error {
	return o.edit(func(e machine.Editor) error { return e.RaiseLane(name.Source, name.Destination, applied) })
}

// RaiseMark advances a lane's applied mark at the destination to acked, the last event that the emitter has
// deleted as acknowledged. Otherwise the destination would wait for events that no longer exist, and the lane
// would be parked forever.
func (o Orphan) RaiseMark(name LaneName, acked uint64) error {
	return o.edit(func(e machine.Editor) error { return e.RaiseMark(name.Source, name.Destination, acked) })
}

// CountSkipped adds the given number of events to a lane's count of skipped events, on the emitter's side.
// Use it for the events that RaiseMark has skipped at the destination.
func (o Orphan) CountSkipped(name LaneName, events uint64) error {
	return o.edit(func(e machine.Editor) error {
		e.CountSkipped(name.Source, name.Destination, events)
		return nil
	})
}

// PutEntity overwrites an entity's record without updating anything that depends on it. Tests use it
// to create the inconsistencies that an audit must find.
func (o Orphan) PutEntity(ref model.Ref, record []byte) error {
	return o.edit(func(e machine.Editor) error {
		e.PutEntity(ref, record)
		return nil
	})
}

// LastAccepted returns the last time at which the shard accepted an idempotency key, in Unix nanoseconds.
// Keys that have expired count too. It returns 0 if the shard has never had a key.
func (o Orphan) LastAccepted() int64 {
	o.mu.RLock()
	defer o.mu.RUnlock()
	last := o.machine.Header.ExpiredThrough
	for _, g := range o.machine.Generations {
		last = max(last, g.AcceptedLast)
	}
	return last
}

// AdvanceMark moves a lane's applied mark at the destination forward to the given position. Unlike RaiseMark,
// it does not increase the shard's count of applied events. Use it to recreate a mark that was removed: the
// events up to that mark were already counted when they were applied.
func (o Orphan) AdvanceMark(name LaneName, position uint64) error {
	return o.edit(func(e machine.Editor) error { return e.AdvanceMark(name.Source, name.Destination, position) })
}

// ParkLane stops a lane until an operator acts.
func (o Orphan) ParkLane(name LaneName, reason string) error {
	return o.edit(func(e machine.Editor) error {
		e.ParkLane(name.Source, name.Destination, reason)
		return nil
	})
}

// MarksRemovedThrough tells which lanes from the given emitters may have had their applied mark removed from
// this shard. It returns a time: a lane that was last used after it still has its mark. The time is in the log
// time of the emitter's shard, and is 0 if no marks were removed. Purges count only from format 6 on.
func (o Orphan) MarksRemovedThrough(sources sharding.Range) (logTime int64, err error) {
	err = o.readPurge(func(v *shardfile.View) error {
		c := v.Cursor(codec.PurgeBucket, codec.PurgeSourceHorizon)
		for ok := c.First(); ok; ok = c.Next() {
			hashes := c.Key()[len(codec.PurgeSourceHorizon):]
			if codec.ReadNumber(hashes) <= sources.Last && sources.First <= codec.ReadNumber(hashes[codec.NumberSize:]) {
				logTime = max(logTime, int64(codec.ReadNumber(string(c.Value()))))
			}
		}
		return nil
	})
	return logTime, err
}

// EachWithTables calls visit for every entity that has table entries. The callback may read the store.
func (o Orphan) EachWithTables(visit func(model.Ref) error) error {
	for from := ""; ; {
		var ref model.Ref
		err := o.read(func(v *shardfile.View) (err error) {
			if c := v.Cursor(codec.TablesBucket, ""); c.Seek(from) {
				ref, _, err = codec.CutRef(strings.Clone(c.Key()))
			}
			return err
		})
		if err != nil || ref == (model.Ref{}) {
			return err
		}
		if err := visit(ref); err != nil {
			return err
		}
		from = codec.PrefixEnd(string(codec.AppendRef(nil, ref)))
	}
}
