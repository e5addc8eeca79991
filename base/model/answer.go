package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/commandjson"
	appv1 "writ/proto/writ/app/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// MaxAnsweredRequest limits the bytes of a request whose answer goes to a handler, because that answer includes a copy.
const MaxAnsweredRequest = 64 << 10

// MaxMessage limits the bytes of a saga's command, of each of its requests and signals, and of the reply of an entity or
// a sink to a request.
const MaxMessage = 1 << 20

const answerEvent = "writ.sink.v1.Answer"

// SinkRequest names one type of request to one sink.
type SinkRequest struct{ Sink, Type string }

// AnswerFunc handles the answers to one type of request to a sink or an entity.
type AnswerFunc func(r *Run, state proto.Message, raw *sinkv1.Answer) error

// AddSink records that the kind sends one type of request to a sink. The function is nil if the kind needs no answer.
func (d *Definition) AddSink(sink *appv1.Sink, answer AnswerFunc) {
	request := SinkRequest{sink.GetName(), sink.GetRequest()}
	d.sinks = append(d.sinks, sink)
	d.SinkReplies[request] = protoreflect.FullName(sink.GetReply())
	d.SinkDiscards[request] = commandjson.Discard{UnknownEnums: sink.GetAcceptUnknownEnums()}
	d.onAnswer("sink", request, answer)
	if answer != nil {
		d.unknowns[request] = nil
	}
	if sink.GetHandlesUnknown() {
		d.unknowns[request] = answer
	}
}

// MissesUnknowns reports whether the kind handles answers of a sink, but not the unknown outcomes of the same requests.
func (d *Definition) MissesUnknowns(sink string) bool {
	return slices.ContainsFunc(d.sinks, func(s *appv1.Sink) bool { return s.GetName() == sink && s.GetAnswered() && !s.GetHandlesUnknown() })
}

// AddRequest records a request and the handler of its answers. That handler also gets unknown outcomes, unless the
// declaration parks them.
func (d *Definition) AddRequest(r *appv1.Request, answer AnswerFunc) {
	if !ValidName(r.GetKind()) {
		d.Wrong("request %s goes to %.64q, which is not the name of a kind", r.GetCommand(), r.GetKind())
	}
	d.Requests = append(d.Requests, r)
	call := SinkRequest{r.GetKind(), r.GetCommand()}
	d.onAnswer("kind", call, answer)
	d.unknowns[call] = answer
	if r.GetUnknown() == appv1.Request_PARK {
		d.unknowns[call] = nil
	}
}

// AddUnknown adds the handler of the unknown outcomes of a request to a kind or a sink, which would otherwise park.
func (d *Definition) AddUnknown(kind, command string, missing bool, unknown AnswerFunc) {
	call := SinkRequest{kind, command}
	if earlier, answered := d.unknowns[call]; missing || !answered || earlier != nil {
		d.Wrong("the unknown outcomes of request %s need one handler, which is defined after OnAnswer", command)
		return
	}
	if r := FindRequest(d.Requests, kind, command); r != nil {
		r.Unknown = appv1.Request_HANDLE
	}
	for _, s := range d.sinks {
		s.HandlesUnknown = s.GetHandlesUnknown() || call == SinkRequest{s.GetName(), s.GetRequest()}
	}
	d.unknowns[call] = unknown
}

// onAnswer records the handler of the answers to one type of request. "what" is "sink" or "kind".
func (d *Definition) onAnswer(what string, call SinkRequest, answer AnswerFunc) {
	if _, twice := d.calls[call]; twice {
		d.Wrong("request %s to %s %s is defined twice", call.Type, what, call.Sink)
	}
	d.calls[call] = answer
	if answer != nil {
		d.answers = &Handler{Type: TypeOf((*sinkv1.Answer)(nil)), Func: d.answer}
	}
}

// SinkMessages returns the full names of the requests and replies of the kind's declared sinks.
func (d *Definition) SinkMessages() (names []string) {
	for _, s := range d.sinks {
		names = append(names, s.GetRequest(), s.GetReply())
	}
	return names
}

