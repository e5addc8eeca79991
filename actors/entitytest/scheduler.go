package entitytest

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sort"
	"sync"
	"testing/synctest"
	"time"
)

// scheduler makes runs repeatable by deciding the order of all commits, calls and deliveries. It acts only
// while all other goroutines are blocked, and does one thing at a time. Its choices depend on the seed and on
// the names of the waiting calls and deliveries, never on which goroutine came first.
type scheduler struct {
	random *rand.Rand // nil unless the run is shuffled; used only by the scheduler's goroutine
	wake   chan struct{}
	tasks  chan func()

	// Each trip is in one of the next three collections, so that a step does not look at all trips.
	mu      sync.Mutex
	fresh   []*trip        // those that the scheduler has not seen since they began or were released
	queue   []*trip        // in the order of their arrival
	waiting map[*trip]bool // those whose destination is held
	held    map[string]int // for each kind, how many holds (see World.Hold) have not been released yet
}

// trip is a call or a delivery on its way to the node.
type trip struct {
	name    string
	kind    string // the kind of a delivery's destination
	lost    func() error
	due     time.Time // the time of arrival, or zero until it is chosen
	arrived chan uint64
}

func newScheduler(seed uint64) *scheduler {
	s := &scheduler{wake: make(chan struct{}, 1), tasks: make(chan func()), waiting: map[*trip]bool{}, held: map[string]int{}}
	if seed >= firstShuffled {
		s.random = rand.New(rand.NewPCG(seed, 0))
	}
	return s
}

// run is the scheduler's loop, which lasts until ctx ends. In each step it does the first of these that is
// possible: commit the pending proposals, let a call or delivery arrive, or run a task. The function commit
// reports whether it has committed anything.
func (s *scheduler) run(ctx context.Context, commit func() bool) {
	var task func()
	for ctx.Err() == nil {
		synctest.Wait()
		if commit() {
			continue
		}
		arrived, next := s.arrive()
		switch {
		case arrived:
		case task != nil:
			task()
			task = nil
		default:
			select {
			case task = <-s.tasks:
			case <-next:
			case <-s.wake:
			case <-ctx.Done():
			}
		}
	}
}

func (s *scheduler) poke() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// between runs a task on the scheduler's goroutine, once no other work is ready at the current virtual time.
func (s *scheduler) between(task func()) {
	done := make(chan struct{})
	s.tasks <- func() {
		defer close(done)
		task()
	}
	<-done
}

// travel simulates the network delay of a call or a delivery: it blocks until the scheduler lets it reach the
// node. In a shuffled run (see [Shuffle]) it returns a random number, which a delivery uses to choose how
// many of its events arrive. Otherwise it returns 0.
func (s *scheduler) travel(ctx context.Context, name, kind string) (draw uint64, err error) {
	t := &trip{name: name, kind: kind, lost: ctx.Err, arrived: make(chan uint64, 1)}
	s.mu.Lock()
	s.fresh = append(s.fresh, t)
	s.mu.Unlock()
	s.poke()
	select {
	case draw = <-t.arrived:
	case <-ctx.Done():
		s.mu.Lock()
		delete(s.waiting, t)
		s.mu.Unlock()
	}
	return draw, ctx.Err()
}

// arrive lets the earliest call or delivery that is due proceed to the node. If none is due yet, it returns a
// channel that fires when the next one becomes due.
func (s *scheduler) arrive() (arrived bool, next <-chan time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortFunc(s.fresh, func(a, b *trip) int { return cmp.Compare(a.name, b.name) })
	for _, t := range s.fresh {
		if s.setAside(t) {
			continue
		}
		if t.due.IsZero() {
			t.due = time.Now().Add(s.delay())
		}
		at := sort.Search(len(s.queue), func(i int) bool {
			return cmp.Or(s.queue[i].due.Compare(t.due), cmp.Compare(s.queue[i].name, t.name)) > 0
		})
		s.queue = slices.Insert(s.queue, at, t)
	}
	s.fresh = nil
	for len(s.queue) > 0 && s.setAside(s.queue[0]) {
		s.queue = s.queue[1:]
	}
	if len(s.queue) == 0 {
		return false, nil
	}
	t := s.queue[0]
	if wait := time.Until(t.due); wait > 0 {
		return false, time.After(wait)
	}
	s.queue = s.queue[1:]
	if s.random != nil {
		t.arrived <- s.random.Uint64()
	}
	close(t.arrived)
	return true, nil
}

// setAside reports whether a trip cannot arrive now. It keeps one whose destination is held.
func (s *scheduler) setAside(t *trip) bool {
	if t.lost() != nil {
		return true
	}
	if s.held[t.kind] > 0 {
		s.waiting[t] = true
	}
	return s.waiting[t]
}

// delay returns how long a call or delivery takes to arrive: zero, or a random time in a shuffled run. Most
// random delays are short, but some are long enough for a chain of events to overtake a single event.
func (s *scheduler) delay() time.Duration {
	if s.random == nil {
		return 0
	}
	limit := 2 * time.Millisecond
	if s.random.IntN(3) == 0 {
		limit = 60 * time.Millisecond
	}
	return time.Duration(s.random.Int64N(int64(limit)))
}

func (s *scheduler) hold(kind string, by int) {
	s.mu.Lock()
	s.held[kind] += by
	s.fresh = slices.AppendSeq(s.fresh, maps.Keys(s.waiting))
	clear(s.waiting)
	s.mu.Unlock()
	s.poke()
}

func (s *scheduler) holds(kind string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[kind] > 0
}
