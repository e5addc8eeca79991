package codec

import (
	"google.golang.org/protobuf/encoding/protowire"

	"writ/actors/entity"
	"writ/persistence/internal/wire"
)

// IsReplyKey reports whether a key of the bucket timers is that of a pending reply.
func IsReplyKey(key string) bool {
	_, rest, _ := CutRef(key)
	name, _, _ := CutPart(rest)
	return entity.IsReplyTimer(name)
}

// The bucket timers holds, beside each timer, a pair that stands where the timer
// is due: a zero byte, the time of its next try, the timer's own key. A tenant has
// a name, so no timer's key begins with a zero byte. Apply keeps the two together,
// and a leader finds what is due next without reading the rest.
const (
	TimerDuePrefix = "\x00"
	// TimerType is the type of the payloads that are timers. Others have no time.
	TimerType = "writ.record.v1.Timer"
	// timerNext is the number of the field next of a Timer.
	timerNext = 3
)

// TimerDueValue is the value of every pair of the index: shorter than any timer.
func TimerDueValue() []byte { return []byte{1} }

// IsTimerDue reports whether a pair of the bucket is of the index.
func IsTimerDue(key string, value []byte) bool {
	return len(key) > 1+NumberSize && key[:1] == TimerDuePrefix && len(value) == 1
}

// TimerDueKey is the key of a timer in the index; ok is false for what is no timer, and
// for a timer that waits for no time.
func TimerDueKey(key string, value []byte) (due string, ok bool) {
	if value == nil || len(key) == 0 || key[:1] == TimerDuePrefix {
		return "", false
	}
	next := nextOf(value)
	if next <= 0 {
		return "", false
	}
	b := append(make([]byte, 0, 1+NumberSize+len(key)), TimerDuePrefix...)
	return string(append(AppendNumber(b, uint64(next)), key...)), true
}

// nextOf is when an encoded Payload, if it is a timer, is tried next; 0 if never.
func nextOf(payload []byte) int64 {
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
		if number == timerNext && wire == protowire.VarintType {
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
