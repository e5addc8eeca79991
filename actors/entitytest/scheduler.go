package entitytest

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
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

	mu    sync.Mutex
	trips []*trip
	held  map[string]int // for each kind, how many holds (see World.Hold) have not been released yet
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
	s := &scheduler{wake: make(chan struct{}, 1), tasks: make(chan func()), held: map[string]int{}}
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
	s.trips = append(s.trips, t)
	s.mu.Unlock()
	s.poke()
	select {
	case draw = <-t.arrived:
	case <-ctx.Done():
	}
	return draw, ctx.Err()
}

// arrive lets the earliest call or delivery that is due proceed to the node. If none is due yet, it returns a
// channel that fires when the next one becomes due.
func (s *scheduler) arrive() (arrived bool, next <-chan time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trips = slices.DeleteFunc(s.trips, func(t *trip) bool { return t.lost() != nil })
	slices.SortFunc(s.trips, func(a, b *trip) int { return cmp.Compare(a.name, b.name) })
	first := -1
	for i, t := range s.trips {
		if s.held[t.kind] > 0 {
			continue
		}
		if t.due.IsZero() {
			t.due = time.Now().Add(s.delay())
		}
		if first < 0 || t.due.Before(s.trips[first].due) {
			first = i
		}
	}
	if first < 0 {
		return false, nil
	}
	t := s.trips[first]
	if wait := time.Until(t.due); wait > 0 {
		return false, time.After(wait)
	}
	s.trips = slices.Delete(s.trips, first, first+1)
	if s.random != nil {
		t.arrived <- s.random.Uint64()
	}
	close(t.arrived)
	return true, nil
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
	s.mu.Unlock()
	s.poke()
}

func (s *scheduler) holds(kind string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held[kind] > 0
}
