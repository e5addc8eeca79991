package logentry

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/persistence/internal/codec"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// everyRecord has every field of every kind of record set.
func everyRecord() []*recordv1.Record {
	ref := func(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "t", Kind: "k", Id: id} }
	data := &recordv1.Payload{Type: "T", Schema: 2, Data: []byte("data")}
	lane := func(u *recordv1.LaneUpdate) *recordv1.Record {
		u.Source, u.Destination = ref("a"), ref("b")
		return &recordv1.Record{Epoch: 1, Term: 2, Body: &recordv1.Record_Lane{Lane: u}}
	}
	return []*recordv1.Record{
		{Epoch: 1, Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{Node: "n", HashIndex: 7, Hash: []byte("hash")}}},
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
			Entity: ref("a"), BaseVersion: 3,
			Mutations: []*recordv1.Mutation{{Bucket: 1, Value: data, Indexed: []byte("i")}, {Bucket: 6, Entity: ref("a"), Subkey: []byte("s"), Delete: true}},
			Key:       &recordv1.Key{CommandType: "C", Key: []byte("key"), FingerprintAlgorithm: 1, Fingerprint: []byte("f"), AcceptedAt: -4, ExpiresAt: 5},
			Outcome:   &recordv1.Outcome{Decision: 2, Code: 9, Reason: "R", Message: "m", Reply: data, Version: 4},
			Rows: []*recordv1.Row{{
				Source: ref("a"), Epoch: 1, Sequence: 8, Destination: ref("b"), LaneSequence: 9, Event: data, AcceptedAt: 10,
				Parent: &recordv1.EventId{Source: ref("c"), Epoch: 1, Sequence: 2}, Hops: 3, Trace: "trace",
			}},
			Applied:   []*recordv1.AppliedMark{{Source: ref("c"), Epoch: 1, LaneSequence: 11, Skipped: true}},
			Tombstone: true, FurtherVersions: 1, PurgeAt: 13, ExpireAt: 14, SequenceFloor: 15, Undated: true,
			Completed: []*recordv1.KeyRecord{{Key: &recordv1.Key{CommandType: "D", Key: []byte("late")}, Outcome: &recordv1.Outcome{Decision: 1}}},
		}}},
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Confirm{Confirm: 1}}),
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Attempt{Attempt: &recordv1.Attempt{LaneSequence: 1, Count: 2, Reason: "r"}}}),
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Park{Park: &recordv1.Park{LaneSequence: 1, Reason: "r", Code: recordv1.Park_OTHER}}}),
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}}),
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Skip{Skip: 1}}),
		lane(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Pause{Pause: &recordv1.Pause{Reason: "r"}}}),
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Expire{Expire: &recordv1.Expire{ThroughGeneration: 12}}},
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Checkpoint{Checkpoint: &recordv1.Checkpoint{Audit: "a"}}},
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Reindex{Reindex: &recordv1.Reindex{Entity: ref("a"), Changed: 3, Indexed: []byte("i")}}},
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Purge{Purge: &recordv1.Purge{
			Step: 3, Entity: ref("a"), Other: ref("b"), Number: 4, Due: 5, Fence: []byte("f"), SourceFirst: 6, SourceLast: 7,
		}}},
		{Epoch: 1, Term: 2, Body: &recordv1.Record_Seal{Seal: &recordv1.Seal{Index: 1}}},
	}
}

