package check

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Told is what one call has learned of a key whose command defers its reply.
type Told int

// What a call can be told. A call that learns nothing is not recorded.
const (
	// NeverSeen: a lookup has not found the key.
	NeverSeen Told = iota + 1
	// Undecided: a lookup has found the key without an outcome.
	Undecided
	// Begun: the command is committed, and its reply was pending.
	Begun
	// Ended: the outcome, of a handler.
	Ended
	// TimedOut: the outcome, of the deadline.
	TimedOut
)

// Glimpse is one call for such a key.
type Glimpse struct {
	Key          string
	Call, Return time.Duration
	Told         Told
	// Earliest is the time of the key's first call, plus the time for which its reply is deferred.
	Earliest time.Duration
	// Answer is set for Ended and TimedOut.
	Answer Answer
}

func (g Glimpse) final() bool { return g.Told == Ended || g.Told == TimedOut }

// Steps counts how often the two halves of a deferred command have taken effect in its entity.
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

// Check compares the calls of each key with each other, and with the steps that the entities have
// stored. Every key must have been sent until it had an outcome, and none may be forgotten yet. A
// key only moves on, from never seen over pending to one outcome; its command began once; a
// handler completed it once, unless it timed out; and it did not time out early.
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
