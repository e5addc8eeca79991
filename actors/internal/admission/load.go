package admission

import "time"

// activityPeriod is roughly the time over which an entity's rates are averaged.
const activityPeriod = 10 * time.Second

// activity sums up the recent work of an entity.
type activity struct {
	since                time.Time
	calls, refused, busy float32 // busy is in seconds
}

// at drops the part of the sums that is too old, and returns a.
func (a *activity) at(now time.Time) *activity {
	switch age := now.Sub(a.since); {
	case age > 2*activityPeriod:
		*a = activity{since: now}
	case age > activityPeriod:
		keep := float32(activityPeriod/2) / float32(age)
		*a = activity{now.Add(-activityPeriod / 2), keep * a.calls, keep * a.refused, keep * a.busy}
	}
	return a
}

// Load describes how busy an entity is.
type Load struct {
	// Busy is the share of the time in which the entity has recently been working, from 0 to 1.
	Busy float64
	// Handled and Refused are the recent numbers of calls per second.
	Handled, Refused float64
	// Clients and Background are the numbers of calls that wait, and Wait is how long the oldest has waited.
	Clients, Background int
	Wait                time.Duration
	// Running is how long the current call has been running, or 0.
	Running time.Duration
	// Overloaded is set while the entity refuses calls to keep its delay short.
	Overloaded bool
}

// Load returns the entity's load. It is the zero value if the entity has been idle for a while.
func (q *Queue) Load(now time.Time) Load {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := Load{Clients: q.lines[Client].Len(), Background: q.lines[Background].Len()}
	if q.running {
		l.Running = max(0, now.Sub(q.started))
	}
	for class := range q.lines {
		for _, oldest := range q.lines[class].Peek(1) {
			l.Wait = max(l.Wait, now.Sub(oldest.queued))
		}
	}
	if q.bound != nil {
		_, l.Overloaded = q.bound.Overload(now)
	}
	recent := q.recent
	period := max(1, now.Sub(recent.at(now).since).Seconds())
	l.Busy = min(1, (float64(recent.busy)+l.Running.Seconds())/period)
	l.Handled, l.Refused = float64(recent.calls)/period, float64(recent.refused)/period
	return l
}
