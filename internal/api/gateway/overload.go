package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/model"
	"writ/base/problem"
	"writ/base/rpc"
	"writ/internal/api/gate"
	writv1 "writ/proto/writ/v1"
)

const (
	// overloadedFor is how long a gate must have refused or delayed calls for that to be a problem.
	overloadedFor = 3 * time.Second

	// gRPC's retry policy sends attemptsHeader with each retry, and obeys pushbackTrailer.
	attemptsHeader  = "grpc-previous-rpc-attempts"
	pushbackTrailer = "grpc-retry-pushback-ms"
	// This is the backoff of deploy/grpc/service_config.json.
	firstBackoff, maxBackoff, backoffFactor = 200 * time.Millisecond, 5 * time.Second, 3
)

func refOf(tenant string, e *writv1.EntityRef) model.Ref {
	return model.Ref{Tenant: tenant, Kind: e.GetKind(), ID: e.GetId()}
}

// Pace delays a client's request briefly while the node is saturated, so that other work gets a CPU.
func (s *EntityService) Pace() { s.gate.Pace() }

// Shed returns OVERLOADED if the gate would refuse a call to the entity now. It lets a caller avoid the cost of
// decoding that call. key is its idempotency key, if it has one.
func (s *EntityService) Shed(ref model.Ref, key string, deadline time.Time) error {
	return s.gate.Shed(gate.Call{Ref: s.owner(ref), Key: key}, deadline)
}

// owner returns the name under which a call waits at the gate. Unknown kinds share one, because callers can
// name any number of them.
func (s *EntityService) owner(ref model.Ref) model.Ref {
	if s.validator.registry.Kind(ref.Kind) == nil {
		ref.Kind = ""
	}
	return ref
}

// pushBack passes the retry delay of an OVERLOADED status, or of a wait for workers, to gRPC's retry policy, which
// ignores RetryInfo.
func pushBack(ctx context.Context, err error) {
	if code := status.Code(err); code != codes.ResourceExhausted && code != codes.Unavailable {
		return
	}
	e, ok := errors.AsType[*model.Error](rpc.FromStatus(ctx, err, true))
	if !ok || e.Reason != model.Overloaded && e.Details[model.WaitsFor] != model.WaitsForWorker {
		return
	}
	// A pushback replaces the client's backoff. If it did not grow too, the client would run out of attempts
	// sooner than without it.
	backoff := firstBackoff
	if values := metadata.ValueFromIncomingContext(ctx, attemptsHeader); len(values) > 0 {
		for attempts, _ := strconv.Atoi(values[0]); attempts > 0 && backoff < maxBackoff; attempts-- {
			backoff = min(backoffFactor*backoff, maxBackoff)
		}
	}
	wait := max(e.RetryAfter, backoff*4/5+rand.N(backoff*2/5))
	// A negative value forbids the retry. The caller then learns that its call was not executed, which
	// DEADLINE_EXCEEDED would not tell it.
	if deadline, ok := ctx.Deadline(); ok && wait >= time.Until(deadline) {
		wait = -time.Millisecond
	}
	_ = grpc.SetTrailer(ctx, metadata.MD{pushbackTrailer: {strconv.FormatInt(wait.Milliseconds(), 10)}}) // fails only if the call has ended
}

// Saturated reports whether calls have had to wait for a CPU in the last few seconds.
func (s *Server) Saturated() bool { return s.clients.Saturated() || s.nodes.Saturated() }

// Queues describes the queues for the calls of "clients", and for those that other "nodes" forward.
func (s *Server) Queues() map[string]gate.QueueStats {
	return map[string]gate.QueueStats{"clients": s.clients.Queue(), "nodes": s.nodes.Queue()}
}

// Problems lists the node if it keeps refusing or delaying calls because of its load.
func (s *Server) Problems(node string) []*writv1.Problem {
	a, b := s.clients.Queue(), s.nodes.Queue()
	lasted, waited := max(a.Overload.For, b.Overload.For), max(a.Delay, b.Delay)
	if max(lasted, waited) < overloadedFor {
		return nil
	}
	return []*writv1.Problem{problem.New(problem.NodeOverloaded, &writv1.Subject{Node: node},
		"the node gets more calls than it can answer: %d are waiting, the oldest for %v, and %d were refused in the last %v",
		a.Waiting+b.Waiting, waited.Round(10*time.Millisecond), a.Overload.Refused+b.Overload.Refused, max(lasted, waited).Round(time.Second))}
}

// Problems lists the node if it keeps refusing or delaying lists.
func (s *CatalogService) Problems(node string) []*writv1.Problem {
	q := s.lists.Queue()
	if max(q.Overload.For, q.Delay) < overloadedFor {
		return nil
	}
	return []*writv1.Problem{problem.New(problem.NodeOverloaded, &writv1.Subject{Node: node},
		"the node gets more lists and counts than it can answer: %d are waiting, the oldest for %v, and %d were refused",
		q.Waiting, q.Delay.Round(10*time.Millisecond), q.Overload.Refused)}
}
