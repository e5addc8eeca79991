package remote

import (
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/model"
)

const (
	// A pool remembers up to maxFailedOn workers for each of maxRetries messages, until none has failed for retryTime.
	maxRetries  = 16_384
	maxFailedOn = 16
	retryTime   = 10 * time.Minute
)

// retries remembers in which workers messages have failed, so that their retries can go to others. Its zero value is
// ready, and it is safe for concurrent use.
type retries struct {
	used atomic.Bool // lets a lookup return without hashing the message

	mu       sync.Mutex
	seed     maphash.Seed
	failedOn map[uint64][]uint64 // ids of connections, the latest last; a list is never modified
	latest   time.Time
}

// key identifies a message. The caller holds mu.
func (r *retries) key(ref model.Ref, s *step) uint64 {
	var h maphash.Hash
	h.SetSeed(r.seed)
	maphash.WriteComparable(&h, [...]string{ref.Tenant, ref.Kind, ref.ID, s.name, s.source.ID, s.caller.Timer})
	_, _ = h.Write(s.data) // it never fails
	return h.Sum64()
}

// find returns the connections on which a message has failed.
func (r *retries) find(ref model.Ref, s *step) []uint64 {
	if !r.used.Load() {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.failedOn) == 0 || time.Since(r.latest) > retryTime {
		r.failedOn = nil
		r.used.Store(false)
	}
	return r.failedOn[r.key(ref, s)]
}

// add notes that a message has failed on a connection, after the earlier ones.
func (r *retries) add(ref model.Ref, s *step, earlier []uint64, c *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failedOn == nil || len(r.failedOn) >= maxRetries {
		r.failedOn = map[uint64][]uint64{}
		r.seed = maphash.MakeSeed()
	}
	key := r.key(ref, s)
	others := slices.DeleteFunc(slices.Clone(earlier), func(id uint64) bool { return id == c.id })
	r.failedOn[key] = append(others[max(0, len(others)+1-maxFailedOn):], c.id)
	r.latest = time.Now()
	r.used.Store(true)
}

// clear forgets the failures of a task's first message. The task may be nil.
func (r *retries) clear(t *task) {
	if t == nil || len(t.failedOn) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.failedOn != nil { // the failure may be from another node, and then there is no seed
		delete(r.failedOn, r.key(t.ref, &t.steps[0]))
	}
}
