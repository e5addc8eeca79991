package relay

import (
	"sync"

	"writ/actors/entity"
)

// TransientErrors say what lanes of a shard wait for, for operators: a transient error costs
// no attempt, and no record in the log tells of it. Only lanes that a relay in memory
// tries in vain are in it.
type TransientErrors struct {
	mu sync.Mutex
	by map[laneKey]transientError
}

type laneKey struct{ source, destination entity.Ref }

// transientError has the relay that said so: one that ends late takes back only its own.
type transientError struct {
	relay *relay
	text  string
}

func (t *TransientErrors) note(r *relay, l *Lane, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[laneKey]transientError{}
	}
	t.by[laneKey{r.Ref, l.to}] = transientError{r, text}
}

func (t *TransientErrors) forget(r *relay, l *Lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := (laneKey{r.Ref, l.to}); t.by[at].relay == r {
		delete(t.by, at)
	}
}

// Of returns the text of a lane's latest transient error, or "" if it has none.
func (t *TransientErrors) Of(source, destination entity.Ref) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.by[laneKey{source, destination}].text
}
