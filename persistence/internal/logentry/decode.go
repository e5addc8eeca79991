// Package logentry decodes the entries of a shard's Raft log without copying their bytes.
package logentry

import (
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"writ/base/format"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/wire"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/sharding"
)

// Body identifies the type of a record. Its value is the number of the recordv1.Record field that holds a
// record of that type.
type Body protowire.Number

// These are the types of records.
const (
	BodyTermStart  Body = 3
	BodyCommit     Body = 4
	BodyLane       Body = 5
	BodyExpire     Body = 6
	BodyCheckpoint Body = 7
	BodyReindex    Body = 10
	BodyPurge      Body = 11
	BodyNote       Body = 15
	BodySeal       Body = 50
)

// Entry is a decoded log entry. Its byte slices point into the encoded entry, and Decode reuses its lists.
// The types of its records mirror the messages of the same names in record.proto.
type Entry struct {
	Format  uint32
	LogTime int64
	Records []Record
}

// Record is one operation of an entry. Body tells which of the following fields is set.
type Record struct {
	Epoch, Term uint64
	Body        Body
	Start       TermStart
	Commit      Commit
	Lane        LaneUpdate
	Reindex     Reindex
	Purge       Purge
	Through     uint64 // set in an Expire
	Audit       []byte // set in a Checkpoint
	Seal        []byte // an encoded Seal
}

// TermStart is the first record of a new leader. It carries a hash of the leader's shard data as of the log
// index in the field Index, so that the other replicas can compare their own hashes with it.
type TermStart struct {
	Node  []byte
	Index uint64
	Hash  []byte
}

// Commit holds the effects of a command, or of incoming events, on one entity.
type Commit struct {
	Entity          codec.Name
	BaseVersion     uint64
	Mutations       []Mutation
	Key             Key
	HasKey          bool
	Outcome         []byte
	Completed       []Completion
	Events          []Event
	Marks           []Mark
	Tombstone       bool
	FurtherVersions uint64

	PurgeAt, ExpireAt int64
	KeepsDue          bool
	SequenceFloor     uint64
	Undated           bool
	Direct            DirectResult
}

// DirectResult is the result of an attempt that an emitter has made itself. LaneSequence is 0 if there is none.
type DirectResult struct {
	Destination  codec.Name
	LaneSequence uint64
	Event        Event // replaces the stored event, unless its Raw is nil
	Ended        sinkv1.Call_State
}

// Mutation writes or deletes an entity's state, one of its timers, or one of its table entries.
type Mutation struct {
	Bucket  codec.Bucket
	Entity  *codec.Name // nil means the commit's own entity
	Subkey  []byte
	Delete  bool
	Value   []byte
	Present bool // true if Value is set, even if it is empty
	Indexed []byte
	Patch   []byte // see package delta
}

// Key is an idempotency key. Raw holds the whole encoded message.
type Key struct {
	CommandType, Key      []byte
	AcceptedAt, ExpiresAt int64
	Raw                   []byte
}

// Event is an outgoing event, decoded from a recordv1.Row. Raw holds the whole encoded message.
type Event struct {
	Source, Destination           codec.Name
	Epoch, Sequence, LaneSequence uint64
	Chain                         uint64
	Raw                           []byte
}

// Mark records that a commit applies one incoming event.
type Mark struct {
	Source              codec.Name
	Epoch, LaneSequence uint64
	Skipped             bool
	Opened              []byte
	Opens               bool
}

// LaneUpdate changes the state that an emitter keeps for one of its lanes.
type LaneUpdate struct {
	Source, Destination codec.Name
	Change              protowire.Number // number of the field that is set; 0 if none is
	Sequence            uint64           // set in an ack, a skip, an attempt and a park
	Count               uint64           // set in an attempt
	Reason              []byte
	ParkCode            recordv1.Park_Code
	Resume              bool
}

// Decode decodes an entry. It returns an error only if the encoding is invalid or unknown. Validating the
// records is left to the state machine.
func (e *Entry) Decode(b []byte) error {
	e.Format, e.LogTime, e.Records = 0, 0, e.Records[:0]
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			// Check the format first, because a newer one may have unknown fields.
			e.Format = uint32(min(s.Uint(), math.MaxUint32))
			if err := format.Check("the entry", e.Format); err != nil {
				return err
			}
		case 2:
			e.LogTime = int64(s.Uint())
		case 3:
			if err := e.grow().decode(s.Item()); err != nil {
				return fmt.Errorf("record %d: %w", len(e.Records)-1, err)
			}
		default:
			s.Unknown()
		}
	}
	if s.Err != nil {
		return s.Err
	}
	if e.Format < format.Base {
		return fmt.Errorf("format %d is not known", e.Format)
	}
	for i := range e.Records {
		if e.Records[i].Body == BodyNote && e.Format < format.Note {
			return fmt.Errorf("record %d: a note in an entry of format %d", i, e.Format)
		}
	}
	return nil
}

