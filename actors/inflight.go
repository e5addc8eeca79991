package actors

import (
	"encoding/hex"
	"strconv"
	"strings"

	"writ/actors/entity"
	"writ/internal/protoref"
	recordv1 "writ/proto/writ/record/v1"
)

// InFlightJournal remembers what handlers have in hand beyond the end of the process, so
// that what ends it is found. Its methods may be called from any goroutine.
type InFlightJournal interface {
	// Take notes that a handler has begun. The function notes that it has ended.
	Take(what string) (leave func())
	// Crashes is how often a process, of this node or of another that this one has
	// heard of, has ended with this in hand since it was last done.
	Crashes(what string) int
	// Count is true once for every such time on this node: the caller counts it
	// through the log.
	Count(what string) bool
}

// commandPrefix begins the names of commands that are in hand.
const commandPrefix = "command "

// queryPrefix begins the names of queries that are in hand.
const queryPrefix = "query "

// ClientsCall reports whether what is in hand is a client's command or query: it is
// refused after too many crashes. An event's lane is parked then, and so is the
// timer whose command it is.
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

// crashed begins the reason of what has ended the process before.
const crashed = "the process of node "

// crashReason says why something is not run now.
func (a *activation) crashReason() string {
	return crashed + a.rt.cfg.Node + " ended while the handler ran"
}

// commandEntry names a command that is in hand, by its key.
func commandEntry(ref entity.Ref, commandType, key string) string {
	b := append(make([]byte, 0, 256), commandPrefix...)
	b = append(b, commandType...)
	b = append(b, " key "...)
	b = appendQuoted(b, key)
	return string(appendEntity(append(b, " of "...), ref))
}

// callEntry names a query, or a command without a key, by what it asks.
func callEntry(hand string, ref entity.Ref, name string, fingerprint []byte) string {
	b := append(append(make([]byte, 0, 256), hand...), name...)
	b = hex.AppendEncode(append(b, ' '), fingerprint)
	return string(appendEntity(append(b, " of "...), ref))
}

// eventEntry names a row that is in hand.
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
