package check

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Told is what one call has learned of a key whose command defers its reply.
type Told int

// These are the possible results of a call. A call that learns nothing is not recorded.
const (
	// NeverSeen means that a lookup did not find the key.
	NeverSeen Told = iota + 1
	// Undecided means that a lookup found the key without an outcome.
	Undecided
	// Begun means that the command was committed and its reply was pending.
	Begun
	// Ended means that the call got an outcome that a handler produced.
	Ended
	// TimedOut means that the call got the outcome that the reply's deadline produced.
	TimedOut
)

// Glimpse records one call for a key whose command defers its reply.
type Glimpse struct {
	Key          string
	Call, Return time.Duration
	Told         Told
	// Earliest is the earliest possible deadline: the time of the key's first call, plus the time for which
	// the reply is deferred.
	Earliest time.Duration
	// Answer is set for Ended and TimedOut.
	Answer Answer
}

func (g Glimpse) final() bool { return g.Told == Ended || g.Told == TimedOut }

// Steps counts how often an entity has begun a deferred command, and how often a handler has completed it.
type Steps struct{ Began, Completed int }

// Deferred is the history of commands that defer their replies. Its zero value is empty, and it is
// safe for concurrent use.
type Deferred struct {
	mu    sync.Mutex
	byKey map[string][]Glimpse
}

// Add records a call.
func (d *Deferred) Add(g Glimpse) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKey == nil {
		d.byKey = map[string][]Glimpse{}
	}
	d.byKey[g.Key] = append(d.byKey[g.Key], g)
}

// Check compares the calls of each key with each other, and with the steps that the entities have stored.
// Call it after every key has an outcome and before any key has expired. It checks that a key only advances
// from never seen to pending to a single outcome, that its command began once, that a handler completed it
// once unless it timed out, and that it did not time out early.
func (d *Deferred) Check(stored map[string]Steps) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var f findings
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		if d.byKey[key] == nil {
			f.add("key %q has taken effect, but was never answered", key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(d.byKey)) {
		calls := d.byKey[key]
		at := slices.IndexFunc(calls, Glimpse.final)
		if at < 0 {
			f.add("key %q has no outcome", key)
			continue
		}
		outcome, want := calls[at], Steps{Began: 1}
		if outcome.Told == Ended {
			want.Completed = 1
		}
		if stored[key] != want {
			f.add("key %q was answered %+v, and has taken the steps %+v", key, outcome.Answer, stored[key])
		}
		checkGlimpses(&f, calls, outcome)
	}
	return f.err()
}

func checkGlimpses(f *findings, calls []Glimpse, outcome Glimpse) {
	fresh := 0
	for _, g := range calls {
		if g.final() && !g.Answer.Replayed {
			fresh++
		}
		if g.final() && (g.Told != outcome.Told || !g.Answer.Same(outcome.Answer)) {
			f.add("key %q has two outcomes: %+v and %+v", g.Key, outcome.Answer, g.Answer)
		}
		for _, before := range calls {
			switch {
			case before.Return >= g.Call:
			case g.Told == NeverSeen && before.Told >= Begun:
				f.add("key %q had begun at %v, and was never seen at %v", g.Key, before.Return, g.Call)
			case g.Told == Undecided && before.final():
				f.add("key %q had an outcome at %v, and none at %v", g.Key, before.Return, g.Call)
			}
		}
		if g.Told == TimedOut && g.Return < g.Earliest {
			f.add("key %q had timed out at %v, and its deadline was not before %v", g.Key, g.Return, g.Earliest)
		}
	}
	if fresh > 1 {
		f.add("key %q was answered %d times as not replayed", outcome.Key, fresh)
	}
}
