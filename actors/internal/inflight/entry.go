package inflight

import (
	"encoding/hex"
	"strconv"
	"strings"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// CommandPrefix starts the entry for a command.
	CommandPrefix = "command "
	// QueryPrefix starts the entry for a query.
	QueryPrefix = "query "
	// TimerCommands is put before the command type in the idempotency key of a command that a timer sends. No
	// protobuf message name starts with this prefix, so a client's key cannot collide with a timer's.
	TimerCommands = "timer "
)

// ClientsCall reports whether an entry of the in-flight journal describes a client's command or query. If
// such a call has crashed the node too often, it is refused. If an event or a timer's command has done so,
// its lane or timer is parked instead.
func ClientsCall(what string) bool {
	return strings.HasPrefix(what, QueryPrefix) ||
		strings.HasPrefix(what, CommandPrefix) && !strings.HasPrefix(what, CommandPrefix+TimerCommands)
}

// Command returns the text that identifies a command in the in-flight journal. It includes the command's
// idempotency key.
func Command(ref entity.Ref, commandType, key string) string {
	b := append(make([]byte, 0, 256), CommandPrefix...)
	b = append(b, commandType...)
	b = append(b, " key "...)
	b = appendQuoted(b, key)
	return string(appendEntity(append(b, " of "...), ref))
}

// Call returns the text that identifies a query, or a command without an idempotency key, in the
// in-flight journal. It includes the fingerprint of the payload in place of a key.
func Call(prefix string, ref entity.Ref, name string, fingerprint []byte) string {
	b := append(append(make([]byte, 0, 256), prefix...), name...)
	b = hex.AppendEncode(append(b, ' '), fingerprint)
	return string(appendEntity(append(b, " of "...), ref))
}

// Event returns the text that identifies an event in the in-flight journal.
func Event(ref entity.Ref, event *recordv1.Row) string {
	b := appendEntity(append(make([]byte, 0, 256), "event "...), protoref.Entity(event.GetSource()))
	b = strconv.AppendUint(append(b, '#'), event.GetEpoch(), 10)
	b = strconv.AppendUint(append(b, '.'), event.GetSequence(), 10)
	return string(appendEntity(append(b, " in "...), ref))
}

// appendQuoted is equivalent to strconv.AppendQuote, but faster for text that needs no escapes.
func appendQuoted(b []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return strconv.AppendQuote(b, s)
		}
	}
	return append(append(append(b, '"'), s...), '"')
}

func appendEntity(b []byte, ref entity.Ref) []byte {
	b = append(appendQuoted(b, ref.Tenant), '/')
	b = append(append(b, ref.Kind...), '/')
	return appendQuoted(b, ref.ID)
}
