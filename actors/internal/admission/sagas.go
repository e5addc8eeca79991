package admission

import (
	"context"
	"maps"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/internal/base/delay"
	"writ/internal/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// SagasLimit is the name under which errors report that a new saga would wait too long.
	SagasLimit = "sagas.Delay"

	// maxSteps is the number of steps that are measured separately. Later ones count as the last of them.
	maxSteps = 16
	// maxWorking limits the sagas that a node counts, and workingFor the time for which it counts one that does not
	// change.
	maxWorking = 1 << 17
	workingFor = 10 * time.Minute
	// A step's measurements fade within about fadeTime, or fadeCount answers.
	fadeTime  = 500 * time.Millisecond
	fadeCount = 256
	// maxForecast limits how many times longer than the latest answers a client's saga is expected to wait. A
	// refusal thus needs queues that are long already.
	maxForecast = 4
	// A flow is forgotten after it has had no saga for idleFor. So is a time limit that no new saga has had.
	idleFor   = time.Minute
	tidyEvery = 10 * time.Second
)

// Flow names the sagas that are admitted together.
type Flow struct{ Tenant, Kind, Command string }

// SagaName identifies a saga within its flow.
type SagaName struct{ Entity, ID string }

// Sagas decides whether a node begins new sagas (decision 0093). The queues in which the requests of sagas wait are
// spread over the cluster, but each answer says how long its request has waited. Together with the number of sagas
// that had open requests at that time, that gives the wait that each such saga adds, and so the wait of a new one.
//
// The zero value is ready for use. It is safe for concurrent use.
type Sagas struct {
	mu      sync.Mutex
	flows   map[Flow]*flow
	working int
	tidied  time.Time
}

// flow holds the measurements of one Flow.
type flow struct {
	bound   delay.Bound
	working map[SagaName]workingSaga
	steps   [maxSteps]stepWaits
	used    time.Time
	// limit is the most generous time limit of the recent sagas, or 0 if one had none. limitAt is the start of the
	// latest saga with that limit.
	limit   time.Duration
	limitAt time.Time
}

// workingSaga is a saga that waits for answers.
type workingSaga struct {
	term   context.Context //nolint:containedctx // it only tells whether the node still leads the saga's shard
	sent   time.Time
	ahead  int           // the working sagas when its latest requests were sent, including itself
	queued time.Duration // how long its requests have waited so far
}

// stepWaits holds fading sums over the answers to one step's requests.
type stepWaits struct {
	answers, ahead, waited float64
	shortest               time.Duration // what a request takes without any queue
	latest                 time.Time
	took                   time.Duration // from the latest answer's request to that answer
	destination            string
}

// SagaProgress describes a saga that is being stored.
type SagaProgress struct {
	Flow
	SagaName
	// Term ends when this node stops leading the saga's shard.
	Term context.Context //nolint:containedctx // as in workingSaga
	// Began is set for a new saga, and Limit is then the time that it has, or 0.
	Began bool
	Limit time.Duration
	// Sends is set if the commit sends requests, and Waits if any request is unanswered.
	Sends, Waits bool
	// Ended is set if the saga is over, and Expired if that is due to its deadline.
	Ended, Expired bool
}

// Stored records a change of a saga. It returns how long the saga's requests have waited in queues, as far as that
// is known.
func (s *Sagas) Stored(now time.Time, p SagaProgress) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.flows[p.Flow]
	if f == nil {
		if s.flows == nil {
			s.flows = map[Flow]*flow{}
		}
		f = &flow{working: map[SagaName]workingSaga{}}
		s.flows[p.Flow] = f
	}
	f.used = now
	if p.Began && (now.Sub(f.limitAt) >= idleFor || p.Limit == 0 || (f.limit != 0 && p.Limit >= f.limit)) {
		f.limit, f.limitAt = p.Limit, now
	}
	w, known := f.working[p.SagaName]
	switch {
	case known && !p.Waits:
		delete(f.working, p.SagaName)
		s.working--
	case p.Sends && (known || s.working < maxWorking):
		w.term, w.sent, w.ahead = p.Term, now, len(f.working)
		if !known {
			w.ahead++
			s.working++
		}
		f.working[p.SagaName] = w
	}
	if p.Ended {
		f.ended(now, p.Expired)
	}
	return w.queued
}

// ended counts a saga as served, or as missed if queues have had a part in its expiry.
func (f *flow) ended(now time.Time, expired bool) {
	switch e := f.estimate(now); {
	case !expired:
		f.bound.Served(1, e.pace, 0)
	case f.limit > 0 && e.measured >= f.limit/10:
		f.bound.Missed(now, delay.Work{})
	}
}

