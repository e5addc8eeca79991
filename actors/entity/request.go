package entity

import (
	"cmp"
	"fmt"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// These are reasons with which Writ itself declines a request, which then has had no effect. It also uses [Invalid],
// [Denied] and [TooLarge].
const (
	// RequestExpired means that the request's deadline came first.
	RequestExpired = model.RequestExpired
	// RequestSkipped means that an operator has skipped the request, given it up, or settled it as failed.
	RequestSkipped = model.RequestSkipped
	// RequestDeclined means that a sink has declined a saga's request without naming a reason. The detail "status"
	// holds the receiver's status, if there is one.
	RequestDeclined = model.RequestDeclined
)

// Requester declares that a kind with state S sends the command C to other entities, and handles their answers
// itself. A saga needs no Requester: see [Command.Request].
type Requester[S, C, R proto.Message] struct {
	declared[S]
	to       string
	attached *atomic.Bool
}

// NewRequester declares requests for the kind that sends them. Its definition must call [Requester.OnAnswer].
//
//	var Reservations = entity.NewRequester(Orders, Reserve)
func NewRequester[S, D, C, R proto.Message](kind Name[S], command Command[D, C, R]) Requester[S, C, R] {
	return Requester[S, C, R]{declared[S]{kind}, command.Kind(), &atomic.Bool{}}
}

// Emit sends the command to an entity, which runs its ordinary handler once. If that handler answers
// [Context.NotYet], the request is repeated later, and other requests and events can overtake it. The command can have
// [MaxAnsweredRequest] bytes, and its reply 1 MiB.
func (d Requester[S, C, R]) Emit(c *Context, id string, command C) {
	d.EmitWith(c, id, command, EmitOptions{})
}

// EmitWith is like Emit, with a deadline or a key.
func (d Requester[S, C, R]) EmitWith(c *Context, id string, command C, options EmitOptions) {
	if c.Self().Kind != d.Kind() || !d.attached.Load() {
		c.fail(fmt.Errorf("kind %q requests %s, but has no handler for the answer: call NewRequester and OnAnswer for this kind", c.Self().Kind, proto.MessageName(command)))
	}
	c.EmitWith(To(d.to, id), command, options)
}

// OnAnswer defines the event handler that receives the answer to each request whose outcome is known. [Context.Source]
// is the entity that has answered.
func (d Requester[S, C, R]) OnAnswer(k *Kind[S], fn func(*Context, S, Answer[C, R]) error) {
	var command C
	var reply R
	k.def.MustBeOpen("a request to %s", d.to)
	d.belongs(k, command)
	if fn == nil || !model.Linked(model.TypeOf(command)) || !model.Linked(model.TypeOf(reply)) {
		k.def.Wrong("a request to kind %q needs a handler, and a command and a reply that are generated messages", d.to)
		return
	}
	d.attached.Store(true)
	declared := &appv1.Request{Kind: d.to, Command: model.NameOf(model.TypeOf(command)), Reply: model.NameOf(model.TypeOf(reply)), Unknown: appv1.Request_PARK}
	k.def.AddRequest(declared, func(r *model.Run, s proto.Message, raw *sinkv1.Answer) error {
		c := (*Context)(r)
		a := Answer[C, R]{Expired: raw.GetExpired()}
		if !raw.GetTaken() {
			a.Declined = (&Rejection{Code: Code(raw.GetCode()), Reason: raw.GetReason(), Message: raw.GetMessage()}).With(raw.GetDetails())
		}
		a.Request, a.Reply = model.TypeOf(command).New().Interface().(C), model.TypeOf(reply).New().Interface().(R)
		data, err := model.ReplyAs(declared.GetReply(), raw.GetReplyType(), raw.GetBody())
		if err = cmp.Or(err, decodeKnown(raw.GetEvent().GetValue(), a.Request), decodeKnown(data, a.Reply)); err != nil {
			return c.Reject(FailedPrecondition, "UNREADABLE_ANSWER", "the answer of %v cannot be read: %v", c.Source(), err)
		}
		return fn(c, s.(S), a)
	})
}

// UnknownAnswer says that a request may or may not have taken effect, for example because the entity has deferred its
// reply and never completed it, or because a sink has given it up.
type UnknownAnswer[C proto.Message] struct {
	Request C
	// Reason is stable, such as REPLY_TIMEOUT or GIVEN_UP. Message is for people.
	Reason, Message string
}

// OnUnknown defines the event handler that receives an unknown outcome in place of an answer. Without one, such an
// outcome parks its lane. Call it after [Requester.OnAnswer].
func (d Requester[S, C, R]) OnUnknown(k *Kind[S], fn func(*Context, S, UnknownAnswer[C]) error) {
	onUnknown(k, d.to, fn)
}

func onUnknown[S, C proto.Message](k *Kind[S], to string, fn func(*Context, S, UnknownAnswer[C]) error) {
	var command C
	k.def.MustBeOpen("a request to %s", to)
	k.def.AddUnknown(to, string(proto.MessageName(command)), fn == nil, func(r *model.Run, s proto.Message, raw *sinkv1.Answer) error {
		c := (*Context)(r)
		a := UnknownAnswer[C]{model.TypeOf(command).New().Interface().(C), raw.GetReason(), raw.GetMessage()}
		if err := decodeKnown(raw.GetEvent().GetValue(), a.Request); err != nil {
			return c.Reject(FailedPrecondition, "UNREADABLE_ANSWER", "the answer of %v cannot be read: %v", c.Source(), err)
		}
		return fn(c, s.(S), a)
	})
}

// decodeKnown decodes the fields that m has, as a client reads a reply.
func decodeKnown(data []byte, m proto.Message) error {
	err := proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, m)
	fieldtype.Normalize(m)
	return err
}
