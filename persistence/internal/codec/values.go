package codec

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"writ/persistence/internal/wire"
	recordv1 "writ/proto/writ/record/v1"
)

// Values are encoded by hand, with fields in ascending order and zeros omitted. The state hash covers their
// bytes, which therefore must not depend on the version of the protobuf library. States, outcomes and events
// are stored exactly as the log entry has them.

// Entity is a decoded recordv1.EntityRecord, whose state stays encoded.
type Entity struct {
	Version, Sequence, Decided uint64
	State                      []byte // encoded Payload; nil if unset
	Deleted                    bool
	Changed                    uint64
	Indexed                    []byte // encoded Indexed
	Due                        int64
	UsedAt                     int64
	Retired, Closed            uint64
	Replies                    uint64
}

// ParseEntity decodes an entity's record. The result's slices point into b.
func ParseEntity(b []byte) (v Entity, err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			v.Version = s.Uint()
		case 2:
			v.Sequence = s.Uint()
		case 3:
			v.Decided = s.Uint()
		case 4:
			v.State = s.Bytes()
		case 5:
			v.Deleted = s.Flag()
		case 6:
			v.Changed = s.Uint()
		case 7:
			v.Indexed = s.Bytes()
		case 8:
			v.Due = int64(s.Uint())
		case 9:
			v.Retired = s.Uint()
		case 10:
			v.Closed = s.Uint()
		case 11:
			v.UsedAt = int64(s.Uint())
		case 40:
			v.Replies = s.Uint()
		default:
			s.Unknown()
		}
	}
	return v, s.Err
}

// stateHeadSize is how much of a state ParseEntityHead returns. It is enough for IsLedger.
const stateHeadSize = 64

// ParseEntityHead is like ParseEntity, but returns only the first bytes of the state, and does not read the
// others. The record has the given size, and read returns a part of it. The result must not be stored.
func ParseEntityHead(size int, read func(from, to int) []byte) (Entity, error) {
	const stateField, numbersBefore = 4, 4
	head := read(0, min(size, numbersBefore*(1+binary.MaxVarintLen64)+stateHeadSize))
	for at := 0; at < len(head); {
		number, kind, n := protowire.ConsumeTag(head[at:])
		if n < 0 || number > stateField {
			break
		}
		value, m := protowire.ConsumeVarint(head[at+n:])
		start := at + n + m
		if m < 0 || kind == protowire.BytesType && value > uint64(size-start) {
			break
		}
		if number == stateField {
			state := head[start:min(len(head), start+min(int(value), stateHeadSize))]
			return ParseEntity(append(wire.AppendBytes(slices.Clone(head[:at]), stateField, state), read(start+int(value), size)...))
		}
		at = start
	}
	return ParseEntity(read(0, size))
}

// reuse returns an empty slice with the given capacity. It uses the buffer if that is large enough.
func reuse(buffer []byte, capacity int) []byte {
	if cap(buffer) < capacity {
		return make([]byte, 0, capacity)
	}
	return buffer[:0]
}

// Encode returns the record as it is stored. It uses the buffer, which may be nil, if the record fits.
func (v Entity) Encode(buffer []byte) []byte {
	b := reuse(buffer, len(v.State)+len(v.Indexed)+32)
	b = wire.AppendUint(b, 1, v.Version)
	b = wire.AppendUint(b, 2, v.Sequence)
	b = wire.AppendUint(b, 3, v.Decided)
	if v.State != nil {
		b = wire.AppendBytes(b, 4, v.State)
	}
	b = wire.AppendUint(b, 5, protowire.EncodeBool(v.Deleted))
	b = wire.AppendUint(b, 6, v.Changed)
	if len(v.Indexed) > 0 {
		b = wire.AppendBytes(b, 7, v.Indexed)
	}
	b = wire.AppendUint(wire.AppendUint(wire.AppendUint(b, 8, uint64(v.Due)), 9, v.Retired), 10, v.Closed)
	return wire.AppendUint(wire.AppendUint(b, 11, uint64(v.UsedAt)), 40, v.Replies)
}

// Lane is a decoded recordv1.Lane, the state that the emitter keeps for one lane.
type Lane struct {
	Numbered, Acked, Skipped uint64
	Status                   recordv1.Lane_Status
	Reason                   []byte
	ParkCode                 recordv1.Park_Code
	Attempts                 uint64
	Closing                  bool
	Base                     uint64
	UsedAt                   int64
	Chain                    uint64
}

// Events returns the number of events that have been added to the lane, including the acknowledged ones.
func (v Lane) Events() uint64 { return v.Numbered - v.Base }

// Pending returns the number of the lane's events in the outbox.
func (v Lane) Pending() uint64 { return v.Numbered - v.Acked }

// ParseLane decodes a value of the lanes bucket.
func ParseLane(b []byte) (v Lane, err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			v.Numbered = s.Uint()
		case 2:
			v.Acked = s.Uint()
		case 3:
			v.Skipped = s.Uint()
		case 4:
			v.Status = recordv1.Lane_Status(s.Uint())
		case 5:
			v.Reason = s.Bytes()
		case 6:
			v.Attempts = s.Uint()
		case 7:
			v.Closing = s.Flag()
		case 8:
			v.Base = s.Uint()
		case 9:
			v.UsedAt = int64(s.Uint())
		case 10:
			v.ParkCode = recordv1.Park_Code(s.Uint())
		case 11:
			v.Chain = s.Uint()
		default:
			s.Unknown()
		}
	}
	return v, s.Err
}

