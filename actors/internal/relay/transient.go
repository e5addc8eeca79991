package relay

import (
	"fmt"
	"sync"
	"time"

	"writ/actors/sink"
	"writ/base/model"
	"writ/base/textutil"
	recordv1 "writ/proto/writ/record/v1"
)

// TransientErrors holds the latest transient error of each lane that a shard's relays are retrying. It lets
// operators see these errors, which are not recorded in the Raft log. It is safe for concurrent use.
type TransientErrors struct {
	mu sync.Mutex
	by map[laneKey]transientError
	// direct holds the direct attempts that are running. No relay needs to know of them.
	direct map[laneKey]directAttempt
}

type directAttempt struct {
	attempt *sink.Attempt
	began   time.Time
}

const (
	// minShown is how long a direct attempt runs before operators are shown it.
	minShown = 3 * time.Second
	// reportValid is how long a sink's report of progress counts. The next one normally comes much sooner.
	reportValid = time.Minute
	// nextReportDue is how long it still counts after its call has ended, because the lane's next call is already old.
	nextReportDue = 8 * time.Second
)

type laneKey struct{ source, destination model.Ref }

// transientError is the latest error of one lane. It names the relay that reported it, so that a relay that
// stops late cannot remove its successor's error.
type transientError struct {
	relay  *relay
	text   string
	reason model.Reason
	// postponed is set while a sink's receiver makes the lane wait.
	postponed bool
	// If the error is a report of progress, the call has run or waited since began. The lane is healthy until validUntil.
	began, validUntil time.Time
}

func (t *TransientErrors) note(r *relay, l *Lane, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[laneKey]transientError{}
	}
	at, reason, progress := laneKey{r.Ref, l.to}, model.ReasonOf(err), sink.ProgressOf(err)
	inProgress := progress.DueIn == 0 && (reason == "" || reason == model.OutcomeUnknown) // the next attempt outlasts its delivery
	latest := transientError{relay: r, text: textutil.Truncate(err.Error(), r.cfg.Limits.Text), reason: reason}
	switch {
	case progress.Phase == "" || progress.LacksWorker:
		latest.postponed = progress.Postponed || (inProgress && t.by[at].postponed)
	case l.failedRuns >= maxFailedRuns:
		latest.text = fmt.Sprintf("%d long attempts have failed: %s", l.failedRuns, latest.text)
	default:
		latest.began = time.Now().Add(-progress.Elapsed)
		latest.validUntil = time.Now().Add(reportValid)
	}
	t.by[at] = latest
}

// callEnded replaces the report on a call that has ended. The lane stays healthy until its next call can be reported.
func (t *TransientErrors) callEnded(r *relay, l *Lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.by[laneKey{r.Ref, l.to}] = transientError{relay: r, validUntil: time.Now().Add(nextReportDue)}
}

// RunDirect notes that a direct attempt runs in a lane, until the result is called. That may be done repeatedly.
func (t *TransientErrors) RunDirect(source, destination model.Ref, attempt *sink.Attempt) (ended func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.direct == nil {
		t.direct = map[laneKey]directAttempt{}
	}
	at := laneKey{source, destination}
	t.direct[at] = directAttempt{attempt, time.Now()}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.direct[at].attempt == attempt {
			delete(t.direct, at)
		}
	}
}

// giveUpDirect passes a saga's withdrawal of an event on to its direct attempt, if that is running.
func (t *TransientErrors) giveUpDirect(source, destination model.Ref, event *recordv1.Row) {
	if !sink.IsGivenUp(event) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if d, runs := t.direct[laneKey{source, destination}]; runs && d.attempt.Sends(event) {
		d.attempt.GiveUp()
	}
}

// InProgress reports whether a lane's call runs within its timeout, or waits in a queue that moves.
func (t *TransientErrors) InProgress(source, destination model.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := laneKey{source, destination}
	if d, runs := t.direct[at]; runs {
		return time.Since(d.began)-nextReportDue < d.attempt.Timeout()
	}
	return time.Now().Before(t.by[at].validUntil)
}

func (t *TransientErrors) forget(r *relay, l *Lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := (laneKey{r.Ref, l.to}); t.by[at].relay == r {
		delete(t.by, at)
	}
}

// Of returns the text and the reason of a lane's latest transient error. Both are empty if it has none. For a
// call in progress, the text says how long it has run or waited.
func (t *TransientErrors) Of(source, destination model.Ref) (string, model.Reason) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at := laneKey{source, destination}
	latest := t.by[at]
	if d, runs := t.direct[at]; runs && time.Since(d.began) >= minShown {
		latest = transientError{text: d.attempt.Progress(0).Error(), reason: model.NotYet, began: d.began}
	}
	if !latest.began.IsZero() {
		latest.text += fmt.Sprintf(" (for %v so far)", time.Since(latest.began).Round(time.Second))
	}
	return latest.text, latest.reason
}

// IsPostponed reports whether a lane to a sink waits because the receiver has answered NotYet.
func (t *TransientErrors) IsPostponed(source, destination model.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.by[laneKey{source, destination}].postponed
}