// Release empties the entry, and drops its references to the encoded bytes. Otherwise each unused element of a
// reused list could keep another earlier entry in memory.
func (e *Entry) Release() {
	for i := range e.Records {
		c := &e.Records[i].Commit
		clear(c.Mutations)
		clear(c.Events)
		clear(c.Marks)
		e.Records[i] = Record{Commit: Commit{Mutations: c.Mutations, Events: c.Events, Marks: c.Marks}}
	}
	e.Records = e.Records[:0]
}

// grow appends an empty record. It reuses slices that are left over from a previously decoded entry.
func (e *Entry) grow() *Record {
	if n := len(e.Records); n < cap(e.Records) {
		e.Records = e.Records[:n+1]
	} else {
		e.Records = append(e.Records, Record{})
	}
	r := &e.Records[len(e.Records)-1]
	c := Commit{Mutations: r.Commit.Mutations[:0], Events: r.Commit.Events[:0], Marks: r.Commit.Marks[:0]}
	*r = Record{Commit: c}
	return r
}

// CountRecords counts the records of an entry without decoding them.
func CountRecords(b []byte) int {
	n := 0
	s := wire.Scanner{Rest: b}
	for s.Next() {
		if s.Number == 3 {
			n++
		}
	}
	return n
}

func (r *Record) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			r.Epoch = s.Uint()
		case 2:
			r.Term = s.Uint()
		case 3, 4, 5, 6, 7, 10, 11, 15, 50:
			if r.Body != 0 {
				return wire.ErrTwice
			}
			r.Body = Body(s.Number)
			if err := r.decodeBody(s.Bytes()); err != nil {
				return err
			}
		default:
			s.Unknown()
		}
	}
	if s.Err == nil && r.Body == 0 {
		return errors.New("record of no kind")
	}
	return s.Err
}

func (r *Record) decodeBody(b []byte) error {
	switch r.Body {
	case BodyTermStart:
		return r.Start.decode(b)
	case BodyCommit:
		return r.Commit.decode(b)
	case BodyLane:
		return r.Lane.decode(b)
	case BodyReindex:
		return r.Reindex.decode(b)
	case BodyPurge:
		return r.Purge.decode(b)
	case BodySeal:
		r.Seal = b
		return nil
	case BodyExpire, BodyCheckpoint, BodyNote: // these have one field each, decoded below
	}
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch {
		case s.Number == 1 && r.Body == BodyExpire:
			r.Through = s.Uint()
		case s.Number == 1 && r.Body == BodyCheckpoint:
			r.Audit = s.Bytes()
		case s.Number == 1 && r.Body == BodyNote:
			s.Bytes()
		default:
			s.Unknown()
		}
	}
	return s.Err
}

func (t *TermStart) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			t.Node = s.Bytes()
		case 2:
			t.Index = s.Uint()
		case 3:
			t.Hash = s.Bytes()
		default:
			s.Unknown()
		}
	}
	return s.Err
}

func (c *Commit) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	var err error
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			c.Entity, err = decodeName(s.Bytes())
		case 2:
			c.BaseVersion = s.Uint()
		case 3:
			c.Mutations = append(c.Mutations, Mutation{})
			err = c.Mutations[len(c.Mutations)-1].decode(s.Item())
		case 4:
			c.HasKey = true
			err = c.Key.decode(s.Bytes())
		case 5:
			c.Outcome = s.Bytes()
		case 6:
			c.Events = append(c.Events, Event{})
			err = c.Events[len(c.Events)-1].decode(s.Item())
		case 7:
			c.Marks = append(c.Marks, Mark{})
			err = c.Marks[len(c.Marks)-1].decode(s.Item())
		case 8:
			c.Tombstone = s.Flag()
		case 9:
			c.FurtherVersions = s.Uint()
		case 12:
			c.PurgeAt = int64(s.Uint())
		case 13:
			c.ExpireAt = int64(s.Uint())
		case 14:
			c.SequenceFloor = s.Uint()
		case 15:
			c.Undated = s.Flag()
		case 16:
			err = c.Direct.decode(s.Bytes())
		case 17:
			c.KeepsDue = s.Flag()
		case 40:
			c.Completed = append(c.Completed, Completion{})
			err = c.Completed[len(c.Completed)-1].decode(s.Item())
		default:
			s.Unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}