// WantsAnswer reports whether the kind has a handler for the answers that the named sink gives to requests of
// the named message type.
func (d *Definition) WantsAnswer(sink, request string) bool {
	if answer, declared := d.calls[SinkRequest{sink, request}]; declared {
		return answer != nil
	}
	return d.events[answerEvent] != nil
}

// answer handles the event in which a sink reports the outcome of a request. It calls the entity.Sink.OnAnswer
// handler for that sink and request type. If there is none, it calls the kind's ordinary event handler for
// sinkv1.Answer.
func (d *Definition) answer(r *Run, state, event proto.Message) (proto.Message, error) {
	raw := event.(*sinkv1.Answer)
	call := SinkRequest{r.source.Kind, string(raw.GetEvent().MessageName())}
	if unknown, isRequest := d.unknowns[call]; isRequest && raw.GetUnknown() {
		if unknown == nil {
			return nil, Reject(FailedPrecondition, "UNHANDLED_UNKNOWN", "request %s to %v may have taken effect (%s), and kind %q has no handler for unknown outcomes: "+
				"deploy one and replay the lane, or find out what has happened and skip the answer", call.Type, r.source, raw.GetReason(), d.name)
		}
		return nil, unknown(r, state, raw)
	}
	if answer := d.calls[call]; answer != nil {
		return nil, answer(r, state, raw)
	}
	if h := d.events[answerEvent]; h != nil {
		return h.Func(r, state, event)
	}
	return nil, Reject(NotFound, "UNKNOWN_ANSWER", "kind %q does not handle the answers of sink %s to %s", d.name, call.Sink, call.Type)
}

// FindRequest returns the declaration of a command to a kind, or nil.
func FindRequest(declared []*appv1.Request, kind, command string) *appv1.Request {
	for _, r := range declared {
		if r.GetKind() == kind && r.GetCommand() == command {
			return r
		}
	}
	return nil
}

// ReplyAs returns the bytes of a reply for a handler that expects the message "want". It accepts a message that has
// moved to another package, and one whose type is not known.
func ReplyAs(want, have string, data []byte) ([]byte, error) {
	switch {
	case want == NoInput:
		return nil, nil
	case want == "" || have == "" || protoreflect.FullName(want).Name() == protoreflect.FullName(have).Name():
		return data, nil
	}
	return nil, fmt.Errorf("the handler takes a %s, but the message is a %s", want, have)
}

// DecodeReply decodes the JSON body of a sink's answer. Its error says why the answer must be parked.
func DecodeReply(raw *sinkv1.Answer, discard commandjson.Discard, reply proto.Message) error {
	switch {
	case raw.GetCut() && len(raw.GetBody())+len(raw.GetEvent().GetValue()) == 0:
		return errors.New("its request and its reply did not fit into a record")
	case reply.ProtoReflect().Descriptor().Fields().Len() == 0:
	case !raw.GetTaken():
		commandjson.DeclinedReply(raw.GetBody(), reply)
	default:
		if err := discard.Reply(raw.GetBody(), reply); err != nil {
			return fmt.Errorf(`the call took effect, but its body is not a %s (%w): deploy a reply type that fits, or one without fields, and replay the lane; `+
				`or correct the reply with "writ sinks settle --happened --reply"`, proto.MessageName(reply), cmp.Or(CheckUncut(raw), err))
		}
	}
	return nil
}

// CheckUncut returns an error if a part of the reply in a sink's answer is missing.
func CheckUncut(raw *sinkv1.Answer) error {
	switch {
	case !raw.GetCut():
		return nil
	case raw.GetSize() > MaxMessage:
		return fmt.Errorf("the reply is too large: it has %d bytes, and the limit is %d", raw.GetSize(), MaxMessage)
	}
	return fmt.Errorf("the reply is too large or broke off: it was cut after %d bytes, and the limit is %d", len(raw.GetBody()), MaxMessage)
}

// WhyExpired returns the text that a handler gets for a request whose deadline has passed. lastError may be empty.
func WhyExpired(lastError string) string {
	const text = "not sent: its deadline has passed"
	if lastError == "" {
		return text
	}
	return text + "; the last error was: " + lastError
}
