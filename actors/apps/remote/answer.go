package remote

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/textutil"
	"writ/base/wire"
	"writ/base/workerproto"
	sinkv1 "writ/proto/writ/sink/v1"
)

// These headers mark the answer of a sink function. No HTTP response has a header whose name begins with a colon.
const (
	protobufHeader = ":protobuf"
	reasonHeader   = ":reason"
	messageHeader  = ":message"
)

// ReplyHeaders returns the headers of an answer whose body is the reply of a sink function. That body is stored as
// protobuf, so that it survives a deploy that renames a field.
func ReplyHeaders() map[string]string { return map[string]string{protobufHeader: ""} }

// RejectionHeaders returns the headers of the answer to a request that a sink function has rejected.
func RejectionHeaders(r *workerproto.Rejection) map[string]string {
	const maxText = 1024
	return map[string]string{reasonHeader: textutil.Truncate(cmp.Or(r.Reason, "REJECTED"), maxText), messageHeader: textutil.Truncate(r.Message, maxText)}
}

// HasProtobufBody reports whether an answer's body is the reply of a sink function.
func HasProtobufBody(raw *sinkv1.Answer) bool {
	_, binary := raw.GetHeaders()[protobufHeader]
	return binary
}

// FunctionRejection returns the reason and the message with which a sink function has rejected a request, if it has.
func FunctionRejection(raw *sinkv1.Answer) (reason, message string) {
	return raw.GetHeaders()[reasonHeader], raw.GetHeaders()[messageHeader]
}

// withJSONBody converts the reply of a sink function to JSON, as any other receiver would have sent it.
func withJSONBody(raw *sinkv1.Answer, of protoreflect.MessageDescriptor) (_ *sinkv1.Answer, err error) {
	if !HasProtobufBody(raw) || of.Fields().Len() == 0 {
		return raw, nil
	}
	if err := model.CheckUncut(raw); err != nil {
		return nil, fmt.Errorf(`the call took effect, but %w: deploy a reply type without fields, and replay the lane; or supply a reply with "writ sinks settle --happened --reply"`, err)
	}
	reply, err := wire.Read(of, raw.GetBody())
	if err != nil {
		return nil, err
	}
	raw = proto.CloneOf(raw)
	raw.Headers = nil
	raw.Body, err = commandjson.Marshal(protojson.MarshalOptions{UseProtoNames: true}, fieldtype.WithZeros(reply, fieldtype.Zeros(reply, fieldtype.MustBeGiven)))
	return raw, err
}

// sinkAnswer is a sink's answer, with its JSON body converted to a protobuf message. The node converts it, so
// that workers need no JSON mapping for protobuf.
type sinkAnswer struct {
	raw       *sinkv1.Answer
	replyType string
	reply     []byte
}

// sink returns the kind's declaration for the named sink and the given request type, or nil if it has none.
func (k *Kind) sink(name string, request protoreflect.FullName) *Sink {
	for i, s := range k.Sinks {
		if s.Name == name && s.Request.Descriptor().FullName() == request {
			return &k.Sinks[i]
		}
	}
	return nil
}

// answerStep puts a sink's answer into s, which is one of the messages that are sent to a worker, and returns
// s. Like entity.Sink.OnAnswer, it rejects the answer if the kind does not handle it, or if its body cannot
// be decoded.
func (h *call) answerStep(s step, raw *sinkv1.Answer) (step, error) {
	request := raw.GetEvent().MessageName()
	if declared := model.FindRequest(h.kind.Requests, s.source.Kind, string(request)); declared != nil {
		reply, err := model.ReplyAs(declared.GetReply(), raw.GetReplyType(), raw.GetBody())
		if err != nil {
			return s, model.Reject(model.FailedPrecondition, "UNREADABLE_ANSWER", "the answer of %v cannot be read: %v", s.source, err)
		}
		s.name, s.data, s.answer = string(request), raw.GetEvent().GetValue(), &sinkAnswer{raw, declared.GetReply(), reply}
		return s, nil
	}
	sink := h.kind.sink(s.source.Kind, request)
	if sink == nil || !sink.Answered {
		return s, model.Reject(model.NotFound, "UNKNOWN_ANSWER", "kind %q does not handle the answers of sink %s to %s", h.kind.Name, s.source.Kind, request)
	}
	unreadable := func(err error) error {
		return model.Reject(model.FailedPrecondition, "UNREADABLE_ANSWER", "the answer of sink %s to call %s cannot be read: %v", sink.Name, raw.GetEventId(), err)
	}
	converted, err := withJSONBody(raw, sink.Reply.Descriptor())
	if err != nil {
		return s, unreadable(err)
	}
	raw = converted
	reply, err := sink.decodeReply(raw)
	if err != nil {
		return s, unreadable(err)
	}
	s.name, s.data = string(request), raw.GetEvent().GetValue()
	s.answer = &sinkAnswer{raw, string(sink.Reply.Descriptor().FullName()), reply}
	return s, nil
}

// decodeReply converts a receiver's body to protobuf.
func (s *Sink) decodeReply(raw *sinkv1.Answer) ([]byte, error) {
	reply := dynamicpb.NewMessage(s.Reply.Descriptor())
	if err := model.DecodeReply(raw, s.Discard, reply); err != nil {
		return nil, err
	}
	return proto.Marshal(reply)
}

func (a *sinkAnswer) encode(f *workerproto.Frame) *workerproto.SinkAnswer {
	if a == nil {
		return nil
	}
	raw := a.raw
	out := &workerproto.SinkAnswer{
		Reply: f.AddMessage(a.replyType, a.reply), Settled: raw.GetSettled(), ID: raw.GetEventId(), Status: raw.GetStatus(),
		Headers: raw.GetHeaders(), Body: f.Add(raw.GetBody()),
	}
	switch {
	case raw.GetTaken():
	case raw.GetReason() != "":
		out.Declined, out.Expired, out.Unknown = raw.GetReason(), raw.GetExpired(), raw.GetUnknown()
		out.Rejection = &workerproto.Rejection{Code: raw.GetCode(), Reason: raw.GetReason(), Message: raw.GetMessage(), Details: raw.GetDetails()}
	case raw.GetExpired():
		out.Declined, out.Expired = model.WhyExpired(raw.GetMessage()), true
	case raw.GetSettled():
		out.Declined = "an operator gave up the call"
	case raw.GetHeaders()[reasonHeader] != "":
		out.Declined = raw.GetHeaders()[reasonHeader]
	case raw.GetStatus() != 0:
		out.Declined = fmt.Sprintf("the receiver declined the call with status %d", raw.GetStatus())
	default:
		out.Declined = "the receiver declined the call, or the sink discarded it"
	}
	return out
}
