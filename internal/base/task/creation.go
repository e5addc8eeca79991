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
)

// creation measures how fast clients create the items that a task removes. That rate overrides the budget.
type creation struct {
	items     int // since the last measurement
	measured  time.Time
	perSecond float64
	allowance
	lastStep time.Duration
}

// Created counts new items that the named task will have to remove. Its steps of the classes Due and Bookkeeping are never
// held below that rate.
func (r *Runner) Created(name string, items int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.work(name).creation.items += items
}

// floor returns the number of items per second that the task may always remove.
func (c *creation) floor(now time.Time) float64 {
	if since := now.Sub(c.measured).Seconds(); since >= 1 {
		weight := 1 - math.Exp(-since/creationMemory.Seconds())
		c.perSecond += weight * (float64(c.items)/since - c.perSecond)
		c.items = 0
		c.measured = now
	}
	return headroom * c.perSecond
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
