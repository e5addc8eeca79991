package socket

import (
	"context"
	"io"
	"time"
)

// ConnectTimeout limits a lookup or a handshake. It outlasts two name servers that are down.
const ConnectTimeout = 15 * time.Second

// Race makes n attempts, and returns the result of the first that succeeds. Each starts when the one before it has
// failed or has run for delay. The context of the others then ends, and their results are closed. If all fail, Race
// returns their errors in the order of the attempts.
func Race[T io.Closer](ctx context.Context, n int, delay time.Duration, try func(ctx context.Context, i int) (T, error)) (T, []error) {
	r := newRace(ctx, try)
	defer r.end()
	errs := make([]error, n)
	next := time.NewTimer(delay)
	defer next.Stop()
	for due := true; r.running > 0 || r.started < n; {
		if due && r.started < n {
			r.start()
			next.Reset(delay)
		}
		select {
		case <-next.C:
			due = true
		case result := <-r.results:
			r.running--
			if result.err == nil {
				return result.value, nil
			}
			errs[result.index], due = result.err, result.index == r.started-1
		}
	}
	return *new(T), errs
}

// Hedge makes an attempt, and another after each interval in which none has ended, for up to [ConnectTimeout]. The
// first that ends decides. A slow attempt thus gets its time, and a peer that returns or moves is still found quickly.
func Hedge[T io.Closer](ctx context.Context, interval time.Duration, try func(ctx context.Context, i int) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, max(ConnectTimeout, interval))
	defer cancel()
	r := newRace(ctx, try)
	defer r.end()
	next := time.NewTicker(interval)
	defer next.Stop()
	for r.start(); ; {
		select {
		case <-next.C:
			if ctx.Err() == nil {
				r.start()
			}
		case result := <-r.results:
			return result.value, result.err
		}
	}
}

type attempt[T any] struct {
	index int
	value T
	err   error
}

type race[T io.Closer] struct {
	ctx              context.Context //nolint:containedctx // it lives for one call
	cancel           context.CancelFunc
	try              func(context.Context, int) (T, error)
	results          chan attempt[T]
	ended            chan struct{}
	started, running int
}

func newRace[T io.Closer](ctx context.Context, try func(context.Context, int) (T, error)) *race[T] {
	ctx, cancel := context.WithCancel(ctx)
	return &race[T]{ctx: ctx, cancel: cancel, try: try, results: make(chan attempt[T]), ended: make(chan struct{})}
}

func (r *race[T]) start() {
	index := r.started
	r.started++
	r.running++
	go func() {
		value, err := r.try(r.ctx, index)
		select {
		case r.results <- attempt[T]{index, value, err}:
		case <-r.ended:
			if err == nil {
				_ = value.Close()
			}
		}
	}()
}

func (r *race[T]) end() {
	close(r.ended)
	r.cancel()
}

// Handshake calls greet, and closes the connection if that fails or the context ends first.
func Handshake(ctx context.Context, conn io.Closer, greet func() error) error {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	err := greet()
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		_ = conn.Close()
	}
	return err
}