// fromProto is what decode should find, by way of the protobuf library.
func fromProto(t *testing.T, r *recordv1.Record) Record {
	t.Helper()
	n := func(r *recordv1.Ref) codec.Name {
		return codec.Name{Tenant: []byte(r.GetTenant()), Kind: []byte(r.GetKind()), ID: []byte(r.GetId())}
	}
	raw := func(m proto.Message) []byte {
		b, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	key := func(k *recordv1.Key) Key {
		if k == nil {
			return Key{}
		}
		return Key{[]byte(k.CommandType), k.Key, k.AcceptedAt, k.ExpiresAt, raw(k)}
	}
	d := Record{Epoch: r.Epoch, Term: r.Term}
	switch b := r.Body.(type) {
	case *recordv1.Record_TermStart:
		d.Body = BodyTermStart
		d.Start = TermStart{[]byte(b.TermStart.Node), b.TermStart.HashIndex, b.TermStart.Hash}
	case *recordv1.Record_Commit:
		c := b.Commit
		d.Body = BodyCommit
		d.Commit = Commit{
			Entity: n(c.Entity), BaseVersion: c.BaseVersion, Tombstone: c.Tombstone, FurtherVersions: c.FurtherVersions,
			Key: key(c.Key), HasKey: c.Key != nil, Outcome: raw(c.Outcome), PurgeAt: c.PurgeAt, ExpireAt: c.ExpireAt, SequenceFloor: c.SequenceFloor,
			Undated: c.Undated,
		}
		for _, m := range c.Mutations {
			u := Mutation{Bucket: m.Bucket, Subkey: m.Subkey, Delete: m.Delete, Present: m.Value != nil, Indexed: m.Indexed}
			if m.Entity != nil {
				e := n(m.Entity)
				u.Entity = &e
			}
			if m.Value != nil {
				u.Value = raw(m.Value)
			}
			d.Commit.Mutations = append(d.Commit.Mutations, u)
		}
		for _, k := range c.Completed {
			d.Commit.Completed = append(d.Commit.Completed, Completion{Key: key(k.Key), Outcome: raw(k.Outcome)})
		}
		for _, r := range c.Rows {
			d.Commit.Events = append(d.Commit.Events, Event{n(r.Source), n(r.Destination), r.Epoch, r.Sequence, r.LaneSequence, r.Chain, raw(r)})
		}
		for _, a := range c.Applied {
			d.Commit.Marks = append(d.Commit.Marks, Mark{n(a.Source), a.Epoch, a.LaneSequence, a.Skipped, a.Opened, a.Opens})
		}
	case *recordv1.Record_Lane:
		d.Body = BodyLane
		d.Lane = laneFromProto(b.Lane, n)
	case *recordv1.Record_Expire:
		d.Body, d.Through = BodyExpire, b.Expire.ThroughGeneration
	case *recordv1.Record_Checkpoint:
		d.Body, d.Audit = BodyCheckpoint, []byte(b.Checkpoint.Audit)
	case *recordv1.Record_Reindex:
		d.Body, d.Reindex = BodyReindex, Reindex{n(b.Reindex.Entity), b.Reindex.Changed, b.Reindex.Indexed}
	case *recordv1.Record_Purge:
		p := b.Purge
		d.Body = BodyPurge
		d.Purge = Purge{p.Step, n(p.Entity), n(p.Other), p.Number, p.Due, p.Fence, sharding.Range{First: p.SourceFirst, Last: p.SourceLast}, nil, p.RemovedThrough, nil}
		for _, lane := range p.Lanes {
			d.Purge.Lanes = append(d.Purge.Lanes, IdleLane{n(lane.Source), n(lane.Destination), lane.Position, lane.ToEntity})
		}
		for _, f := range p.Finished {
			d.Purge.Finished = append(d.Purge.Finished, FinishedTimer{f.Key, f.Next, f.Expiring})
		}
	case *recordv1.Record_Seal:
		d.Body, d.Seal = BodySeal, raw(b.Seal)
	case *recordv1.Record_Note:
		d.Body = BodyNote
	}
	return d
}

func laneFromProto(u *recordv1.LaneUpdate, n func(*recordv1.Ref) codec.Name) LaneUpdate {
	l := LaneUpdate{Source: n(u.Source), Destination: n(u.Destination)}
	switch c := u.Change.(type) {
	case *recordv1.LaneUpdate_Confirm:
		l.Change, l.Sequence = LaneAck, c.Confirm
	case *recordv1.LaneUpdate_Attempt:
		l.Change, l.Sequence, l.Count, l.Reason = LaneAttempt, c.Attempt.LaneSequence, uint64(c.Attempt.Count), []byte(c.Attempt.Reason)
	case *recordv1.LaneUpdate_Park:
		l.Change, l.Sequence, l.Reason = LanePark, c.Park.LaneSequence, []byte(c.Park.Reason)
		l.ParkCode = c.Park.Code
	case *recordv1.LaneUpdate_Resume:
		l.Change, l.Resume = LaneResume, c.Resume
	case *recordv1.LaneUpdate_Skip:
		l.Change, l.Sequence = LaneSkip, c.Skip
	case *recordv1.LaneUpdate_Pause:
		l.Change, l.Reason = LanePause, []byte(c.Pause.Reason)
	}
	return l
}

func TestDecodeAgreesWithProtobuf(t *testing.T) {
	t.Parallel()
	var e Entry
	for range 2 { // the second time over used slices
		records := everyRecord()
		b, err := proto.Marshal(&recordv1.Entry{Format: 1, LogTime: -3, Records: records})
		if err != nil {
			t.Fatal(err)
		}
		if err := e.Decode(b); err != nil {
			t.Fatal(err)
		}
		if e.LogTime != -3 || len(e.Records) != len(records) || CountRecords(b) != len(records) {
			t.Fatalf("log time %d, %d records", e.LogTime, len(e.Records))
		}
		for i := range records {
			if got, want := words(e.Records[i]), words(fromProto(t, records[i])); got != want {
				t.Errorf("record %d:\n got %s\nwant %s", i, got, want)
			}
		}
	}
}

// FuzzDecode: nothing panics; what decode takes, protobuf takes too and reads the
// same (texts that are not UTF-8 aside, which only protobuf looks at); what
// protobuf has written, decode takes.
func FuzzDecode(f *testing.F) {
	for _, r := range everyRecord() {
		b, err := proto.Marshal(&recordv1.Entry{Format: 1, LogTime: 9, Records: []*recordv1.Record{r}})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var e Entry
		err := e.Decode(b)
		var p recordv1.Entry
		perr := proto.Unmarshal(b, &p)
		if err == nil && perr == nil && len(p.Records) != len(e.Records) {
			t.Fatalf("%d records, protobuf finds %d", len(e.Records), len(p.Records))
		}
		if perr != nil || p.Format < format.Base || p.Format > format.Max {
			return
		}
		proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(b, &p) //nolint:errcheck // it was read before
		clean, merr := proto.MarshalOptions{Deterministic: true}.Marshal(&p)
		if merr != nil {
			return
		}
		for _, r := range p.Records {
			if r.Body == nil || (r.GetNote() != nil && p.Format < format.Note) {
				return // nobody writes it
			}
		}
		if err := e.Decode(clean); err != nil {
			t.Fatalf("decode refuses what protobuf wrote: %v\n%v", err, &p)
		}
		for i, r := range p.Records {
			if got, want := words(e.Records[i]), words(fromProto(t, r)); got != want {
				t.Errorf("record %d:\n got %s\nwant %s", i, got, want)
			}
		}
	})
}

// words formats a value so that values with slices can be compared. Nil and empty slices are equal.
func words(v any) string { return strings.ReplaceAll(fmt.Sprintf("%+q", v), "<nil>", `""`) }
