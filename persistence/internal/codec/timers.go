package codec

import (
	"google.golang.org/protobuf/encoding/protowire"

	"writ/base/record"
	"writ/persistence/internal/wire"
)

// RoleOf returns the role for which the name in a timer's key is reserved.
func RoleOf(key string) record.TimerRole {
	_, rest, _ := CutRef(key)
	name, _, _ := CutPart(rest)
	return record.RoleOf(name, nil)
}

// IsReplyKey reports whether a key of the timers bucket belongs to a deferred reply.
func IsReplyKey(key string) bool { return RoleOf(key) == record.PendingReply }

// Cancelled reports whether the state machine cancels the timer with the given key when its entity is deleted.
func Cancelled(key string) bool {
	fate := RoleOf(key).Rules().OnDeletion
	return fate != record.Survives && fate != record.Completed
}

// The timers bucket also holds an index of due times, so that a leader finds the next timers without reading
// the others. An index key consists of TimerDuePrefix, the time of the timer's next attempt, and the timer's
// own key. No timer's key begins with a zero byte, because tenant names are not empty.
const (
	TimerDuePrefix = "\x00"
	// TimerType is the type name in the Payload message that wraps a stored timer. Payloads of other types are
	// left out of the index of due times.
	TimerType = "writ.record.v1.Timer"
	// These are numbers of the fields of a Timer.
	timerNext  = 3
	timerSetAt = 42
	timerSaga  = 46
	timerClaim = 48
)

// TimerDueValue returns the placeholder value that every key in the index of due times has. It is shorter
// than any encoded timer, so it cannot be mistaken for one.
func TimerDueValue() []byte { return []byte{1} }

// IsTimerDue reports whether a key-value pair of the timers bucket is an entry in the index of due times,
// rather than a timer.
func IsTimerDue(key string, value []byte) bool {
	return len(key) > 1+NumberSize && key[:1] == TimerDuePrefix && len(value) == 1
}

// TimerDueKey takes a key-value pair of the timers bucket, and returns that timer's key in the index of due
// times. It returns false if the pair is not a timer, or if the timer has no next attempt.
func TimerDueKey(key string, value []byte) (due string, ok bool) {
	if value == nil || len(key) == 0 || key[:1] == TimerDuePrefix {
		return "", false
	}
	next := NextOf(value)
	if next <= 0 {
		return "", false
	}
	return DueKey(next, key), true
}

// DueKey returns the key in an index of due times for a time and a timer's key.
func DueKey(at int64, key string) string {
	b := append(make([]byte, 0, 1+NumberSize+len(key)), TimerDuePrefix...)
	return Borrow(append(AppendNumber(b, uint64(at)), key...))
}

// NextOf returns the time of the next attempt of the timer in an encoded Payload, or 0 if there is none.
func NextOf(payload []byte) int64 { return timeOf(payload, timerNext) }

// timeOf returns a time from the timer in an encoded Payload, or 0 if there is none.
func timeOf(payload []byte, field protowire.Number) int64 {
	if string(wire.BytesField(payload, 1)) != TimerType {
		return 0
	}
	data := wire.BytesField(payload, 3)
	for len(data) > 0 {
		number, wire, n := protowire.ConsumeTag(data)
		if n < 0 {
			return 0
		}
		data = data[n:]
		if number == field && wire == protowire.VarintType {
			v, n := protowire.ConsumeVarint(data)
			if n < 0 {
				return 0
			}
			return int64(v)
		}
		n = protowire.ConsumeFieldValue(number, wire, data)
		if n < 0 {
			return 0
		}
		data = data[n:]
	}
	return 0
}
