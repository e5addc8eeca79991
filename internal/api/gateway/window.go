package gateway

import (
	"context"
	"sync"
	"sync/atomic"

	"writ/internal/api/gate"
)

// window runs the calls of one stream or batch, up to a number at once. It keeps its worker goroutines until it is
// closed, because a new goroutine per call would have to grow its stack each time. Only one goroutine may call
// enter, start and close.
type window[Job any] struct {
	size  int
	limit string // the name of the limit that sets size
	run   func(Job)

	workers int
	jobs    chan Job
	running sync.WaitGroup
	active  atomic.Int64 // the number of calls in progress
}

func newWindow[Job any](size int, run func(Job)) *window[Job] {
	return &window[Job]{size: size, limit: "gateway.StreamInFlight", run: run, jobs: make(chan Job)}
}

// enter counts a call until leave, and returns its context. In a window that is nearly full, the call must not wait.
func (w *window[Job]) enter(ctx context.Context) context.Context {
	if gate.NearlyFull(int(w.active.Add(1)), w.size) {
		return gate.WithoutWaiting(ctx, w.limit)
	}
	return ctx
}

func (w *window[Job]) leave() { w.active.Add(-1) }

// start passes a call to a worker goroutine, and blocks while the window is full.
func (w *window[Job]) start(job Job) {
	select {
	case w.jobs <- job:
		return
	default:
	}
	if w.workers < w.size {
		w.workers++
		w.running.Go(func() {
			for job := range w.jobs {
				w.run(job)
			}
		})
	}
	// This cannot block forever: the end of a stream or request cancels its calls, which frees their goroutines.
	w.jobs <- job
}

// close waits for the calls in progress.
func (w *window[Job]) close() {
	close(w.jobs)
	w.running.Wait()
}
