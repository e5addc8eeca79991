package client_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

func toStatus(err error) error { return rpc.ToStatus(err) }

// results collects what a stream's commands came to.
type results struct {
	mu   sync.Mutex
	outs map[string]*client.Outcome
	errs map[string]error
	n    int
}

func (r *results) done(key string) func(*client.Outcome, error) {
	return func(out *client.Outcome, err error) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.n++
		if err != nil {
			r.errs[key] = err
		} else {
			r.outs[key] = out
		}
	}
}

func newResults() *results {
	return &results{outs: map[string]*client.Outcome{}, errs: map[string]error{}}
}

// TestStream: every command has one answer; troubles are sent again.
func TestStream(t *testing.T) {
	t.Parallel()
	const commands = 500
	var seen sync.Map
	node := &fakeNode{reply: func(_ context.Context, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
		n, _ := strconv.Atoi(req.GetIdempotencyKey())
		switch _, again := seen.LoadOrStore(n, true); {
		case n%5 == 0 && !again:
			return nil, answer(entity.NotExecuted)
		case n%5 == 1:
			return nil, status.ErrorProto(rejection(codes.OutOfRange, "LIMIT", "no"))
		case n%5 == 2:
			return nil, answer(entity.Invalid)
		}
		return executed(req), nil
	}}
	address, _ := serve(t, node)
	s := connect(t, nil, address).Stream(t.Context(), 32)
	r := newResults()
	for i := range commands {
		key := fmt.Sprint(i)
		must(t, s.Submit("account", "a", key, deposit(), client.SubmitOptions{}, r.done(key)))
	}
	s.Close()
	if r.n != commands || len(r.outs) != commands*3/5 || len(r.errs) != commands*2/5 {
		t.Errorf("%d answers, %d outcomes, %d errors", r.n, len(r.outs), len(r.errs))
	}
	rejected := 0
	for _, err := range r.errs {
		var rej *client.RejectedError
		if errors.As(err, &rej) && rej.Reason == "LIMIT" {
			rejected++
		}
	}
	if rejected != commands/5 || len(node.submits()) != commands*6/5 {
		t.Errorf("%d rejected, %d sent", rejected, len(node.submits()))
	}
	if err := s.Submit("account", "a", "late", deposit(), client.SubmitOptions{}, r.done("late")); err == nil {
		t.Error("a closed stream takes commands")
	}
}

// TestStreamBreaks: the node dies with commands in hand; each is finished at the
// other node, with its own key, and no answer is lost.
func TestStreamBreaks(t *testing.T) {
	t.Parallel()
	const commands = 200
	var taken atomic.Int64
	inHand := make(chan struct{})
	dying := &fakeNode{reply: func(ctx context.Context, _ *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
		if taken.Add(1) == 1 {
			close(inHand)
		}
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	successor := &fakeNode{}
	addressA, stopA := serve(t, dying)
	addressB, _ := serve(t, successor)
	s := connect(t, nil, addressA, addressB).Stream(t.Context(), commands)
	r := newResults()
	go func() {
		<-inHand
		stopA()
	}()
	for i := range commands {
		key := fmt.Sprint(i)
		must(t, s.Submit("account", "a", key, deposit(), client.SubmitOptions{}, r.done(key)))
	}
	s.Close()
	if r.n != commands || len(r.outs) != commands {
		t.Errorf("%d answers, %d outcomes; %v", r.n, len(r.outs), r.errs)
	}
}

// TestStreamWithoutNodes: no stream can be opened; the errors are Submit's.
func TestStreamWithoutNodes(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	s := connect(t, nil, dead(t)).Stream(ctx, 4)
	r := newResults()
	must(t, s.Submit("account", "a", "k", deposit(), client.SubmitOptions{}, r.done("k")))
	cancel()
	s.Close()
	var e *client.Error
	if !errors.As(r.errs["k"], &e) || e.Unknown || e.Reason != client.ReasonNotExecuted {
		t.Errorf("got %v", r.errs)
	}
	if err := s.Submit("account", "\xff", "k", deposit(), client.SubmitOptions{}, r.done("k")); err == nil {
		t.Error("a bad id passes")
	}
}
