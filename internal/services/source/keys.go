package source

import (
	"bytes"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	sourcev1 "writ/proto/writ/source/v1"
)

// A source sends the commands from Kafka topics and PostgreSQL tables as events, and events have no
// idempotency keys. The source's intake entity therefore stores the commands' keys itself, in the tables
// below. It checks for duplicates in the same commit that emits the commands.
const (
	seenKeys entity.Table[*sourcev1.SeenKey] = "keys"
	// keysByAge orders the stored idempotency keys by age, so that the oldest can be removed. Its entries are
	// named by two values joined together: the intake's KeyClock when the idempotency key was stored, and the
	// idempotency key itself.
	keysByAge entity.Table[*emptypb.Empty] = "keys-by-age"

	// maxClockStep is the most that KeyClock, the clock by which stored keys expire, advances between two
	// messages. The limit keeps keys from expiring early after a jump of the wall clock, or after an outage,
	// when duplicates are likely.
	maxClockStep = time.Hour
)

type keyUse int

const (
	keyNew keyUse = iota
	keyDuplicate
	keyConflict // the key was already used by a command with different fields
)

func (in *intake) seenKey(key []byte) *sourcev1.SeenKey {
	if len(key) == 0 {
		return nil
	}
	seen, _ := seenKeys.Get(in.c, string(key))
	return seen
}

func (in *intake) rememberKey(key []byte, seen *sourcev1.SeenKey) {
	if len(key) == 0 {
		return
	}
	if in.seenKey(key) == nil {
		keysByAge.Put(in.c, ordered(in.GetKeyClock())+string(key), &emptypb.Empty{})
	}
	seenKeys.Put(in.c, string(key), seen)
}

// useKey reports whether a command's idempotency key is new, a duplicate or a conflict, and stores a new key
// as used. The second argument is nil unless an operator is retrying a failed record (a problem).
func (in *intake) useKey(c *sourcev1.Command, retried *sourcev1.Problem) keyUse {
	switch seen := in.seenKey(c.GetKey()); {
	case seen == nil, retried != nil && in.freeForRetry(c.GetKey(), seen, retried):
		in.rememberKey(c.GetKey(), &sourcev1.SeenKey{Fingerprint: c.GetFingerprint()})
		return keyNew
	case bytes.Equal(seen.GetFingerprint(), c.GetFingerprint()):
		return keyDuplicate
	}
	return keyConflict
}

// freeForRetry reports whether an operator's retry of a failed record (a problem) may use an idempotency key
// that an earlier command has used. The key is free if the entity refused the earlier command. If the earlier
// command's outcome is unknown, the key is free only for a retry of that same command.
func (in *intake) freeForRetry(key []byte, seen *sourcev1.SeenKey, retried *sourcev1.Problem) bool {
	if OutcomeUnknown(retried) && bytes.Equal(key, retried.GetKey()) {
		return true
	}
	return seen.GetProblem() != 0 && !OutcomeUnknown(in.get(seen.GetProblem()))
}

func (in *intake) markKeyRefused(key []byte, problem uint64) {
	if seen := in.seenKey(key); seen != nil {
		seen.Problem = problem
		in.rememberKey(key, seen)
	}
}

// ageKeys advances KeyClock, the clock by which stored idempotency keys expire, and removes expired keys. The
// parameter "adding" is the number of keys that the caller is about to store. ageKeys removes at most
// adding+2 keys, which bounds the work and still lets the table of keys shrink.
func (in *intake) ageKeys(adding int) {
	if in.GetRetention() == nil {
		return
	}
	switch elapsed := in.c.Time().Sub(in.GetKeyClockAt().AsTime()); {
	case elapsed < 0:
		in.KeyClockAt = in.now()
	case elapsed >= time.Second:
		in.KeyClock, in.KeyClockAt = in.GetKeyClock()+uint64(min(elapsed, maxClockStep)/time.Second), in.now()
	}
	// Add a second to the idempotency window. KeyClock advances in whole seconds, so without it a key could
	// be removed up to a second too early.
	window := uint64(in.GetRetention().GetKeys().GetSeconds()) + 1
	if in.GetKeyClock() <= window {
		return
	}
	budget := adding + 2
	for entry := range keysByAge.Range(in.c, "", ordered(in.GetKeyClock()-window)) {
		keysByAge.Delete(in.c, entry)
		seenKeys.Delete(in.c, entry[len(ordered(0)):])
		budget--
		if budget == 0 {
			return
		}
	}
}
