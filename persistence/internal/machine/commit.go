package machine

import (
	"math"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/logentry"
	"writ/persistence/internal/shardfile"
)

// commit applies a commit record that Machine.check has accepted. It reuses the lookups that the check has
// saved in sm.plan.
func (sm *Machine) commit(c *logentry.Commit) {
	p, n := &sm.plan, sm.Header.Counters
	v := p.value
	v.Version += 1 + c.FurtherVersions
	v.Sequence += uint64(len(c.Events))
	if changesTables(c) {
		sm.continueDrop(codec.PurgeTables, math.MaxInt)
	}
	if setsTimers(c) {
		sm.continueDrop(codec.PurgeTimers, math.MaxInt)
	}
	statePut := false
	for i := range c.Mutations {
		m := &c.Mutations[i]
		if m.Bucket == codec.StateBucket && len(m.Subkey) == 0 {
			v.State, v.Indexed, statePut = m.Value, m.Indexed, m.Present
			continue
		}
		if m.Bucket == codec.TimersBucket {
			sm.countReply(&v, m)
		}
		sm.mutate(m)
	}
	if c.HasKey {
		v.Decided++
		n.Decided++
		n.KeysLive++
		sm.putKey(c)
		if !isTimerKey(&c.Key) {
			sm.ClientCommands++
		}
	}
	sm.putCompleted(c, &v)
	if c.Tombstone {
		v.State = nil
		sm.setPurge(codec.PurgeIdleSince+p.key, nil)
		sm.drop(codec.PurgeTables)
		if sm.Rules().dropsTimers() {
			sm.drop(codec.PurgeTimers)
		}
	}
	v.Deleted = c.Tombstone || (v.Deleted && !statePut)
	if (statePut || c.Tombstone) && sm.Rules().numbersChanges() {
		v.Changed = codec.ChangeNumber(sm.Header) + 1 + c.FurtherVersions
		sm.hooks.EntityChanged(v.Changed, p.key)
	} else if v.State != nil {
		sm.hooks.VersionChanged(codec.ChangeNumber(sm.Header)+1+c.FurtherVersions, p.key)
	}
	if c.Direct.LaneSequence != 0 {
		sm.applyDirect(&c.Direct, &v)
	}
	if !c.KeepsDue || v.Due == 0 {
		v.Due, v.UsedAt = sm.dueAfter(c, v), 0
	}
	sm.recordUse(&v)
	sm.putEntity(v)
	for i := range c.Events {
		event := &c.Events[i]
		// Write the event without first looking its outbox key up. The key is always new: even if there was
		// an earlier lane between the same entities, that lane was empty when it was removed.
		sm.put(codec.OutboxBucket, sm.eventKey(p.lanes[p.laneOf[i]].key, event.LaneSequence), codec.Clone(event.Raw), shardfile.Found{})
	}
	for i := range p.lanes {
		if lane := &p.lanes[i]; lane.removed {
			sm.delete(codec.LanesBucket, lane.key, lane.old)
		} else {
			sm.put(codec.LanesBucket, lane.key, lane.value.Encode(sm.value[:]), lane.old)
		}
	}
	for i := range p.marks {
		sm.put(codec.AppliedBucket, p.marks[i].key, p.marks[i].value.Encode(sm.value[:]), p.marks[i].old)
	}
	n.Changes += 1 + c.FurtherVersions
	n.Numbered += uint64(len(c.Events))
	n.RowsPending += uint64(len(c.Events))
	n.Applied += uint64(len(c.Marks))
}

// mutate applies a mutation of a timer, a table entry, or a subkey of the state.
func (sm *Machine) mutate(m *logentry.Mutation) {
	name := append(sm.key[:0], sm.plan.name...)
	if m.Bucket == codec.TablesBucket {
		sm.key = append(name, m.Subkey...) // no length prefix, so that table entries sort by their keys
	} else {
		sm.key = codec.AppendPart(name, m.Subkey)
	}
	key := string(sm.key)
	if m.Bucket == codec.TimersBucket {
		sm.mutateTimer(key, m)
		return
	}
	old := sm.view.Probe(m.Bucket, key)
	if !m.Delete {
		sm.put(m.Bucket, key, codec.Clone(m.Value), old)
		return
	}
	sm.delete(m.Bucket, key, old)
	if m.Bucket == codec.TablesBucket && old.Exists() {
		sm.view.NoteGap(key[:len(name)], key)
	}
}

// putKey stores a commit's idempotency key and outcome in the key generation sm.plan.generation.
func (sm *Machine) putKey(c *logentry.Commit) {
	p := &sm.plan
	sm.raiseHorizon(&c.Key, c.Undated)
	g := sm.Generations.At(p.generation)
	sm.key = append(codec.AppendNumber(sm.key[:0], p.generation), p.tuple...)
	record := codec.EncodeKeyRecord(sm.value[:], c.Key.Raw, c.Outcome)
	g.Hash += sm.put(codec.IdemBucket, codec.Borrow(sm.key), record, shardfile.Found{})
	if g.Keys == 0 {
		g.AcceptedLast = c.Key.AcceptedAt
	}
	g.Keys++
	g.AcceptedLast = max(g.AcceptedLast, c.Key.AcceptedAt)
}

// eventKey returns the key of an event in the outbox. It is valid until sm.key changes.
func (sm *Machine) eventKey(lane string, sequence uint64) string {
	sm.key = codec.AppendNumber(append(sm.key[:0], lane...), sequence)
	return codec.Borrow(sm.key)
}
