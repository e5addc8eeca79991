package remote

import "time"

// A worker's history covers five minutes.
const (
	historyStep  = 15 * time.Second
	historySteps = 20
)

// Tally counts a worker's runs of handlers and sink functions, and those of them that have failed.
type Tally struct{ Tasks, Failures uint64 }

// history holds a connection's recent tallies. Its methods take the connection's age. The pool's mutex protects it.
type history [historySteps]period

type period struct {
	Tally
	number int64
}

func (h *history) current(age time.Duration) *Tally {
	number := int64(age / historyStep)
	p := &h[number%historySteps]
	if p.number != number {
		*p = period{number: number}
	}
	return &p.Tally
}

func (h *history) sum(age time.Duration) (sum Tally) {
	for _, p := range h {
		if int64(age/historyStep)-p.number < historySteps {
			sum.Tasks += p.Tasks
			sum.Failures += p.Failures
		}
	}
	return sum
}

// tally returns the worker's counts for the present. The caller holds the pool's mutex.
func (c *conn) tally() *Tally { return c.history.current(time.Since(c.Since)) }

// countFailure records that a handler or function has failed in the worker. The task is nil for a prepared result.
func (c *conn) countFailure(t *task) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.tally().Failures++
	if t != nil && t.rotation != nil && len(t.failedOn) == 0 {
		c.rest(t.rotation)
	}
}
