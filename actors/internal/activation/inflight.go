package activation

import (
	"encoding/hex"
	"strconv"
	"strings"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// commandPrefix starts the entry for a command.
	commandPrefix = "command "
	// queryPrefix starts the entry for a query.
	queryPrefix = "query "
	// timerCommands is a prefix that marks a command as sent by a timer. It is put before the command type,
	// which is part of the idempotency key. No protobuf message name starts with this prefix, so a client's
	// key cannot collide with a timer's.
	timerCommands = "timer "
)

// ClientsCall reports whether an entry of the in-flight journal (the record of messages being handled)
// describes a client's command or query. A client's call that has crashed the node too often is refused. For
// an event or a timer's command, the lane or the timer is parked instead.
func ClientsCall(what string) bool {
	return strings.HasPrefix(what, queryPrefix) ||
		strings.HasPrefix(what, commandPrefix) && !strings.HasPrefix(what, commandPrefix+timerCommands)
}

// commandInFlight returns the text that identifies a command in the in-flight journal, which records the messages
// being handled. The text includes the command's idempotency key.
func commandInFlight(ref model.Ref, commandType, key string) string {
	b := append(make([]byte, 0, 256), commandPrefix...)
	b = append(b, commandType...)
	b = append(b, " key "...)
	b = appendQuoted(b, key)
	return string(appendEntity(append(b, " of "...), ref))
}

// callInFlight returns the text that identifies a query, or a command without an idempotency key, while it is being
// handled (see config.InFlightJournal). The text includes the payload's fingerprint in place of a key.
func callInFlight(prefix string, ref model.Ref, name string, fingerprint []byte) string {
	b := append(append(make([]byte, 0, 256), prefix...), name...)
	b = hex.AppendEncode(append(b, ' '), fingerprint)
	return string(appendEntity(append(b, " of "...), ref))
}

// eventInFlight returns the text that identifies an event in the in-flight journal, which records the messages being
// handled so that the cause of a crash can be found.
func eventInFlight(ref model.Ref, event *recordv1.Row) string {
	b := appendEntity(append(make([]byte, 0, 256), "event "...), model.RefOf(event.GetSource()))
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

func appendEntity(b []byte, ref model.Ref) []byte {
	b = append(appendQuoted(b, ref.Tenant), '/')
	b = append(append(b, ref.Kind...), '/')
	return appendQuoted(b, ref.ID)
}
