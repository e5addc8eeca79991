package gate

import (
	"context"
	"errors"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/fair"
	"writ/base/model"
)

// maxRetries is the number of calls in each of the two generations of a [retries].
const maxRetries = 1 << 15

// Call names a call across its attempts. Key is its idempotency key, and empty for a read.
type Call struct {
	model.Ref
	Key string
}

// retries remembers the calls that have ended without an outcome, so that their next attempts keep their place. It
// needs nothing from the clients, whose clocks may be wrong. It is safe for concurrent use.
type retries struct {
	seed maphash.Seed
	used atomic.Bool // set while there may be entries

	mu sync.Mutex
	// The recent calls become the old ones after fair.MaxWait, or when there are too many.
	recent, old map[uint64]attempts
	rotated     time.Time
}

// attempts sums up the earlier attempts of a call.
type attempts struct {
	first time.Time
	begun bool
}

func newRetries() *retries { return &retries{seed: maphash.MakeSeed()} }

// find returns the attempts of the call with a hash. The caller holds mu.
func (r *retries) find(hash uint64, now time.Time) (attempts, bool) {
	if age := now.Sub(r.rotated); age >= fair.MaxWait || len(r.recent) >= maxRetries {
		r.old, r.recent, r.rotated = r.recent, nil, now
		if age >= 2*fair.MaxWait {
			r.old = nil
		}
		r.used.Store(r.old != nil)
	}
	a, found := r.recent[hash]
	if !found {
		a, found = r.old[hash]
	}
	return a, found
}

func (r *retries) seniority(c Call) fair.Seniority {
	if !r.used.Load() {
		return 0
	}
	hash, now := maphash.Comparable(r.seed, c), time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	switch a, found := r.find(hash, now); {
	case !found:
		return 0
	case a.begun:
		return fair.Begun
	default:
		return fair.Seniority(max(1, now.Sub(a.first)))
	}
}

// note records an attempt without an outcome. change says whether the call may have begun, given the earlier attempts.
func (r *retries) note(c Call, change func(begun bool) bool) {
	hash, now := maphash.Comparable(r.seed, c), time.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	a, found := r.find(hash, now)
	if !found {
		a.first = now
	}
	a.begun = change(a.begun)
	if r.recent == nil {
		r.recent = map[uint64]attempts{}
	}
	r.recent[hash] = a
	r.used.Store(true)
}

func (r *retries) refused(c Call) { r.note(c, func(begun bool) bool { return begun }) }

// ended records the result of an attempt that has passed the gate. known says that the call had a seniority.
func (r *retries) ended(c Call, known bool, err error) {
	switch reason := model.ReasonOf(err); {
	case reason == model.Overloaded, reason == model.NotYet, reason == model.NotExecuted:
		r.note(c, func(bool) bool { return false })
	case reason == model.OutcomeUnknown, reason == model.InFlight, errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		r.note(c, func(bool) bool { return c.Key != "" })
	case known:
		hash := maphash.Comparable(r.seed, c)
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.recent, hash)
		delete(r.old, hash)
	}
}
