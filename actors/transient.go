package actors

import (
	"sync"

	"writ/actors/entity"
)

// transientErrors say what lanes of a shard wait for, for operators: a transient error costs
// no attempt, and no record in the log tells of it. Only lanes that a relay in memory
// tries in vain are in it.
type transientErrors struct {
	mu sync.Mutex
	by map[laneName]transientError
}

type laneName struct{ source, destination entity.Ref }

// transientError has the relay that said so: one that ends late takes back only its own.
type transientError struct {
	relay *relay
	text  string
}

func (t *transientErrors) note(r *relay, l *lane, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[laneName]transientError{}
	}
	t.by[laneName{r.ref, l.to}] = transientError{r, text}
}

func (t *transientErrors) forget(r *relay, l *lane) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at := (laneName{r.ref, l.to}); t.by[at].relay == r {
		delete(t.by, at)
	}
}

// LaneTrouble is what the rows of a lane wait for on their way, if this node leads the
// shard of the source and has tried to send them; "" if nothing is known.
func (r *Runtime) LaneTrouble(number uint32, source, destination entity.Ref) string {
	s := r.shard(number)
	if s == nil {
		return ""
	}
	s.transientErrors.mu.Lock()
	defer s.transientErrors.mu.Unlock()
	return s.transientErrors.by[laneName{source, destination}].text
}
