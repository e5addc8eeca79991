package entity

import (
	"cmp"
	"fmt"
	"sync/atomic"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/entityext"
	"writ/base/fieldtype"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// These are reasons with which Writ itself declines a request, which then has had no effect. It also uses [Invalid],
// [Denied] and [TooLarge].
const (
	// RequestExpired means that the request's deadline came first.
	RequestExpired = "REQUEST_EXPIRED"
	// RequestSkipped means that an operator has skipped the request, given it up, or settled it as failed.
	RequestSkipped = "REQUEST_SKIPPED"
	// RequestDeclined means that a sink has declined a saga's request without naming a reason. The detail "status"
	// holds the receiver's status, if there is one.
	RequestDeclined = "REQUEST_DECLINED"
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
	if c.self.Kind != d.Kind() || !d.attached.Load() {
		c.fail(fmt.Errorf("kind %q requests %s, but has no handler for the answer: call NewRequester and OnAnswer for this kind", c.self.Kind, proto.MessageName(command)))
	}
	c.EmitWith(To(d.to, id), command, options)
}

// OnAnswer defines the event handler that receives the answer to each request whose outcome is known. [Context.Source]
// is the entity that has answered.
func (d Requester[S, C, R]) OnAnswer(k *Kind[S], fn func(*Context, S, Answer[C, R]) error) {
	var command C
	var reply R
	k.def.mustBeOpen("a request to " + d.to)
	d.belongs(k, command)
	if fn == nil || !linked(messageType(command)) || !linked(messageType(reply)) {
		k.def.wrong("a request to kind %q needs a handler, and a command and a reply that are generated messages", d.to)
		return
	}
	d.attached.Store(true)
	declared := &appv1.Request{Kind: d.to, Command: nameOf(messageType(command)), Reply: nameOf(messageType(reply)), Unknown: appv1.Request_PARK}
	k.def.addRequest(declared, func(c *Context, s proto.Message, raw *sinkv1.Answer) error {
		a := Answer[C, R]{Expired: raw.GetExpired()}
		if !raw.GetTaken() {
			a.Declined = (&Rejection{Code: Code(raw.GetCode()), Reason: raw.GetReason(), Message: raw.GetMessage()}).With(raw.GetDetails())
		}
		a.Request, a.Reply = messageType(command).New().Interface().(C), messageType(reply).New().Interface().(R)
		data, err := entityext.ReplyAs(declared.GetReply(), raw.GetReplyType(), raw.GetBody())
		if err = cmp.Or(err, decodeKnown(raw.GetEvent().GetValue(), a.Request), decodeKnown(data, a.Reply)); err != nil {
			return c.Reject(FailedPrecondition, "UNREADABLE_ANSWER", "the answer of %v cannot be read: %v", c.source, err)
		}
		return fn(c, s.(S), a)
	})
}

// UnknownAnswer says that a request may or may not have taken effect, for example because the entity has deferred its
// reply and never completed it.
type UnknownAnswer[C proto.Message] struct {
	Request C
	// Reason is stable, such as REPLY_TIMEOUT. Message is for people.
	Reason, Message string
}

// OnUnknown defines the event handler that receives an unknown outcome in place of an answer. Without one, such an
// outcome parks its lane. Call it after [Requester.OnAnswer].
func (d Requester[S, C, R]) OnUnknown(k *Kind[S], fn func(*Context, S, UnknownAnswer[C]) error) {
	var command C
	k.def.mustBeOpen("a request to " + d.to)
	call := sinkCall{d.to, proto.MessageName(command)}
	if earlier, answered := k.def.unknowns[call]; fn == nil || !answered || earlier != nil {
		k.def.wrong("the unknown outcomes of request %s need one handler, which is defined after OnAnswer", call.request)
		return
	}
	entityext.FindRequest(entityext.Of(k.def).Requests, d.to, string(call.request)).Unknown = appv1.Request_HANDLE
	k.def.unknowns[call] = func(c *Context, s proto.Message, raw *sinkv1.Answer) error {
		a := UnknownAnswer[C]{messageType(command).New().Interface().(C), raw.GetReason(), raw.GetMessage()}
		if err := decodeKnown(raw.GetEvent().GetValue(), a.Request); err != nil {
			return c.Reject(FailedPrecondition, "UNREADABLE_ANSWER", "the answer of %v cannot be read: %v", c.source, err)
		}
		return fn(c, s.(S), a)
	}
}

// addRequest records a request and the handler of its answers. That handler also gets unknown outcomes, unless the
// declaration parks them.
func (d *Definition) addRequest(r *appv1.Request, answer answerFunc) {
	if !validKindName(r.GetKind()) {
		d.wrong("request %s goes to %.64q, which is not the name of a kind", r.GetCommand(), r.GetKind())
	}
	entityext.Of(d).Requests = append(entityext.Of(d).Requests, r)
	call := sinkCall{r.GetKind(), protoreflect.FullName(r.GetCommand())}
	d.onAnswer("kind", call, answer)
	d.unknowns[call] = answer
	if r.GetUnknown() == appv1.Request_PARK {
		d.unknowns[call] = nil
	}
}

// mustBeOpen panics if the kind is registered, because its definition is then read without a lock.
func (d *Definition) mustBeOpen(what string) {
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: %s is defined after kind %q was registered: define all of a kind before NewRegistry", what, d.name))
	}
}

// decodeKnown decodes the fields that m has, as a client reads a reply.
func decodeKnown(data []byte, m proto.Message) error {
	err := proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, m)
	fieldtype.Normalize(m)
	return err
}
