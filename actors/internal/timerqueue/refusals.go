package timerqueue

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"writ/actors/internal/config"
	"writ/base/model"
	"writ/base/textutil"
)

const (
	// maxRefusals limits for how many timers a shard remembers why they could not be fired.
	maxRefusals = 1024
	// warnAfter is how long the attempts to fire a timer must keep being refused before a warning is logged.
	// Brief refusals are normal under load and during a change of leader.
	warnAfter = 10 * time.Second
	// staleAfter is how long a refusal is remembered if the timer is not tried again, for example
	// because it was cancelled.
	staleAfter = time.Minute
)

// Refusals remembers why the due timers of a shard could not be fired. These reasons cannot be stored
// in the timers, because the commit that would store them may be refused too. The zero value is
// empty. It is safe for concurrent use.
type Refusals struct {
	mu      sync.Mutex
	byTimer map[timerID]refusal
}

type refusal struct {
	reason      string
	first, last time.Time
	logged      bool
}

// Of returns the reason why the latest attempt to fire a timer was refused, or "".
func (r *Refusals) Of(ref model.Ref, name string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.byTimer[timerID{ref, name}].reason
}

// isRecent reports whether it is too early to try a refused timer again.
func (r *Refusals) isRecent(id timerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return time.Since(r.byTimer[id].last) < retryTimer
}

// note records that an attempt to fire a timer was refused, and reports whether to log a warning. It returns
// true only once per timer, when the refusals have lasted for warnAfter.
func (r *Refusals) note(id timerID, reason string, now time.Time) (warn bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known, ok := r.byTimer[id]
	if !ok {
		if len(r.byTimer) >= maxRefusals {
			return false
		}
		known.first = now
	}
	if r.byTimer == nil {
		r.byTimer = map[timerID]refusal{}
	}
	warn = !known.logged && now.Sub(known.first) >= warnAfter
	r.byTimer[id] = refusal{reason: reason, first: known.first, last: now, logged: known.logged || warn}
	return warn
}

func (r *Refusals) forget(id timerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.byTimer, id)
}

func (r *Refusals) forgetStale(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.byTimer, func(_ timerID, known refusal) bool { return now.Sub(known.last) > staleAfter })
}

// refused counts a refused attempt to fire a timer, and makes the reason visible to operators.
func (t *Queue) refused(id timerID, err error) {
	t.cfg.Metrics.Add(config.TimersRefused, "", 1)
	reason := textutil.Truncate(err.Error(), t.cfg.Limits.Text)
	if t.Refusals.note(id, reason, time.Now()) {
		t.cfg.Logger.Warn("a due timer cannot be fired", t.attr(),
			slog.String("entity", id.ref.String()), slog.String("timer", id.name), slog.String("reason", reason))
	}
}
