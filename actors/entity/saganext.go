package entity

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// Next is the result of a saga's step, and says what happens next. Make it with [Request.Then], [All], [Sleep],
// [Wait] or [Saga.Finish].
type Next struct {
	next  model.Next
	steps []namedStep // the handlers that it names
}

func newNext(next model.Next, then namedStep) *Next {
	next.Then = then.name
	return &Next{next, []namedStep{then}}
}

// Otherwise names the step that runs if a request is refused, or if a wait times out. Without one, the saga is
// undone. The step runs once all requests are answered, and those that took effect keep their undos.
func (n *Next) Otherwise(step StepOf[*Rejection]) *Next {
	recovery := step.asStep(nil)
	n.next.Otherwise, n.steps = recovery.name, append(n.steps, recovery)
	return n
}

// Deadline replaces the saga's deadline with one that lies d from now.
func (n *Next) Deadline(d time.Duration) *Next {
	n.next.Deadline = max(d, time.Microsecond)
	return n
}

// Label names the saga for [Step.Signal] and [Saga.Cancel], in an entity that runs several at once. Only the first
// step can set it.
func (n *Next) Label(label string) *Next {
	n.next.Label = label
	return n
}

// StepOf is a [Step] whose input is I, whatever the state of its kind.
type StepOf[I any] interface{ asStep(*I) namedStep }

// UndoOf is an [Undo] for a request whose reply is R.
type UndoOf[R proto.Message] interface{ asUndo(*R) namedStep }

// AnyRequest is a [Request] with any reply.
type AnyRequest interface{ untyped() *model.Request }

// Request is a saga's request to an entity or a sink, whose reply is R. It is sent only if a step returns it. Unless
// it is an undo or a query, it needs exactly one of [Request.Undo], [Request.UndoWith], [Request.UndoAnyway],
// [Request.OwnUndos], [Request.Harmless] and [Request.Irreversible].
type Request[R proto.Message] struct {
	request model.Request
	undo    namedStep
}

// Request returns a saga's request for the command, to the entity with the given id.
func (d Command[S, C, R]) Request(id string, command C) Request[R] {
	return Request[R]{request: model.Request{Kind: d.Kind(), ID: id, Message: command}}
}

// Request returns a saga's request for the query, to the entity with the given id. It is a linearizable read that needs
// no undo. It can overtake the events that were sent to that entity before.
func (d Query[S, Q, R]) Request(id string, query Q) Request[R] {
	return Request[R]{request: model.Request{Kind: d.Kind(), ID: id, Message: query, Query: true}}
}

// Request returns a saga's request to the sink. The id is as in [Sink.Emit].
func (d Sink[S, Q, A]) Request(id string, request Q) Request[A] {
	return Request[A]{request: model.Request{Kind: d.name, ID: id, Message: request}}
}

func (r Request[R]) untyped() *model.Request { return &r.request }

// Undo names the request that Writ sends if this one has taken effect and the saga is undone.
func (r Request[R]) Undo(undo AnyRequest) Request[R] {
	r.request.Undo = undo.untyped()
	return r
}

// UndoWith is like Undo, for an undo that depends on the reply.
func (r Request[R]) UndoWith(undo UndoOf[R]) Request[R] {
	r.undo = undo.asUndo(nil)
	r.request.UndoStep = r.undo.name
	return r
}

// UndoAnyway is like Undo, for an undo that is safe without an answer: the receiver must accept it whether or not it
// has got the request, and must refuse the request if that arrives later. A saga that stops then sends the undo at
// once. If the request's outcome stays unknown, the saga is undone with [RequestUnanswered], and needs no operator.
func (r Request[R]) UndoAnyway(undo AnyRequest) Request[R] {
	r.request.Undo, r.request.UndoAnyway = undo.untyped(), true
	return r
}

// OwnUndos declares that the request begins a saga, which is undone with its own undos even after it has finished.
// That saga stays open until this one has ended. If it makes an irreversible request, this one becomes irreversible too.
func (r Request[R]) OwnUndos() Request[R] {
	r.request.OwnUndos = true
	return r
}

// GiveUp makes the [Request.Timeout] of a harmless request apply even if its outcome is unknown. The request is then
// refused with [RequestUnanswered].
func (r Request[R]) GiveUp() Request[R] {
	r.request.GiveUp = true
	return r
}

// Harmless declares that the request needs no undo. A saga that stops does not wait for its answer.
func (r Request[R]) Harmless() Request[R] {
	r.request.Harmless = true
	return r
}

// Irreversible declares that the request cannot be undone. It must be the only request of its step. Once it has taken
// effect, the saga only goes forward, even if its deadline has passed or it was cancelled.
func (r Request[R]) Irreversible() Request[R] {
	r.request.Irreversible = true
	return r
}

// Key names the idempotency key of a request to a sink, as [Context.EmitWithKey] does. By default, Writ derives one
// that survives a restore. A request to an entity needs no key, and ignores it.
//
// A key belongs to one saga of the entity. Another saga's request with the same key is refused with [CallKeyUsed] if
// either of the two can be undone, so include the number of the attempt in the key.
func (r Request[R]) Key(key string) Request[R] {
	r.request.Key = key
	return r
}

// Timeout refuses the request with [RequestExpired] if it has certainly had no effect after d. An undo cannot have one.
func (r Request[R]) Timeout(d time.Duration) Request[R] {
	r.request.Timeout = max(d, time.Microsecond)
	return r
}

// Any hides the type of the reply, so that [All] can combine different requests.
func (r Request[R]) Any() Request[proto.Message] { return Request[proto.Message](r) }

// Then sends the request, and passes its reply to a step.
func (r Request[R]) Then(step StepOf[R]) *Next {
	return r.addTo(newNext(model.Next{}, step.asStep(nil)))
}

func (r Request[R]) addTo(n *Next) *Next {
	n.next.Requests = append(n.next.Requests, r.request)
	if r.undo.saga != nil {
		n.steps = append(n.steps, r.undo)
	}
	return n
}

// All sends several requests at once, and passes their replies to a step, in the same order. See [NewJoin].
func All[R proto.Message](requests []Request[R], then StepOf[[]R]) *Next {
	n := newNext(model.Next{}, then.asStep(nil))
	for _, r := range requests {
		r.addTo(n)
	}
	return n
}

// Sleep runs a step after d.
func Sleep(d time.Duration, then StepOf[*emptypb.Empty]) *Next {
	return newNext(model.Next{Action: recordv1.SagaStep_SLEEP, Duration: d}, then.asStep(nil))
}

// Wait runs a step when a handler calls its [Step.Signal], or at once if one already has. After the timeout, the wait
// is refused with [WaitTimeout]. With a timeout of 0, only the saga's deadline applies.
func Wait[S, M proto.Message](timeout time.Duration, then Step[S, M]) *Next {
	return newNext(model.Next{Action: recordv1.SagaStep_WAIT, Duration: timeout}, then.asStep(nil))
}
