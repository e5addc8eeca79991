package backup

import (
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/proto"

	"writ/actors/apps/journal"
	"writ/base/format"
	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// A consistent cut is computed from the logs, without pausing the cluster. Shards depend on each other
// through lanes, and when a read model switches to a new revision (see addSwitches). A cause is always
// committed before its effect is proposed:
//
//	the emitter numbers an event → a sink records it, or an entity applies it → the emitter removes or skips it
//
// The backup asks all shards for their log index in four rounds. A shard answers after a read barrier, and
// its answer in round n is called its note n. A round starts only when the previous one is complete. So if an
// entry is at or before its shard's note n, each of its causes is at or before note n+1 of the shard that
// holds the cause. The cut starts at note 2 of every shard, and grows until it contains the causes of all its
// entries.
//
//	note 1  Entries up to here need no check, because their causes are in the cut from the start.
//	note 2  The cut starts here.
//	note 3  The cut ends here at the latest, because a consistent cut exists by then: the
//	        indexes that all shards had at any one instant between rounds 2 and 3.
//	note 4  The causes of all entries up to note 3 are at or before this note.
//
// The log also has records that Apply refused. They are treated like the others, which can only make the cut
// larger. If the cut grows past a shard's note 3, its consistency is not proven, and the backup tries again.
const (
	noteSettled = iota
	noteStart
	noteLimit
	noteLast
	notes
)

var errUnproven = errors.New("no consistent cut was found among the available log entries")

// step identifies one of the two stages in an event's life that other log entries can depend on: the emitter
// assigns the event a sequence number, or the destination applies the event.
type step struct {
	source, destination model.Ref
	sequence            uint64
	applied             bool // false for the stage in which the emitter numbers the event
}

// purgeSequence is a reserved sequence number that stands for the removal of a lane. The removal is tracked
// as if it were the lane's last event, because it too goes from the emitter to the destination and back: the
// emitter closes the lane, the destination removes its applied mark, and the emitter removes the lane.
const purgeSequence = math.MaxUint64

// idleRemoval returns the step in which an emitter removes an idle lane. The destination removes its applied
// mark for that lane only afterwards, so that removal depends on this step. The step's sequence number is
// purgeSequence minus the lane's position, so that it cannot collide with the number of a real event.
func idleRemoval(lane *recordv1.IdleLane) step {
	source, destination := model.RefOf(lane.GetSource()), model.RefOf(lane.GetDestination())
	return step{source, destination, purgeSequence - lane.GetPosition(), false}
}

// position identifies a log entry. shard is an index into the cut's list of shards, and not a shard number.
type position struct {
	shard int
	index uint64
}

// causes records the dependencies between log entries, in terms of steps. A step is the numbering or the
// applying of one event. An entry can perform steps, and can depend on the steps of other entries. For each
// shard, causes covers only the entries after the first log index that the shard reported to this backup
// ("note 1" at the top of this file).
type causes struct {
	done  map[step]position // the last entry that may have performed each step
	needs map[position][]step
	// builds lists, for each revision of a read model, the log entries that wrote the revision's data before
	// it began to serve reads.
	builds map[step][]position
}

func newCauses() *causes {
	return &causes{map[step]position{}, map[position][]step{}, map[step][]position{}}
}

// add records what a log entry does to events, and which steps of other entries it depends on. The entries of
// each shard must be added in order.
func (c *causes) add(shard int, e *nodev1.LogEntry) error {
	at, entry := position{shard, e.GetIndex()}, &recordv1.Entry{}
	if err := errors.Join(proto.Unmarshal(e.GetData(), entry), format.Check("the log", entry.GetFormat())); err != nil {
		return fmt.Errorf("entry %d of shard %d: %w", at.index, e.GetShard(), err)
	}
	ref := model.RefOf
	need := func(s step) { c.needs[at] = append(c.needs[at], s) }
	for _, record := range entry.GetRecords() {
		if lane := record.GetLane(); lane != nil {
			need(step{ref(lane.GetSource()), ref(lane.GetDestination()), max(lane.GetConfirm(), lane.GetSkip()), true})
		}
		switch p := record.GetPurge(); p.GetStep() { //nolint:exhaustive // the others involve one shard
		case recordv1.Purge_CLOSE_LANE:
			c.done[step{ref(p.GetEntity()), ref(p.GetOther()), purgeSequence, false}] = at
		case recordv1.Purge_REMOVE_MARK:
			need(step{ref(p.GetOther()), ref(p.GetEntity()), purgeSequence, false})
			c.done[step{ref(p.GetOther()), ref(p.GetEntity()), purgeSequence, true}] = at
		case recordv1.Purge_REMOVE_IDLE_LANES:
			for _, lane := range p.GetLanes() {
				c.done[idleRemoval(lane)] = at
			}
		case recordv1.Purge_REMOVE_IDLE_MARKS:
			for _, lane := range p.GetLanes() {
				need(idleRemoval(lane))
			}
		case recordv1.Purge_REMOVE_LANE:
			need(step{ref(p.GetEntity()), ref(p.GetOther()), purgeSequence, true})
		}
		commit := record.GetCommit()
		self := ref(commit.GetEntity())
		for _, row := range commit.GetRows() {
			c.done[step{self, ref(row.GetDestination()), row.GetLaneSequence(), false}] = at
		}
		if r := commit.GetDirect(); r != nil && r.GetRow() == nil { // the lane begins again, as if it had been removed
			c.done[idleRemoval(&recordv1.IdleLane{Source: commit.GetEntity(), Destination: r.GetDestination(), Position: r.GetLaneSequence() - 1})] = at
		}
		for _, mark := range commit.GetApplied() {
			need(step{ref(mark.GetSource()), self, mark.GetLaneSequence(), false})
			c.done[step{ref(mark.GetSource()), self, mark.GetLaneSequence(), true}] = at
		}
		if err := c.addSwitches(at, commit); err != nil {
			return fmt.Errorf("the journals of %v: %w", self, err)
		}
		for _, m := range commit.GetMutations() {
			ledger := &sinkv1.Ledger{}
			if m.GetValue().GetType() != string(proto.MessageName(ledger)) {
				continue
			}
			if err := proto.Unmarshal(m.GetValue().GetData(), ledger); err != nil {
				return fmt.Errorf("the ledger of %v: %w", self, err)
			}
			for _, call := range append(ledger.GetPending(), ledger.GetEnded()...) {
				need(step{model.Ref{Tenant: self.Tenant, Kind: call.GetSourceKind(), ID: call.GetSourceId()}, self, call.GetLaneSequence(), false})
			}
		}
	}
	return nil
}

// addSwitches records the dependencies that arise when a read model switches to a new revision. They run
// between the read model's entities and its ledger, which is the entity that records the serving revision. No
// lane carries these dependencies:
//
//	entities build a revision → the ledger switches to it → entities switch, and drop the older revisions
//
// The switch is tracked as an event from the read model's kind to the ledger, with the revision as its
// sequence number.
func (c *causes) addSwitches(at position, commit *recordv1.Commit) error {
	self := model.RefOf(commit.GetEntity())
	stepOf := func(kind string, revision uint32, switched bool) step {
		ledger := model.Ref{Tenant: self.Tenant, Kind: journal.LedgerKind}
		return step{model.Ref{Tenant: self.Tenant, Kind: kind}, ledger, uint64(revision), switched}
	}
	for _, m := range commit.GetMutations() {
		ledger, header := &journalv1.Ledger{}, &journalv1.Header{}
		var err error
		switch revision, builds := journal.BuiltRevision(m.GetSubkey()); {
		case builds && !m.GetDelete():
			built := stepOf(self.Kind, revision, false)
			c.builds[built] = append(c.builds[built], at)
		case self.Kind == journal.LedgerKind && len(commit.GetApplied()) == 0: // a commit that applies events never changes the serving revision
			err = proto.Unmarshal(m.GetValue().GetData(), ledger)
		case m.GetValue().GetType() == string(proto.MessageName(header)):
			err = proto.Unmarshal(m.GetValue().GetData(), header)
		}
		if err != nil {
			return err
		}
		for kind, revision := range ledger.GetServing() {
			c.done[stepOf(kind, revision, true)] = at
			c.needs[at] = append(c.needs[at], stepOf(kind, revision, false))
		}
		for kind, revision := range header.GetServing() {
			c.needs[at] = append(c.needs[at], stepOf(kind, revision, true))
		}
		if header.GetShown() > 0 {
			c.needs[at] = append(c.needs[at], stepOf(self.Kind, header.GetShown(), true))
		}
	}
	return nil
}

// cut returns the log index at which to cut each shard. The backup has asked every shard for its log index in
// four rounds, and the argument holds the answers. The cut starts at the indexes of round 2, and advances
// just enough to include the causes of all included entries. The error is errUnproven if a shard would have
// to advance past its index of round 3.
func (c *causes) cut(noted [][notes]uint64) ([]uint64, error) {
	cut := make([]uint64, len(noted))
	var unread []position
	extend := func(to position) {
		for cut[to.shard] < to.index {
			cut[to.shard]++
			unread = append(unread, position{to.shard, cut[to.shard]})
		}
	}
	for shard, n := range noted {
		cut[shard] = n[noteSettled]
		extend(position{shard, n[noteStart]})
	}
	for ; len(unread) > 0; unread = unread[1:] {
		if unread[0].index > noted[unread[0].shard][noteLimit] {
			return nil, errUnproven
		}
		for _, s := range c.needs[unread[0]] {
			if cause, ok := c.done[s]; ok {
				extend(cause)
			}
			for _, cause := range c.builds[s] {
				extend(cause)
			}
		}
	}
	return cut, nil
}
