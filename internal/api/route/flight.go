package route

import (
	"context"
	"errors"
	"time"

	"writ/base/model"
	"writ/base/rpc"
)

// DefaultSupersededGrace is how long to keep waiting for a node's response
// after another node has taken over the shard. The wait lets the old leader finish its calls after a planned
// transfer. It is limited because a frozen node never responds, although its connection seems alive.
const DefaultSupersededGrace = 250 * time.Millisecond

// flight is a call in progress at another node.
type flight struct {
	at     candidate
	cancel context.CancelCauseFunc
	timer  *time.Timer // cancels the call; nil until another node takes over the shard; guarded by Router.mu
}

// supersededError wraps the OUTCOME_UNKNOWN error of a call that was cancelled because the called node no
// longer leads the shard. It also matches rpc.ErrSuperseded.
type supersededError struct{ unknown error }

func (e *supersededError) Error() string   { return e.unknown.Error() }
func (e *supersededError) Unwrap() []error { return []error{e.unknown, rpc.ErrSuperseded} }

// unlessSuperseded wraps a sender so that it cancels a call if the target node loses the leadership and does
// not answer in time. The error is then NOT_EXECUTED if nothing was sent. Otherwise it is OUTCOME_UNKNOWN,
// and also matches rpc.ErrSuperseded.
func unlessSuperseded[Resp any](r *Router, send sender[Resp]) sender[Resp] {
	return func(ctx context.Context, at candidate) (Resp, error) {
		if at.node == r.cfg.Node {
			return send(ctx, at)
		}
		own, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		f := &flight{at: at, cancel: cancel}
		r.register(f)
		defer r.unregister(f)
		resp, err := send(own, at)
		if model.ReasonOf(err) == model.OutcomeUnknown && errors.Is(context.Cause(own), rpc.ErrSuperseded) {
			err = &supersededError{err}
		}
		return resp, err
	}
}

func (r *Router) register(f *flight) {
	r.mu.Lock()
	r.flights[f] = struct{}{}
	r.mu.Unlock()
	// Check at once for a newer leader, because the routing table may have changed since the target node was
	// chosen.
	r.supersede(f)
}

func (r *Router) unregister(f *flight) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.flights, f)
	if f.timer != nil {
		f.timer.Stop()
	}
}

// supersede starts a timer that cancels the call f after SupersededGrace, if the routing table shows that
// another node has taken over the shard in a later term. It reads the table without holding r.mu, because the
// table has its own locks.
func (r *Router) supersede(f *flight) {
	node, term := r.cfg.Table.Leader(f.at.shard)
	if node == "" || node == f.at.node || term <= f.at.term {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, flies := r.flights[f]; flies && f.timer == nil {
		f.timer = time.AfterFunc(r.cfg.SupersededGrace, func() { f.cancel(rpc.ErrSuperseded) })
	}
}
