package relay

import (
	"sync"

	"writ/actors/entity"
	"writ/actors/sink"
	"writ/internal/base/util/truncate"
)

// TransientErrors holds the latest transient error of each lane that a shard's relays are retrying. It lets
// operators see these errors, which are not recorded in the Raft log. It is safe for concurrent use.
type TransientErrors struct {
	mu sync.Mutex
	by map[laneKey]transientError
}

type laneKey struct{ source, destination entity.Ref }

// transientError is the latest error of one lane. It names the relay that reported it, so that a relay that
// stops late cannot remove its successor's error.
type transientError struct {
	relay  *relay
	text   string
	reason entity.Reason
	// postponed is set while a sink's receiver makes the lane wait.
	postponed bool
}

func (t *TransientErrors) note(r *relay, l *Lane, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[laneKey]transientError{}
	}
	at, reason, due := laneKey{r.Ref, l.to}, entity.ReasonOf(err), sink.DueOf(err)
	inProgress := due.In == 0 && (reason == "" || reason == entity.OutcomeUnknown) // the next attempt outlasts its delivery
	t.by[at] = transientError{r, truncate.UTF8(err.Error(), r.cfg.Limits.Text), reason, due.Postponed || (inProgress && t.by[at].postponed)}
}

func (t *TransientErrors) forget(r *relay, l *Lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := (laneKey{r.Ref, l.to}); t.by[at].relay == r {
		delete(t.by, at)
	}
}

// Of returns the text and the reason of a lane's latest transient error. Both are empty if it has none.
func (t *TransientErrors) Of(source, destination entity.Ref) (string, entity.Reason) {
	t.mu.Lock()
	defer t.mu.Unlock()
	latest := t.by[laneKey{source, destination}]
	return latest.text, latest.reason
}

// IsPostponed reports whether a lane to a sink waits because the receiver has answered NotYet.
func (t *TransientErrors) IsPostponed(source, destination entity.Ref) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.by[laneKey{source, destination}].postponed
}