// Answered records that a request in the step with the given index has waited in queues on its way to a kind or sink.
func (s *Sagas) Answered(now time.Time, of Flow, name SagaName, step int, destination string, queued time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.flows[of]
	if f == nil {
		return
	}
	w, known := f.working[name]
	if !known {
		return
	}
	sums := &f.steps[min(step, maxSteps-1)]
	if sums.latest.IsZero() || queued < sums.shortest {
		sums.shortest = queued
	}
	keep := min(1-1.0/fadeCount, float64(fadeTime)/(float64(fadeTime)+float64(now.Sub(sums.latest))))
	sums.answers = keep*sums.answers + 1
	sums.ahead = keep*sums.ahead + float64(w.ahead)
	sums.waited = keep*sums.waited + float64(queued-sums.shortest)
	sums.latest, sums.took, sums.destination = now, now.Sub(w.sent), destination
	w.queued += queued
	f.working[name] = w
}

// estimate is what the recent answers say about a flow's queues. The durations are sums over a saga's steps.
type estimate struct {
	steps int
	// measured is how long the requests have waited, and pace is what each working saga has added to that.
	measured, pace time.Duration
	// slowest is the destination with the longest wait.
	slowest string
}

// estimate leaves out the steps without recent answers. Their destination may be down, which is no overload.
func (f *flow) estimate(now time.Time) (e estimate) {
	var longest time.Duration
	for i := range f.steps {
		sums := &f.steps[i]
		if sums.answers == 0 || now.Sub(sums.latest) >= delay.Calm+min(sums.took, delay.MaxRetry) {
			continue
		}
		waited := time.Duration(sums.waited / sums.answers)
		if waited >= longest {
			longest, e.slowest = waited, sums.destination
		}
		e.steps++
		e.measured += waited
		e.pace += time.Duration(sums.waited / sums.ahead)
	}
	return e
}

// Admit returns an error if a new saga would wait too long in queues. The call is the one that would begin it.
func (s *Sagas) Admit(now time.Time, of Flow, c *Call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.flows[of]
	if f == nil || f.limit == 0 || len(f.working) == 0 {
		return nil
	}
	e := f.estimate(now)
	wait := time.Duration(len(f.working)) * e.pace
	if !c.sheddable() {
		// Nothing is lost by delaying work that is stored, so keep the queues short. They must last until its retry.
		if wait <= max(f.limit/8, min(f.limit/3, 2*time.Second)) {
			return nil
		}
		return errSagas(entity.NotExecuted, e.slowest).Retry(time.Second)
	}
	work := delay.Work{Deadline: c.Deadline, Seniority: min(c.Seniority, delay.Seniority(delay.MaxWait))} // it has not begun
	if f.bound.AdmitsWait(now, work, min(wait, maxForecast*e.measured), e.steps, f.limit) {
		return nil
	}
	return errSagas(entity.Overloaded, e.slowest).Retry(f.bound.Refuse(now, work))
}

func errSagas(reason entity.Reason, destination string) *entity.Error {
	return entity.Errorf(reason, "a new saga would wait too long, because the open ones queue for %q: retry later with the same key", destination).
		With("limit", SagasLimit)
}

// Tidy forgets the sagas that this node no longer runs, and the flows that are idle.
func (s *Sagas) Tidy(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.tidied) < tidyEvery {
		return
	}
	s.tidied, s.working = now, 0
	maps.DeleteFunc(s.flows, func(_ Flow, f *flow) bool {
		maps.DeleteFunc(f.working, func(_ SagaName, w workingSaga) bool { return w.term.Err() != nil || now.Sub(w.sent) >= workingFor })
		s.working += len(f.working)
		return len(f.working) == 0 && now.Sub(f.used) >= idleFor
	})
}

// Problems lists the kinds for which a node keeps refusing sagas.
func (s *Sagas) Problems(node string) (list []*writv1.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for name, f := range s.flows {
		if o, _ := f.bound.Overload(now); o.For >= delay.Calm {
			e := f.estimate(now)
			list = append(list, problem.New(problem.SagasRefused, &writv1.Subject{Node: node, Kind: name.Kind},
				"the requests of saga %s of kind %q wait for %v in all, longest for %q. In the last %v, %d attempts to begin one were refused, so that the %d in progress can finish",
				name.Command, name.Kind, e.measured.Round(10*time.Millisecond), e.slowest, o.For.Round(time.Second), o.Refused, len(f.working)))
		}
	}
	return list
}
