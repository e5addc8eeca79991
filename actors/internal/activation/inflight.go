package activation

import (
	"encoding/hex"
	"strconv"
	"strings"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// commandPrefix starts the entry for a command in the in-flight journal, which records the messages being
// handled.
const commandPrefix = "command "

// queryPrefix starts the entry for a query in the in-flight journal.
const queryPrefix = "query "

// ClientsCall reports whether the given entry of the in-flight journal describes a client's command or query.
// Those are refused after too many crashes. For an event or a timer's command, the lane or the timer is
// parked instead.
func ClientsCall(what string) bool {
	return strings.HasPrefix(what, queryPrefix) ||
		strings.HasPrefix(what, commandPrefix) && !strings.HasPrefix(what, commandPrefix+timerCommands)
}

// crashReason returns the reason that is recorded for an event or a timer whose handler has crashed the
// process.
func (a *activation) crashReason() string {
	return "the process of node " + a.cfg.Node + " ended while the handler ran"
}

// commandEntry returns the text that identifies a command in the in-flight journal. It includes the command's
// idempotency key.
func commandEntry(ref entity.Ref, commandType, key string) string {
	b := append(make([]byte, 0, 256), commandPrefix...)
	b = append(b, commandType...)
	b = append(b, " key "...)
	b = appendQuoted(b, key)
	return string(appendEntity(append(b, " of "...), ref))
}

// callEntry returns the text that identifies a query, or a command without an idempotency key, in the
// in-flight journal. It includes the fingerprint of the payload in place of a key.
func callEntry(prefix string, ref entity.Ref, name string, fingerprint []byte) string {
	b := append(append(make([]byte, 0, 256), prefix...), name...)
	b = hex.AppendEncode(append(b, ' '), fingerprint)
	return string(appendEntity(append(b, " of "...), ref))
}

// eventEntry returns the text that identifies an event in the in-flight journal.
func eventEntry(ref entity.Ref, event *recordv1.Row) string {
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