func (r *DirectResult) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	var err error
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			r.Destination, err = decodeName(s.Bytes())
		case 2:
			r.LaneSequence = s.Uint()
		case 3:
			err = r.Event.decode(s.Bytes())
		case 4:
			r.Ended = sinkv1.Call_State(s.Uint())
		default:
			s.Unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}

func (m *Mutation) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			m.Bucket = codec.Bucket(s.Uint())
		case 2:
			n, err := decodeName(s.Bytes())
			if err != nil {
				return err
			}
			m.Entity = &n
		case 3:
			m.Subkey = s.Bytes()
		case 4:
			m.Delete = s.Flag()
		case 5:
			m.Value, m.Present = s.Bytes(), true
		case 6:
			m.Indexed = s.Bytes()
		case 7:
			m.Patch = s.Bytes()
		default:
			s.Unknown()
		}
	}
	return s.Err
}

func (k *Key) decode(b []byte) error {
	k.Raw = b
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			k.CommandType = s.Bytes()
		case 2:
			k.Key = s.Bytes()
		case 3:
			s.Uint() // the fingerprint algorithm, which only the leader uses
		case 4:
			s.Bytes() // the fingerprint
		case 5:
			k.AcceptedAt = int64(s.Uint())
		case 6:
			k.ExpiresAt = int64(s.Uint())
		case 7:
			s.Uint() // the hash of the command's schema
		default:
			s.Unknown()
		}
	}
	return s.Err
}

// decode reads the fields that the state machine validates, and keeps the whole message in Raw.
func (r *Event) decode(b []byte) error {
	r.Raw = b
	s := wire.Scanner{Rest: b}
	var err error
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			r.Source, err = decodeName(s.Bytes())
		case 2:
			r.Epoch = s.Uint()
		case 3:
			r.Sequence = s.Uint()
		case 4:
			r.Destination, err = decodeName(s.Bytes())
		case 5:
			r.LaneSequence = s.Uint()
		case 30:
			r.Chain = s.Uint()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}

func (m *Mark) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	var err error
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			m.Source, err = decodeName(s.Bytes())
		case 2:
			m.Epoch = s.Uint()
		case 3:
			m.LaneSequence = s.Uint()
		case 4:
			m.Skipped = s.Flag()
		case 5:
			m.Opened = s.Bytes()
		case 6:
			m.Opens = s.Flag()
		default:
			s.Unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}

func decodeName(b []byte) (n codec.Name, err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			n.Tenant = s.Bytes()
		case 2:
			n.Kind = s.Bytes()
		case 3:
			n.ID = s.Bytes()
		default:
			s.Unknown()
		}
	}
	return n, s.Err
}

// These constants identify the type of change that a LaneUpdate makes. Each is the number of the protobuf
// field that holds such a change.
const (
	LaneAck     protowire.Number = 3
	LaneAttempt protowire.Number = 4
	LanePark    protowire.Number = 5
	LaneResume  protowire.Number = 6
	LaneSkip    protowire.Number = 7
	LanePause   protowire.Number = 8
)

func (l *LaneUpdate) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	var err error
	for s.Next() && err == nil {
		if s.Number >= LaneAck && s.Number <= LanePause {
			if l.Change != 0 {
				return wire.ErrTwice
			}
			l.Change = s.Number
		}
		switch s.Number {
		case 1:
			l.Source, err = decodeName(s.Bytes())
		case 2:
			l.Destination, err = decodeName(s.Bytes())
		case LaneAck, LaneSkip:
			l.Sequence = s.Uint()
		case LaneAttempt, LanePark, LanePause:
			err = l.decodeChange(s.Bytes())
		case LaneResume:
			l.Resume = s.Flag()
		default:
			s.Unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}

// decodeChange decodes the body of a lane update that records a failed delivery attempt, parks the lane or
// pauses it.
func (l *LaneUpdate) decodeChange(b []byte) error {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch {
		case l.Change == LanePause && s.Number == 1,
			l.Change == LanePark && s.Number == 2,
			l.Change == LaneAttempt && s.Number == 3:
			l.Reason = s.Bytes()
		case l.Change != LanePause && s.Number == 1:
			l.Sequence = s.Uint()
		case l.Change == LaneAttempt && s.Number == 2:
			l.Count = s.Uint()
		case l.Change == LanePark && s.Number == 3:
			l.ParkCode = recordv1.Park_Code(s.Uint())
		default:
			s.Unknown()
		}
	}
	return s.Err
}

