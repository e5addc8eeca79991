package admission

import (
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	// An entity is busy if the first steps of a flow have busyRequests open requests to it, which are busyAge old on
	// average.
	busyRequests = 3
	busyAge      = 250 * time.Millisecond
	// maxOwnCohorts is the number of busy entities that get a cohort each. Further ones share one, because they probably
	// wait for the same worker or CPU, and each alone would have too few answers.
	maxOwnCohorts = 4
	// A cohort is forgotten after it has had no saga for idleFor.
	idleFor = 10 * time.Second
)

// flow divides the working sagas of a Flow into cohorts, by the destinations of their first steps.
type flow struct {
	cohorts    map[cohortName]*cohort
	ownCohorts int
	entities   map[Destination]openRequests
}

// cohortName says what a cohort's first requests have in common.
type cohortName struct {
	// kinds lists the kinds and sinks to which they go.
	kinds string
	// busy is set if one goes to a busy entity. entity is that entity if the cohort is its own.
	busy   bool
	entity Destination
}

// openRequests counts the requests of first steps to one entity. Each was sent some time after since, and late is the
// sum of those times.
type openRequests struct {
	count int
	since time.Time
	late  time.Duration
}

func (r openRequests) isBusy(now time.Time) bool {
	return r.count >= busyRequests && now.Sub(r.since)-r.late/time.Duration(r.count) >= busyAge
}

func newFlow() *flow {
	return &flow{cohorts: map[cohortName]*cohort{}, entities: map[Destination]openRequests{}}
}

// cohortOf returns the cohort of a saga that begins now with the given requests.
func (f *flow) cohortOf(now time.Time, first []Destination) cohortName {
	general := cohortName{kinds: kindsOf(first)}
	name, most := general, -1
	for _, d := range first {
		own := cohortName{kinds: general.kinds, busy: true, entity: d}
		switch open := f.entities[d]; {
		case d.ID == "" || open.count <= most:
		case f.cohorts[own] != nil && f.cohorts[own].isActive(now), open.isBusy(now):
			name, most = own, open.count
		}
	}
	if f.cohorts[name] == nil && f.ownCohorts >= maxOwnCohorts {
		name.entity = Destination{}
	}
	return name
}

func kindsOf(requests []Destination) string {
	if len(requests) == 1 {
		return requests[0].Kind
	}
	kinds := make([]string, len(requests))
	for i, d := range requests {
		kinds[i] = d.Kind
	}
	slices.Sort(kinds)
	return strings.Join(slices.Compact(kinds), " ")
}

// join adds a saga to its cohort.
func (f *flow) join(w *workingSaga, first []Destination) {
	name := f.cohortOf(w.began, first)
	if f.cohorts[name] == nil {
		f.cohorts[name] = &cohort{}
		if name.entity.ID != "" {
			f.ownCohorts++
		}
	}
	w.cohort = f.cohorts[name]
	w.cohort.working++
	if !w.resumed {
		w.first = first
		f.countFirst(w, 1)
	}
}

// regroup moves a saga at its first step to the cohort of an entity that has become busy since. Its answer then says
// nothing about other entities, and gives the new cohort its first measurements.
func (f *flow) regroup(now time.Time, w *workingSaga) {
	if f.ownCohorts == 0 || w.first == nil {
		return
	}
	name := f.cohortOf(now, w.first)
	c := f.cohorts[name]
	if !name.busy || c == nil || c == w.cohort || len(c.queues)+len(w.visits) > maxQueues {
		return
	}
	w.cohort.working--
	c.working++
	w.cohort = c
	for i, v := range w.visits {
		q := c.queue(v.queue.queueName)
		q.shortest = min(q.shortest, v.queue.shortest)
		w.visits[i].queue = q
	}
}

// countFirst adds n to the open requests of each entity in a saga's first step.
func (f *flow) countFirst(w *workingSaga, n int) {
	for _, d := range w.first {
		if d.ID == "" {
			continue
		}
		open, known := f.entities[d]
		if !known {
			open.since = w.began
		}
		open.count += n
		open.late += time.Duration(n) * w.began.Sub(open.since)
		if open.count == 0 {
			delete(f.entities, d)
		} else {
			f.entities[d] = open
		}
	}
}

// leaveFirstStep stops counting the requests of a saga's first step. It can be called repeatedly.
func (f *flow) leaveFirstStep(w *workingSaga) {
	f.countFirst(w, -1)
	w.first = nil
}

// leave removes a saga from its cohort.
func (f *flow) leave(w *workingSaga) {
	f.leaveFirstStep(w)
	for _, v := range w.visits[:w.current] {
		v.queue.passed--
	}
	w.cohort.working--
	w.cohort = nil
}

// tidy removes the idle cohorts, and reports whether none is left.
func (f *flow) tidy(now time.Time) (empty bool) {
	maps.DeleteFunc(f.cohorts, func(name cohortName, c *cohort) bool {
		idle := c.working == 0 && now.Sub(c.used) >= idleFor
		if idle && name.entity.ID != "" {
			f.ownCohorts--
		}
		return idle
	})
	return len(f.cohorts) == 0
}
