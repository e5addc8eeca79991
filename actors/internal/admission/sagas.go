package admission

import (
	"context"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"sync"
	"time"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// SagasLimit is the name under which errors report that a new saga would wait too long.
	SagasLimit = "sagas.Delay"

	// maxWorking limits the sagas that a node counts, and workingFor the time for which it counts one that does not
	// change.
	maxWorking = 1 << 17
	workingFor = 10 * time.Minute
	tidyEvery  = 10 * time.Second
)

// Flow names the sagas that one command of a tenant begins.
type Flow struct{ Tenant, Kind, Command string }

// SagaName identifies a saga.
type SagaName struct {
	Flow
	Entity, ID string
}

// Destination is where a request goes. ID is empty for a sink, whose ids share their queue.
type Destination struct{ Kind, ID string }

// Sagas decides whether a node begins new sagas. The queues in which the requests of sagas wait are spread over the
// cluster, but each answer says how long its request has waited. Sagas with the same first destinations form a cohort,
// whose answers predict the wait of a new member.
//
// The zero value is ready for use. It is safe for concurrent use.
type Sagas struct {
	mu      sync.Mutex
	flows   map[Flow]*flow
	working map[SagaName]*workingSaga
	tidied  time.Time
}

// workingSaga is a saga that waits for answers.
type workingSaga struct {
	term context.Context //nolint:containedctx // it only tells whether the node still leads the saga's shard
	// cohort is nil once no deadline can cover the saga's waits.
	cohort *cohort
	limit  time.Duration
	// resumed is set if the saga is counted only since a later step, for example because it has slept.
	resumed bool
	// first holds the first step's destinations while the flow counts them.
	first []Destination
	began time.Time
	// visits holds the queues that the saga has passed, and from the index current on those that it waits in.
	visits  []visit
	current int
	sent    time.Time
	ahead   int           // the cohort's working sagas when the latest requests were sent, including this one
	queued  time.Duration // how long its requests have waited so far
}

// visit is one step's use of a queue, by a number of requests.
type visit struct {
	queue    *sagaQueue
	requests int
}

// SagaPhase says whether a saga's deadline can still make it fail in a queue.
type SagaPhase int

const (
	// Exposed is the phase of a running saga that can be undone.
	Exposed SagaPhase = iota
	// Safe is the phase of a saga that has finished, or is irreversible.
	Safe
	// Failed is the phase of a saga that is being undone, or has ended otherwise.
	Failed
)

// SagaProgress describes a saga that is being stored.
type SagaProgress struct {
	SagaName
	// Term ends when this node stops leading the saga's shard.
	Term  context.Context //nolint:containedctx // as in workingSaga
	Phase SagaPhase
	// Limit is the time that the saga was given, or 0.
	Limit time.Duration
	// Sent holds the destinations of the requests that the commit sends for the first time. If there are any, First
	// holds those of the first step, and IsFirst says whether the saga is at that step.
	Sent, First []Destination
	IsFirst     bool
	// Waits is set if any request is unanswered.
	Waits bool
}

// Stored records a change of a saga. It returns how long the saga's requests have waited in queues, as far as that
// is known.
func (s *Sagas) Stored(now time.Time, p SagaProgress) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.working[p.SagaName]
	switch sends := p.Phase == Exposed && len(p.Sent) > 0; {
	case w == nil && (!sends || len(s.working) >= maxWorking):
		return 0
	case w == nil:
		w = s.add(now, p)
		w.send(now, p.Sent)
	case w.cohort == nil:
	case sends:
		s.flows[p.Flow].leaveFirstStep(w)
		w.send(now, p.Sent)
	case p.Phase != Exposed || !p.Waits:
		if p.Phase != Failed {
			w.cohort.succeeded(now, w, p.Phase == Safe)
		}
		s.flows[p.Flow].leave(w)
	}
	if w.cohort == nil && (p.Phase != Safe || !p.Waits) { // an irreversible child reports its waits at its end
		delete(s.working, p.SagaName)
	}
	return w.queued
}

func (s *Sagas) add(now time.Time, p SagaProgress) *workingSaga {
	if s.flows == nil {
		s.flows = map[Flow]*flow{}
		s.working = map[SagaName]*workingSaga{}
	}
	if s.flows[p.Flow] == nil {
		s.flows[p.Flow] = newFlow()
	}
	w := &workingSaga{term: p.Term, limit: p.Limit, resumed: !p.IsFirst, began: now}
	s.flows[p.Flow].join(w, p.First)
	s.working[p.SagaName] = w
	return w
}

// send moves a saga on to the queues of a new step.
func (w *workingSaga) send(now time.Time, to []Destination) {
	for _, v := range w.visits[w.current:] {
		v.queue.passed++
	}
	w.current = len(w.visits)
	w.sent = now
	w.ahead = w.cohort.working
	w.cohort.used = now
	for _, d := range to {
		if v := w.visitTo(d.Kind); v != nil {
			v.requests++
			continue
		}
		name := queueName{kind: d.Kind, isSink: d.ID == "", resumed: w.resumed}
		for _, v := range w.visits {
			if v.queue.kind == d.Kind {
				name.earlierVisits++
			}
		}
		if q := w.cohort.queue(name); q != nil {
			w.visits = append(w.visits, visit{q, 1})
		}
	}
}

