package task

import (
	"math"
	"time"
)

const (
	// headroom is how much faster items may always be removed than they are created, so that a backlog shrinks.
	headroom = 1.25
	// skipsPerItem is the number of skipped items that count as one removal. A sweep skips about four for each.
	skipsPerItem = 64
	// creationMemory is the time constant of the moving average of that rate.
	creationMemory = 10 * time.Second
	// dueMemory is that of the items that fall due behind a backlog. It is short, so that the backlog does not grow while
	// the average rises.
	dueMemory = 250 * time.Millisecond
)

// movingRate is an exponential moving average of items per second.
type movingRate struct {
	items     int // since the last measurement
	measured  time.Time
	perSecond float64
}

func (m *movingRate) at(now time.Time, memory time.Duration) float64 {
	if since := now.Sub(m.measured); since >= memory/10 {
		weight := 1 - math.Exp(-since.Seconds()/memory.Seconds())
		m.perSecond += weight * (float64(m.items)/since.Seconds() - m.perSecond)
		m.items = 0
		m.measured = now
	}
	return m.perSecond
}

// creation measures how fast clients create the items that a task removes. That rate overrides the budget.
type creation struct {
	created, due movingRate
	allowance
	lastStep time.Duration
}

// Created counts new items that the named task will have to remove. Its steps of the classes Due and Bookkeeping are never
// held below that rate.
func (r *Runner) Created(name string, items int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.work(name).creation.created.items += items
}

// FellDue is like [Runner.Created], but its effect begins at once, and ends as quickly. The higher of the two rates applies.
func (r *Runner) FellDue(name string, items int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.work(name).creation.due.items += items
}

// floor returns the number of items per second that the task may always remove.
func (c *creation) floor(now time.Time) float64 {
	return headroom * max(c.created.at(now, creationMemory), c.due.at(now, dueMemory))
}

// perStep returns how many items a step must remove to reach the floor.
func (c *creation) perStep(now time.Time) int {
	return int(math.Ceil(c.floor(now) * c.lastStep.Seconds()))
}

// keepPace returns when a task resumes after a step: at the given time, or earlier if it would fall below the floor.
func (c *creation) keepPace(step Result, now, resumes time.Time) time.Time {
	if step.Items+step.Skipped == 0 { // the floor would let such a step go free
		return resumes
	}
	c.lastStep = step.Took
	floor := c.floor(now)
	if floor < 1 {
		return resumes
	}
	began := now.Add(-step.Took)
	price := time.Duration(float64(step.Items+step.Skipped/skipsPerItem) / floor * float64(time.Second))
	resumes = earlier(resumes, c.after(began, price))
	c.spend(began, price, resumes)
	return resumes
}
