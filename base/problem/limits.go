package problem

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	writv1 "writ/proto/writ/v1"
)

// refusalListed is how long a limit stays among the problems after it has refused something.
const refusalListed = 10 * time.Minute

// LimitError says that one of the cluster's fixed limits has refused a change.
type LimitError struct{ text string }

// OverLimit returns a [LimitError].
func OverLimit(format string, args ...any) error { return &LimitError{fmt.Sprintf(format, args...)} }

func (e *LimitError) Error() string { return e.text }

// Refusals remembers which limits have recently refused something. Its zero value is ready for concurrent use.
type Refusals struct {
	mu     sync.Mutex
	latest map[string]refusal
}

type refusal struct {
	text string
	at   time.Time
}

// Note records the result of a change to the things that a noun names. A [LimitError] is listed, and a success
// ends that.
func (r *Refusals) Note(noun string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if limit, ok := errors.AsType[*LimitError](err); ok {
		if r.latest == nil {
			r.latest = map[string]refusal{}
		}
		r.latest[noun] = refusal{limit.text, time.Now()}
	} else if err == nil {
		delete(r.latest, noun)
	}
}

// Problems returns one problem that names the limits, or none.
func (r *Refusals) Problems() []*writv1.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	var texts []string
	for _, noun := range slices.Sorted(maps.Keys(r.latest)) {
		if time.Since(r.latest[noun].at) < refusalListed {
			texts = append(texts, r.latest[noun].text)
		}
	}
	if len(texts) == 0 {
		return nil
	}
	return []*writv1.Problem{New(LimitReached, nil, "a change was refused: %s", strings.Join(texts, "; "))}
}
