package actors

import (
	"encoding/hex"
	"strconv"
	"strings"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// InFlightJournal records which messages are being handled, in a way that
// survives a crash, so that a message that crashes the process can be
// identified. Its methods may be called from any goroutine.
type InFlightJournal interface {
	// Take records that a handler has started. The returned function records
	// that it has finished.
	Take(what string) (leave func())
	// Crashes returns how often a process crashed while handling this message,
	// since it was last handled successfully. It includes the crashes on other
	// nodes that this node knows of.
	Crashes(what string) int
	// Count returns true once for each such crash on this node. The caller then
	// records the attempt in the Raft log.
	Count(what string) bool
}

// commandPrefix starts the journal entry of a command.
const commandPrefix = "command "

// queryPrefix starts the journal entry of a query.
const queryPrefix = "query "

// ClientsCall reports whether a journal entry is a client's command or query,
// which is refused after too many crashes. For an event or a timer's command,
// the lane or the timer is parked instead.
func ClientsCall(what string) bool {
	return strings.HasPrefix(what, queryPrefix) || strings.HasPrefix(what, commandPrefix) && !strings.HasPrefix(what, commandPrefix+timerCommands)
}

// DefaultMaxCrashes is Config.MaxCrashes unless it is set.
const DefaultMaxCrashes = 3

// noJournal remembers nothing.
type noJournal struct{}

func (noJournal) Take(string) func() { return func() {} }
func (noJournal) Crashes(string) int { return 0 }
func (noJournal) Count(string) bool  { return false }

// crashed starts the reason given for a message that has crashed the process.
const crashed = "the process of node "

// crashReason says why something is not run now.
func (a *activation) crashReason() string {
	return crashed + a.rt.cfg.Node + " ended while the handler ran"
}

// commandEntry returns the journal entry of a command, identified by its key.
func commandEntry(ref entity.Ref, commandType, key string) string {
	b := append(make([]byte, 0, 256), commandPrefix...)
	b = append(b, commandType...)
	b = append(b, " key "...)
	b = appendQuoted(b, key)
	return string(appendEntity(append(b, " of "...), ref))
}

// callEntry returns the journal entry of a query or of a command without a key,
// identified by its content.
func callEntry(hand string, ref entity.Ref, name string, fingerprint []byte) string {
	b := append(append(make([]byte, 0, 256), hand...), name...)
	b = hex.AppendEncode(append(b, ' '), fingerprint)
	return string(appendEntity(append(b, " of "...), ref))
}

// eventEntry returns the journal entry of an event.
func eventEntry(ref entity.Ref, row *recordv1.Row) string {
	b := appendEntity(append(make([]byte, 0, 256), "event "...), protoref.Entity(row.GetSource()))
	b = strconv.AppendUint(append(b, '#'), row.GetEpoch(), 10)
	b = strconv.AppendUint(append(b, '.'), row.GetSequence(), 10)
	return string(appendEntity(append(b, " in "...), ref))
}

// appendQuoted is strconv.AppendQuote, quicker for text that needs no escapes.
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
