package activation

import (
	"time"

	"writ/actors/internal/admission"
	"writ/base/fair"
)

const (
	// timeSlice is how long an activation starts calls of one class before it reads its mailbox, and gives the
	// other class a chance.
	timeSlice = 5 * time.Millisecond
	// longSlice applies while no client waits. The events of one slice share a record.
	longSlice = 200 * time.Millisecond
	// slowCall is the duration from which a call is answered before the next one starts, which would otherwise
	// delay the answer by as much again.
	slowCall = 400 * time.Millisecond
	// maxLead limits how much time one class can owe the other.
	maxLead = time.Second
)

// scheduler is the part of an activation that takes calls from the entity's queue. While both clients and
// background work wait, each gets half of the entity's time.
type scheduler struct {
	a       *activation
	running *admission.Call
	// class is that of the latest slice, and began is its start.
	class admission.Class
	began time.Time
	// overtime is the age at which the slice ends although results of a worker are left, or 0.
	overtime time.Duration
	// lead is how much more time the clients have had than the background work.
	lead time.Duration
	// stalled is set while the slice's first call needs the memory of the commits in flight. paused is set while
	// a slow call is being committed.
	stalled, paused bool
}

// wake makes the activation run another slice after the messages that are in its mailbox.
func (s *scheduler) wake() {
	if s.a.usage.Queue.Notify() {
		s.a.node.system.Send(s.a.self, CallsWait{})
	}
}

// take queues a call again that has more work to do.
func (a *activation) take(c *admission.Call) {
	a.usage.Queue.Requeue(c)
	a.scheduler.wake()
}

// runSlice executes the calls of one class until the slice is over.
func (s *scheduler) runSlice() {
	a, queue, now := s.a, &s.a.usage.Queue, time.Now()
	if waiting := queue.Notified(); s.paused || !s.choose(now, waiting) {
		return
	}
	s.stalled = false
	if a.shard.sinkCalls.hasHandover() { // a handover waits for these results
		queue.MoveToFront(s.class, IsDirectResult)
	}
	for first := true; a.phase == active && (first || !s.sliceOver(now)); first = false {
		c, started := queue.Start(now, s.class), now
		if c == nil {
			break
		}
		s.running = c
		executed := a.try(c)
		s.running, a.ahead.events = nil, nil
		a.workerResult = nil
		if !executed {
			s.awaitMemory(c, first)
			return
		}
		now = time.Now()
		queue.Finish(now)
		if now.Sub(started) >= slowCall {
			s.paused = true
			a.settled(func(error) { s.paused = false; s.wake() })
			break
		}
	}
	a.memory.withdraw(s.class)
	s.wake()
}

// choose begins a slice for one of the classes that have calls. It returns false if none of them can run.
func (s *scheduler) choose(now time.Time, ready [admission.Classes]bool) bool {
	requests := &s.a.memory.requests
	for class := range admission.Classes {
		if !ready[class] {
			s.a.memory.withdraw(class)
		}
		ready[class] = ready[class] && (requests[class].loan == nil || requests[class].granted)
	}
	const client, background = admission.Client, admission.Background
	switch {
	case s.stalled && ready[s.class]: // the other class could keep commits in flight for ever
		return true
	case ready[client] && ready[background]:
		s.charge(now)
		s.class = client
		if !requests[client].granted && (s.lead > 0 || requests[background].granted) {
			s.class = background
		}
	case ready[client]:
		s.class, s.lead = client, 0
	case ready[background]:
		s.class, s.lead = background, 0
	default:
		return false
	}
	s.began, s.overtime = now, 0
	return true
}

// charge adds the time since the latest slice began to its class.
func (s *scheduler) charge(now time.Time) {
	if s.began.IsZero() {
		return
	}
	spent := now.Sub(s.began)
	if s.class == admission.Background {
		spent = -spent
	}
	s.lead = min(max(s.lead+spent, -maxLead), maxLead)
}

// sliceOver reports whether the slice must end before the next handler runs.
func (s *scheduler) sliceOver(now time.Time) bool {
	age := now.Sub(s.began)
	if age < timeSlice || age < longSlice && !s.a.usage.Queue.ClientWaits() {
		return false
	}
	// Results that a worker has computed in advance take little time, and another call would invalidate them.
	if s.overtime == 0 {
		s.overtime = age + 4*timeSlice
	}
	return age >= s.overtime || !s.a.ahead.hasResults()
}

// awaitMemory ends a slice whose next call has found no memory.
func (s *scheduler) awaitMemory(c *admission.Call, first bool) {
	var err error
	if s.a.queue.empty() {
		err = s.a.memory.request(c)
	} else {
		s.stalled = first
	}
	s.a.usage.Queue.PutBack(c)
	if err != nil && s.a.usage.Queue.Remove(c) {
		c.Refuse(err)
	}
	if !s.stalled {
		s.wake()
	}
}

// endMessage is called after every message. If the activation is stopping, it passes all calls on.
func (s *scheduler) endMessage() {
	a := s.a
	if a.phase != active {
		a.memory.withdrawAll()
		for _, c := range a.usage.Queue.Drain() {
			a.try(c)
		}
	}
	if a.usage.Queue.Len() == 0 {
		s.began, s.stalled, a.ahead.prepared = time.Time{}, false, nil
	}
}

// Deadline implements model.Urgency.
func (s *scheduler) Deadline() time.Time {
	if s.running == nil {
		return time.Time{}
	}
	return s.running.Deadline
}

// Seniority implements model.Urgency.
func (s *scheduler) Seniority() fair.Seniority {
	if s.running == nil {
		return 0
	}
	return min(s.running.Seniority, fair.Seniority(fair.MaxWait)) // a command whose handler runs has not begun
}

// Background implements model.Urgency.
func (s *scheduler) Background() <-chan struct{} {
	if s.running != nil && s.running.Class == admission.Client {
		return nil
	}
	return s.a.usage.Queue.Awaited()
}
