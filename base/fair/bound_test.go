package fair

import (
	"math/rand/v2"
	"testing"
	"time"
)

// server handles one item at a time, in the order of arrival.
type server struct {
	Bound
	cost, timeout           time.Duration
	now, free               time.Time
	queue                   []time.Time
	answered, late, refused int
	lastWait, lastHint      time.Duration
}

// offer lets n items arrive at the given interval.
func (s *server) offer(n int, interval time.Duration) {
	for range n {
		if s.Admits(s.now, Work{Deadline: s.now.Add(s.timeout)}, len(s.queue)) {
			s.queue = append(s.queue, s.now)
		} else {
			s.refused, s.lastHint = s.refused+1, s.Refuse(s.now, Work{})
		}
		s.pass(interval)
	}
}

func (s *server) pass(d time.Duration) {
	for s.now = s.now.Add(d); len(s.queue) > 0 && !s.free.After(s.now); s.queue = s.queue[1:] {
		queued := s.queue[0]
		if queued.After(s.free) {
			s.free = queued
		}
		if s.Late(s.free, queued, queued.Add(s.timeout)) {
			s.refused, s.lastHint = s.refused+1, s.Refuse(s.free, Work{})
			continue
		}
		s.lastWait, s.free = s.free.Sub(queued), s.free.Add(s.cost)
		s.Served(1, s.cost, s.cost)
		if s.lastWait+s.cost > s.timeout {
			s.late++
		} else {
			s.answered++
		}
	}
}

func drawServer(seed uint64) (*server, *rand.Rand) {
	random := rand.New(rand.NewPCG(seed, 0))
	return &server{
		now: time.Unix(1, 0), cost: time.Duration(5+random.IntN(95)) * time.Millisecond, timeout: time.Duration(2+random.IntN(29)) * time.Second,
	}, random
}

func TestBurstThatFitsItsDeadlinesCompletes(t *testing.T) {
	for seed := range uint64(100) {
		s, random := drawServer(seed)
		interval := time.Duration(random.Float64() * 0.8 * float64(s.cost))
		n := int((s.timeout - 3*s.cost - transit) / (s.cost - interval))
		s.offer(n, interval)
		s.pass(time.Hour)
		if s.answered != n {
			t.Errorf("seed %d: %d of %d answered", seed, s.answered, n)
		}
	}
}

func TestOverloadKeepsThroughputAndEnds(t *testing.T) {
	for seed := range uint64(30) {
		s, _ := drawServer(seed)
		capacity := int(2 * time.Minute / s.cost)
		s.offer(3*capacity, s.cost/3)
		if _, overloaded := s.Overload(s.now); !overloaded || s.late > 0 || s.answered < capacity*99/100 {
			t.Errorf("seed %d: overloaded %t, %d late, %d answered of %d possible", seed, overloaded, s.late, s.answered, capacity)
		}
		if s.lastWait > TargetDelay+2*s.cost || s.lastHint < MaxRetry/2 || s.lastHint > MaxRetry {
			t.Errorf("seed %d: work waits %v, and is told to retry after %v", seed, s.lastWait, s.lastHint)
		}
		s.offer(int(Calm/s.cost), 2*s.cost)
		if _, overloaded := s.Overload(s.now); overloaded || s.Refuse(s.now, Work{}) > 2*MinRetry {
			t.Errorf("seed %d: the overload has not ended at half of the capacity", seed)
		}
	}
}

// Items that are all late are never served, so the queue cannot measure its pace.
func TestOverloadWithoutAPaceKeepsTheQueueShort(t *testing.T) {
	for seed := range uint64(30) {
		s, _ := drawServer(seed)
		s.free = s.now.Add(s.timeout) // a stall, during which nothing is measured
		for range overloadMisses {
			s.Refuse(s.now, Work{})
		}
		s.offer(int(time.Second/(s.cost/5)), s.cost/5)
		if len(s.queue) > paceItems {
			t.Errorf("seed %d: %d items wait in an overloaded queue of unknown pace", seed, len(s.queue))
		}
		if !s.Admits(s.now, Work{Deadline: s.now.Add(s.timeout), Seniority: Begun}, len(s.queue)) {
			t.Errorf("seed %d: a call that may have been executed is refused", seed)
		}
	}
}

func TestFewImpatientCallersAreNoOverload(t *testing.T) {
	var b Bound
	now := time.Unix(1, 0)
	for range 1000 {
		b.Missed(now, Work{})
		b.Served(50, time.Second, time.Millisecond)
	}
	if _, overloaded := b.Overload(now); overloaded {
		t.Error("one miss in fifty counts as overload")
	}
}

// overloadedBy returns a queue that serves ten items per second, and that one owner has overloaded for a minute.
func overloadedBy(heavy Work, now time.Time) *Bound {
	b := &Bound{}
	b.Served(20, 2*time.Second, 100*time.Millisecond)
	for before := time.Minute; before >= 0; before -= 10 * time.Millisecond {
		b.Refuse(now.Add(-before), heavy)
	}
	return b
}

func TestOverloadConcernsOnlyItsOwner(t *testing.T) {
	now := time.Unix(100, 0)
	heavy := Work{Owner: Owner{Tenant: "heavy"}, Deadline: now.Add(3 * time.Second)}
	light := Work{Owner: Owner{Tenant: "light"}, Deadline: heavy.Deadline}
	b := overloadedBy(heavy, now)
	if b.Admits(now, heavy, 10) || !b.Admits(now, light, 10) {
		t.Error("a wait of a second must refuse the heavy owner, and only that")
	}
	if long, short := b.Refuse(now, heavy), b.Refuse(now, light); long < MaxRetry/2 || short > 2*MinRetry {
		t.Errorf("the heavy owner retries after %v, and the light one after %v", long, short)
	}
}

func TestOlderCallsAreAdmittedToALongerQueue(t *testing.T) {
	now := time.Unix(100, 0)
	b, shorter := overloadedBy(Work{}, now), 0
	for _, s := range []Seniority{0, Seniority(10 * time.Second), Seniority(MaxRetry), Begun} {
		ahead := 1
		for b.Admits(now, Work{Deadline: now.Add(3 * time.Second), Seniority: s}, ahead) {
			ahead++
		}
		if ahead <= shorter {
			t.Errorf("the seniority %v is refused behind %d items, and a lower one behind %d", time.Duration(s), ahead, shorter)
		}
		shorter = ahead
	}
}
