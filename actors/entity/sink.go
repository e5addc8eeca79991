package entity

import (
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Sink declares that a kind with state S sends requests Q to an external system, which replies
// with A. The kind's definition must call [Sink.OnAnswer], [Sink.ForSagas] or [Sink.WithoutAnswer].
type Sink[S, Q, A proto.Message] struct {
	declared[S]
	name, settings string
	use            *sinkUse
	discard        commandjson.Discard
}

// sinkUse records whether a Sink has been attached to a kind, and whether that kind handles the sink's
// answers. All copies of a Sink value share one sinkUse.
type sinkUse struct{ attached, answered atomic.Bool }

// NewSink declares a sink for the kind that sends to it. Q is the type of the requests, and A the type of the
// receiver's replies. The parameter "settings" is the part of the sink's JSON definition that is the same in
// every cluster, and may be empty. The operator's definition adds the rest, usually an address and a secret.
//
//	var Charges = entity.NewSink[*v1.Charge, *v1.Receipt](Subscriptions, "processor",
//		`{"http": {"key_window": "24h", "declined": [402]}}`)
//
// To send several types of request to one sink, or to send from several kinds, call NewSink once for each
// type and kind. All of those calls that give settings must give the same ones. If the reply is not JSON or
// is of no interest, let A be a message without fields, such as *emptypb.Empty.
func NewSink[Q, A, S proto.Message](kind Name[S], name, settings string) Sink[S, Q, A] {
	return Sink[S, Q, A]{declared[S]{kind}, name, settings, &sinkUse{}, commandjson.Discard{}}
}

// AcceptUnknownEnums returns a copy of the declaration for a receiver that adds enum values. A name that the
// reply's type does not declare then reads as the zero value, instead of parking the answer. [Answer.Body]
// still has the name. An undeclared member of a string enum is passed on as it is.
func (d Sink[S, Q, A]) AcceptUnknownEnums() Sink[S, Q, A] {
	d.discard.UnknownEnums = true
	return d
}

// Name is the name under which the operator defines the sink.
func (d Sink[S, Q, A]) Name() string { return d.name }

// MaxAnsweredRequest is the maximum size in bytes of a request whose answer goes to a [Sink.OnAnswer]
// handler. The limit exists because the answer includes a copy of the request.
const MaxAnsweredRequest = model.MaxAnsweredRequest

// Emit sends a request to the sink, as [Context.Emit] sends an event. The id names the destination within the
// sink, and is usually the emitter's own id. An emitter's requests with the same id are sent in order.
func (d Sink[S, Q, A]) Emit(c *Context, id string, request Q) {
	d.admit(c, request)
	c.Emit(To(d.name, id), request)
}

// EmitWithKey is like Emit, but sets an idempotency key as [Context.EmitWithKey] does.
func (d Sink[S, Q, A]) EmitWithKey(c *Context, id string, request Q, key string) {
	d.admit(c, request)
	c.EmitWithKey(To(d.name, id), request, key)
}

// EmitWith is like Emit, with a deadline or an idempotency key:
//
//	Charges.EmitWith(c, c.ID(), charge, entity.EmitOptions{Deadline: c.Time().Add(15 * time.Minute)})
func (d Sink[S, Q, A]) EmitWith(c *Context, id string, request Q, options EmitOptions) {
	d.admit(c, request)
	c.EmitWith(To(d.name, id), request, options)
}

// admit checks that the running handler may send the request, and aborts the handler if not. The sink must be
// declared for the handler's kind, and that kind must have called OnAnswer or WithoutAnswer. With OnAnswer,
// the request must not exceed [MaxAnsweredRequest].
func (d Sink[S, Q, A]) admit(c *Context, request Q) {
	switch {
	case c.Self().Kind != d.Kind():
		c.fail(fmt.Errorf("sink %s is declared for kind %q: declare it for %q too", d.name, d.kind, c.Self().Kind))
	case !d.use.attached.Load():
		c.fail(fmt.Errorf("kind %q emits to sink %s, but its definition calls neither OnAnswer nor WithoutAnswer", d.kind, d.name))
	case d.use.answered.Load() && proto.Size(request) > MaxAnsweredRequest:
		c.fail(model.OverLimit("request to sink "+d.name, "of a request that is answered", proto.Size(request), MaxAnsweredRequest))
	}
}

// Answer is the outcome of one request to a sink or an entity. If an entity has declined it, Declined is a
// [*Rejection].
type Answer[Q, A proto.Message] struct {
	Request Q
	// Reply is the receiver's JSON body, decoded into the message type A. Fields that A lacks are dropped.
	// Reply is never nil. It is empty if the request was declined with a body that cannot be decoded as A.
	Reply A
	// Declined is nil if the receiver accepted the request. Otherwise it says why the receiver declined. A
	// declined request had no effect and is not repeated.
	Declined error
	// Settled is true if the receiver's reply was lost, and an operator decided the request's outcome
	// instead. The answer then has a body only if the operator has supplied one.
	Settled bool
	// ID is the id or the idempotency key under which the receiver knows the request.
	ID string
	// Status, Headers and Body are the raw reply. Header names are in lower case.
	Status  int
	Headers map[string]string
	Body    []byte
	// Expired is true if the request was declined because of its deadline. See [EmitOptions].
	Expired bool
}

// OnAnswer defines the event handler that receives the sink's answers, exactly one for each request. A
// temporary failure or a misconfigured sink does not produce an answer: in those cases the sink retries or
// parks the request.
//
// If the receiver accepted a request, but its body is not an A, or lacks a required value or an enum without a default,
// the answer is parked until you deploy a version that can decode it. An empty body counts as an empty object.
func (d Sink[S, Q, A]) OnAnswer(k *Kind[S], fn func(*Context, S, Answer[Q, A]) error) {
	if fn == nil {
		k.def.Wrong("the answer handler of sink %s is nil", d.name)
	}
	d.use.answered.Store(true)
	d.attach(k, func(r *model.Run, s proto.Message, raw *sinkv1.Answer) error {
		answer, err := decodeAnswer[Q, A](raw, d.discard)
		if err != nil {
			return model.Reject(FailedPrecondition, "UNREADABLE_ANSWER", "the answer of sink %s to call %s cannot be read: %v", d.name, raw.GetEventId(), err)
		}
		return fn((*Context)(r), s.(S), answer)
	})
}

// OnUnknown defines the event handler that receives, in place of an answer, each request that the sink has given up
// although it may have taken effect. A sink with the setting "give_up_after" needs it. Call it after [Sink.OnAnswer].
func (d Sink[S, Q, A]) OnUnknown(k *Kind[S], fn func(*Context, S, UnknownAnswer[Q]) error) {
	onUnknown(k, d.name, fn)
}

// WithoutAnswer declares that the kind does not need the outcome of its requests. Call it instead of
// OnAnswer. If the receiver declines a request, the request's lane is then parked.
func (d Sink[S, Q, A]) WithoutAnswer(k *Kind[S]) { d.attach(k, nil) }

// ForSagas declares that only the kind's sagas need the sink's answers. Call it instead of OnAnswer.
func (d Sink[S, Q, A]) ForSagas(k *Kind[S]) { d.attach(k, nil) }

func (d Sink[S, Q, A]) attach(k *Kind[S], answer model.AnswerFunc) {
	var request Q
	var reply A
	def := k.def
	def.MustBeOpen("sink %s", d.name)
	d.belongs(k, request)
	if !model.Linked(model.TypeOf(request)) || !model.Linked(model.TypeOf(reply)) {
		def.Wrong("the request and the reply of sink %s must be generated messages that are linked into the program", d.name)
		return
	}
	if regexp.MustCompile(`"plain_decimals"\s*:\s*false`).MatchString(d.settings) {
		def.Wrong(`sink %s always gets plain decimals: remove its setting "plain_decimals"`, d.name)
	}
	def.AddSink(&appv1.Sink{
		Name: d.name, Settings: d.settings, Answered: answer != nil, AcceptUnknownEnums: d.discard.UnknownEnums,
		Request: string(proto.MessageName(request)), Reply: string(proto.MessageName(reply)),
	}, answer)
	d.use.attached.Store(true)
}

func decodeAnswer[Q, A proto.Message](raw *sinkv1.Answer, discard commandjson.Discard) (a Answer[Q, A], err error) {
	a = Answer[Q, A]{
		Request: model.TypeOf(a.Request).New().Interface().(Q), Reply: model.TypeOf(a.Reply).New().Interface().(A),
		Declined: whyDeclined(raw), Settled: raw.GetSettled(), ID: raw.GetEventId(),
		Status: int(raw.GetStatus()), Headers: raw.GetHeaders(), Body: raw.GetBody(), Expired: raw.GetExpired(),
	}
	if err := proto.Unmarshal(raw.GetEvent().GetValue(), a.Request); err != nil {
		return a, fmt.Errorf("its request is not a %s: %w", proto.MessageName(a.Request), err)
	}
	model.DropReserved(a.Request)
	fieldtype.Normalize(a.Request)
	defer fieldtype.Normalize(a.Reply)
	return a, model.DecodeReply(raw, discard, a.Reply)
}

func whyDeclined(raw *sinkv1.Answer) error {
	switch {
	case raw.GetTaken():
		return nil
	case raw.GetExpired():
		return errors.New(model.WhyExpired(raw.GetMessage()))
	case raw.GetSettled():
		return errors.New("an operator gave up the call")
	case raw.GetStatus() != 0:
		return fmt.Errorf("the receiver declined the call with status %d", raw.GetStatus())
	}
	return errors.New("the receiver declined the call, or the sink discarded it")
}