// visitTo returns the current step's visit to a kind or sink, or nil if that is not measured.
func (w *workingSaga) visitTo(kind string) *visit {
	current := w.visits[w.current:]
	if i := slices.IndexFunc(current, func(v visit) bool { return v.queue.kind == kind }); i >= 0 {
		return &current[i]
	}
	return nil
}

// SagaAnswer describes the answer to a saga's request.
type SagaAnswer struct {
	SagaName
	// From is the kind or sink that has answered.
	From string
	// Queued is how long the request has waited in queues, or 0 if that is not known.
	Queued time.Duration
	// Expired is set if the saga's deadline has passed before the request was served.
	Expired bool
	// Limit is the saga's current time limit, or 0. Restarted is set if that runs from a later time than the saga's start.
	Limit     time.Duration
	Restarted bool
}

// Answered records an answer. Call it before the saga is stored.
func (s *Sagas) Answered(now time.Time, a SagaAnswer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.working[a.SagaName]
	if w == nil || w.cohort == nil {
		return
	}
	w.queued += a.Queued
	s.flows[a.Flow].regroup(now, w)
	switch v := w.visitTo(a.From); {
	case v == nil:
	case a.Expired:
		w.cohort.expired(now, w, v.queue)
	case a.Queued > 0:
		v.queue.answered(now, w, v.requests, a)
	}
}

// NewSaga describes a saga whose first step has run, but is not committed.
type NewSaga struct {
	Flow
	// Limit is the time that the saga has, or 0. First holds the destinations of its first requests.
	Limit time.Duration
	First []Destination
}

// Admit returns an error if a new saga would wait too long in queues. The call is the one that would begin it.
func (s *Sagas) Admit(now time.Time, saga NewSaga, call *Call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.flows[saga.Flow]
	if f == nil || saga.Limit == 0 {
		return nil
	}
	c := f.cohorts[f.cohortOf(now, saga.First)]
	if c == nil || c.working == 0 {
		return nil
	}
	if !call.sheddable() {
		// Nothing is lost by delaying work that is stored, so keep the queues short. They must last until its retry.
		e := c.estimate(now, saga.Limit, likelyWait)
		if e.wait <= max(saga.Limit/8, min(saga.Limit/3, 2*time.Second)) {
			return nil
		}
		return errSagas(model.NotExecuted, e.slowest).Retry(time.Second)
	}
	work := fair.Work{
		Owner:     deadlineClass(saga.Limit),
		Deadline:  call.Deadline,
		Seniority: min(call.Seniority, fair.Seniority(fair.MaxWait)), // it has not begun
	}
	predict := provenWait
	if c.bound.Restricts(now, work) { // the refusals keep demand down, so they are the proof
		predict = steadyWait
	}
	e := c.estimate(now, saga.Limit, predict)
	if c.bound.AdmitsWait(now, work, e.wait, e.queues, saga.Limit) {
		return nil
	}
	c.used = now
	return errSagas(model.Overloaded, e.slowest).Retry(c.bound.Refuse(now, work))
}

// deadlineClass groups time limits that differ by less than a factor of two. An overload restricts only the classes
// whose sagas would miss their deadlines.
func deadlineClass(limit time.Duration) fair.Owner {
	return fair.Owner{ID: strconv.Itoa(bits.Len64(uint64(limit)))}
}

func errSagas(reason model.Reason, destination string) *model.Error {
	return model.Errorf(reason, "a new saga would wait too long, because the open ones queue for %q: retry later with the same key", destination).
		With("limit", SagasLimit)
}

// Tidy forgets the sagas that this node no longer runs, and the cohorts that are idle.
func (s *Sagas) Tidy(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.tidied) < tidyEvery {
		return
	}
	s.tidied = now
	for name, w := range s.working {
		if w.term.Err() == nil && now.Sub(w.sent) < workingFor {
			continue
		}
		if w.cohort != nil {
			s.flows[name.Flow].leave(w)
		}
		delete(s.working, name)
	}
	maps.DeleteFunc(s.flows, func(_ Flow, f *flow) bool { return f.tidy(now) })
}

// Problems lists the kinds for which a node keeps refusing sagas.
func (s *Sagas) Problems(node string) (list []*writv1.Problem) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for name, f := range s.flows {
		for _, c := range f.cohorts {
			if o, _ := c.bound.Overload(now); o.For >= fair.Calm {
				e := c.estimate(now, 0, likelyWait)
				list = append(list, problem.New(problem.SagasRefused, &writv1.Subject{Node: node, Kind: name.Kind},
					"the requests of saga %s of kind %q wait for %v in all, longest for %q. In the last %v, %d attempts to begin one were refused, so that the %d in progress can finish",
					name.Command, name.Kind, e.measured.Round(10*time.Millisecond), e.slowest, o.For.Round(time.Second), o.Refused, c.working))
			}
		}
	}
	return list
}