// ChangesContent reports whether the entry has a record that can change the shard's data. Only such an entry
// advances the log time, so that elections, restarts and audits leave the state hash unchanged. As a result,
// log time can fall behind real time when an idle shard restarts. That is safe, because it only makes keys
// expire later. Log time never runs ahead of real time.
func (e *Entry) ChangesContent() bool {
	for i := range e.Records {
		if b := e.Records[i].Body; b != BodyTermStart && b != BodyCheckpoint && b != BodyNote {
			return true
		}
	}
	return false
}

// Reindex replaces the index values of an entity.
type Reindex struct {
	Entity  codec.Name
	Changed uint64
	Indexed []byte
}

func (r *Reindex) decode(b []byte) (err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			r.Entity, err = decodeName(s.Bytes())
		case 2:
			r.Changed = s.Uint()
		case 3:
			r.Indexed = s.Bytes()
		default:
			s.Unknown()
		}
	}
	return errors.Join(err, s.Err)
}

// Purge is one step in the removal of an entity, a lane or an applied mark.
type Purge struct {
	Step           recordv1.Purge_Step
	Entity, Other  codec.Name
	Number         uint64
	Due            int64
	Fence          []byte
	Sources        sharding.Range
	Lanes          []IdleLane
	RemovedThrough int64
	Finished       []FinishedTimer
}

// FinishedTimer is a decoded recordv1.FinishedTimer.
type FinishedTimer struct {
	Key      []byte
	Next     int64
	Expiring bool
}

func (f *FinishedTimer) decode(b []byte) error {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			f.Key = s.Bytes()
		case 2:
			f.Next = int64(s.Uint())
		case 3:
			f.Expiring = s.Flag()
		default:
			s.Unknown()
		}
	}
	return s.Err
}

// IdleLane is a decoded recordv1.IdleLane.
type IdleLane struct {
	Source, Destination codec.Name
	Position            uint64
	ToEntity            bool
}

func (l *IdleLane) decode(b []byte) (err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			l.Source, err = decodeName(s.Bytes())
		case 2:
			l.Destination, err = decodeName(s.Bytes())
		case 3:
			l.Position = s.Uint()
		case 4:
			l.ToEntity = s.Flag()
		default:
			s.Unknown()
		}
	}
	return errors.Join(err, s.Err)
}

func (p *Purge) decode(b []byte) (err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			p.Step = recordv1.Purge_Step(s.Uint())
		case 2:
			p.Entity, err = decodeName(s.Bytes())
		case 3:
			p.Other, err = decodeName(s.Bytes())
		case 4:
			p.Number = s.Uint()
		case 5:
			p.Due = int64(s.Uint())
		case 6:
			p.Fence = s.Bytes()
		case 8:
			var lane IdleLane
			err = lane.decode(s.Item())
			p.Lanes = append(p.Lanes, lane)
		case 9:
			p.RemovedThrough = int64(s.Uint())
		case 10:
			var timer FinishedTimer
			err = timer.decode(s.Item())
			p.Finished = append(p.Finished, timer)
		case 50:
			p.Sources.First = s.Uint()
		case 51:
			p.Sources.Last = s.Uint()
		default:
			s.Unknown()
		}
	}
	return errors.Join(err, s.Err)
}

// While a command's reply is deferred, its idempotency key is not stored. Instead, its entity has a timer
// that is named after the key. The later commit that gives the reply deletes the timer and stores the key.
// The number of such timers is stored with the entity, so the lookup of a timer can be skipped when it is 0.

// Completion holds the idempotency key and final outcome of an earlier command whose reply was deferred. It
// is part of the commit that gives the reply.
type Completion struct {
	Key     Key
	Outcome []byte
}

func (c *Completion) decode(b []byte) (err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() && err == nil {
		switch s.Number {
		case 1:
			err = c.Key.decode(s.Bytes())
		case 2:
			c.Outcome = s.Bytes()
		default:
			s.Unknown()
		}
	}
	if err != nil {
		return err
	}
	return s.Err
}
