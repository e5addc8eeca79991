package actorsystem

import (
	"sync"

	"writ/actors/internal/small"
)

// dispatcher runs mailboxes on goroutines that it keeps, so that their stacks, which
// handlers make grow, are there for the next one. A worker goes from mailbox to mailbox
// without sleeping, which is much cheaper than to wake a goroutine for each.
//
// Invariant: while mailboxes are queued, one worker is called and has not taken any yet.
// So a handler that blocks holds up nobody else, however many do.
type dispatcher struct {
	wg sync.WaitGroup

	mu     sync.Mutex
	queue  small.Queue[runner]
	called bool
	idle   []chan struct{} // of sleeping workers; the last to fall asleep is called first
	closed bool
}

// runner is a mailbox with messages.
type runner interface{ run() }

// maxIdle bounds the goroutines that are kept although they have no work.
const maxIdle = 64

// schedule is called by a mailbox that has messages.
func (d *dispatcher) schedule(r runner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed { // what comes now comes too late for anybody
		go r.run()
		return
	}
	d.queue.Push(r)
	d.call()
}

// call keeps the invariant. The caller holds mu.
func (d *dispatcher) call() {
	if d.called || d.queue.Len() == 0 {
		return
	}
	d.called = true
	if last := len(d.idle) - 1; last >= 0 {
		d.idle[last] <- struct{}{}
		d.idle = d.idle[:last]
		return
	}
	d.wg.Go(d.work)
}

func (d *dispatcher) work() {
	wake := make(chan struct{}, 1)
	for called := true; called && d.drain(wake); {
		_, called = <-wake
	}
}

// drain runs mailboxes until none is queued, and reports whether the worker is kept.
func (d *dispatcher) drain(wake chan struct{}) bool {
	d.mu.Lock()
	d.called = false
	for d.queue.Len() > 0 {
		next := d.queue.Pop()
		d.call()
		d.mu.Unlock()
		next.run()
		d.mu.Lock()
	}
	defer d.mu.Unlock()
	if d.closed || len(d.idle) >= maxIdle {
		return false
	}
	d.idle = append(d.idle, wake)
	return true
}

// close ends the goroutines and waits for those that still run a handler.
func (d *dispatcher) close() {
	d.mu.Lock()
	for _, wake := range d.idle {
		close(wake)
	}
	d.closed, d.idle = true, nil
	d.mu.Unlock()
	d.wg.Wait()
}