// Encode is like [Entity.Encode], for a lane.
func (v Lane) Encode(buffer []byte) []byte {
	b := reuse(buffer, len(v.Reason)+32)
	b = wire.AppendUint(b, 1, v.Numbered)
	b = wire.AppendUint(b, 2, v.Acked)
	b = wire.AppendUint(b, 3, v.Skipped)
	b = wire.AppendUint(b, 4, uint64(v.Status))
	if len(v.Reason) > 0 {
		b = wire.AppendBytes(b, 5, v.Reason)
	}
	b = wire.AppendUint(wire.AppendUint(b, 6, v.Attempts), 7, protowire.EncodeBool(v.Closing))
	b = wire.AppendUint(wire.AppendUint(b, 8, v.Base), 9, uint64(v.UsedAt))
	return wire.AppendUint(wire.AppendUint(b, 10, uint64(v.ParkCode)), 11, v.Chain)
}

// Mark is a decoded recordv1.Applied, which records how far a destination has applied a lane.
type Mark struct {
	Epoch, Sequence, Skipped uint64
	Opened                   []byte
	Base                     uint64
	UsedAt                   int64
}

// Events returns the number of events that the destination has applied from the lane.
func (v Mark) Events() uint64 { return v.Sequence - v.Base }

// ParseMark decodes a value of the applied bucket.
func ParseMark(b []byte) (v Mark, err error) {
	s := wire.Scanner{Rest: b}
	for s.Next() {
		switch s.Number {
		case 1:
			v.Epoch = s.Uint()
		case 2:
			v.Sequence = s.Uint()
		case 3:
			v.Skipped = s.Uint()
		case 4:
			v.Opened = s.Bytes()
		case 5:
			v.Base = s.Uint()
		case 6:
			v.UsedAt = int64(s.Uint())
		default:
			s.Unknown()
		}
	}
	return v, s.Err
}

// Encode is like [Entity.Encode], for a mark.
func (v Mark) Encode(buffer []byte) []byte {
	b := wire.AppendUint(reuse(buffer, 24+len(v.Opened)), 1, v.Epoch)
	b = wire.AppendUint(wire.AppendUint(b, 2, v.Sequence), 3, v.Skipped)
	if len(v.Opened) > 0 {
		b = wire.AppendBytes(b, 4, v.Opened)
	}
	return wire.AppendUint(wire.AppendUint(b, 5, v.Base), 6, uint64(v.UsedAt))
}

// EncodeKeyRecord builds a KeyRecord from an encoded Key and an encoded Outcome, in the buffer if it fits.
func EncodeKeyRecord(buffer, key, outcome []byte) []byte {
	b := reuse(buffer, len(key)+len(outcome)+12)
	b = wire.AppendBytes(b, 1, key)
	if outcome != nil {
		b = wire.AppendBytes(b, 2, outcome)
	}
	return b
}

// EncodeParked encodes the value that is stored for a parked lane: the sequence number at which the lane has
// stopped, and the reason.
func EncodeParked(sequence uint64, reason []byte) []byte {
	b := wire.AppendUint(nil, 1, sequence)
	if len(reason) > 0 {
		b = wire.AppendBytes(b, 2, reason)
	}
	if b == nil {
		b = []byte{}
	}
	return b
}

// WithoutPayload returns an encoded Row without the fields that hold its payload, Row.event and Row.direct. When an
// event is skipped, the result takes its place in the outbox.
func WithoutPayload(event []byte) ([]byte, error) {
	kept := make([]byte, 0, len(event))
	s := wire.Scanner{Rest: event}
	for s.Next() {
		if s.Number != eventPayloadField && s.Number != eventDirectField {
			kept = append(kept, s.Raw...)
		}
	}
	return kept, s.Err
}

// Clone copies bytes. Unlike bytes.Clone it never returns nil, because a nil value marks a deleted key.
func Clone(b []byte) []byte { return append(make([]byte, 0, len(b)), b...) }

// Must panics if err is not nil. Readers of a shard file report corruption this way, as bbolt does, and
// shardfile.Guard turns the panic into an error.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// These are the field numbers of Row.event and Row.accepted_at.
const (
	eventPayloadField    protowire.Number = 6
	eventDirectField     protowire.Number = 20
	EventAcceptedAtField protowire.Number = 7
)

// IsLedger reports whether the entity's state is a sink's ledger, the record of its calls to an external
// system.
func (v Entity) IsLedger() bool { return string(wire.BytesField(v.State, 1)) == "writ.sink.v1.Ledger" }

// VersionOfKey returns the entity version that is stored in the outcome of an encoded KeyRecord.
func VersionOfKey(record []byte) uint64 {
	s := wire.Scanner{Rest: wire.BytesField(record, 2)}
	for s.Next() {
		if s.Number == 6 {
			return s.Uint()
		}
	}
	return 0
}
