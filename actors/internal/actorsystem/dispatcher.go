package actorsystem

import (
	"sync"

	"writ/actors/internal/small"
)

// dispatcher runs mailboxes on a pool of worker goroutines. Reusing a goroutine also reuses its stack, which
// handlers have grown. A worker moves from one mailbox to the next without sleeping, which is much cheaper
// than waking a goroutine for each.
//
// Whenever mailboxes are queued, the dispatcher makes sure that one more worker is waking up to take one.
// Handlers that block therefore never delay other actors, however many of them there are.
type dispatcher struct {
	wg sync.WaitGroup

	mu     sync.Mutex
	queue  small.Queue[runner]
	called bool
	idle   []chan struct{} // the channels that wake the sleeping workers; the most recently used worker is woken first
	closed bool
}

// runner is a mailbox that has messages to process.
type runner interface{ run() }

// maxIdle limits the number of workers that are kept without work.
const maxIdle = 64

// schedule queues a mailbox that has received a message.
func (d *dispatcher) schedule(r runner) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed { // the pool is gone, so a late message gets its own goroutine
		go r.run()
		return
	}
	d.queue.Push(r)
	d.call()
}

// call wakes an idle worker, or starts a new one, if mailboxes are queued and no worker is already waking up
// to take them. The caller holds mu.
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

// drain runs mailboxes until none is queued. It returns true if the worker should then wait on the given
// channel for more work, and false if it should exit.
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

// close stops the workers, and waits for those that are still running a handler.
func (d *dispatcher) close() {
	d.mu.Lock()
	for _, wake := range d.idle {
		close(wake)
	}
	d.closed, d.idle = true, nil
	d.mu.Unlock()
	d.wg.Wait()
}
