package activation

import (
	"context"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/actors/apps/remote"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/base/commandjson"
	"writ/base/model"
	"writ/base/wire"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

// This file reserves the memory of messages that are far larger once they are decoded, such as those with long lists.

// decodedCopies is how many of the copies of a message are decoded.
const decodedCopies = 2

// weight returns the size with which a message counts against the budget, given its encoded and its decoded size.
func weight(encoded int, decoded int64) int64 { return max(int64(encoded), decoded/decodedCopies) }

// weightOfState returns the weight of an encoded state. The kind may be nil.
func weightOfState(def *model.Definition, data []byte) int64 {
	if def == nil || len(data) < wire.Tiny {
		return int64(len(data))
	}
	return weight(len(data), wire.Memory(def.NewState().ProtoReflect().Type(), data))
}

// stateScale turns the size of an entity's state into its weight.
type stateScale struct{ size, weight int64 }

// weigh returns the weight of a new state. Most commands change little, so it measures the state again only once its
// size has changed by an eighth.
func (s *stateScale) weigh(def *model.Definition, data []byte) int64 {
	size := int64(len(data))
	if size < wire.Tiny || 8*max(size-s.size, s.size-size) > s.size {
		*s = stateScale{size, weightOfState(def, data)}
		return s.weight
	}
	return s.weight * size / s.size
}

// reserveRequest waits for the memory of a decoded command or query. It returns no loan for one that the gateway's limit
// on bytes in flight covers.
func (n *Node) reserveRequest(ctx context.Context, what string, ref model.Ref, h *model.Handler, payload []byte) (*admission.Loan, error) {
	decoded := wire.Memory(h.Type, payload)
	if decoded < copies*int64(len(payload))+admission.LargeWork {
		return nil, nil //nolint:nilnil // a nil loan is an empty one
	}
	if limit := n.cfg.Limits.DecodedCommand; decoded > int64(limit) {
		return nil, config.TooLarge("decoded "+what, "DecodedCommand", int(decoded), limit)
	}
	loan := n.memory.Requests().Await(ctx, ref, decodedCopies*decoded)
	if loan == nil {
		return nil, n.errNoMemory("the " + what)
	}
	return loan, nil
}

func (n *Node) errNoMemory(what string) error {
	return model.Errorf(model.NotExecuted, "node %s has no memory free for %s: retry", n.cfg.Node, what).Retry(retryResult)
}

// CheckDecoded is like checkResult, for a stored message that is about to be decoded. It implements model.MemoryGuard.
func (m *memory) CheckDecoded(encoded int, decoded int64) error {
	if size := weight(encoded, decoded); size > int64(encoded) {
		return m.checkLoaded(size, "the decoded message")
	}
	return nil
}

// checkStored calls CheckDecoded for a message of a handler.
func (m *memory) checkStored(h *model.Handler, data []byte) error {
	return m.CheckDecoded(len(data), wire.StoredMemory(h.Type, data))
}

// checkCarried calls CheckDecoded for the reply or the command within one of Writ's own events.
func (m *memory) checkCarried(event *recordv1.Row) error {
	data := event.GetEvent().GetData()
	if len(data) < wire.Tiny || m.a.def == nil {
		return nil
	}
	switch protoreflect.FullName(event.GetEvent().GetType()) {
	case proto.MessageName((*sinkv1.Answer)(nil)):
		answer := new(sinkv1.Answer)
		_ = proto.Unmarshal(data, answer) // its reader reports that
		return m.CheckDecoded(len(data), m.a.replyMemory(event.GetSource().GetKind(), answer))
	case proto.MessageName((*sourcev1.Command)(nil)):
		carried := new(sourcev1.Command)
		_ = proto.Unmarshal(data, carried) // its reader reports that
		if h := m.a.def.Command(typeName(carried.GetCommand())); h != nil {
			return m.checkStored(h, carried.GetCommand().GetValue())
		}
	}
	return nil
}

// replyMemory estimates the memory for decoding the reply of a sink or an entity.
func (a *activation) replyMemory(from string, answer *sinkv1.Answer) int64 {
	body, name, ofFunction := answer.GetBody(), protoreflect.FullName(answer.GetReplyType()), remote.HasProtobufBody(answer)
	if ofFunction {
		name = a.def.SinkReplies[model.SinkRequest{Sink: from, Type: typeName(answer.GetEvent())}]
	} else if name == "" {
		parsed, decoded := commandjson.Costs(body)
		return int64(parsed) + decoded
	}
	switch t, err := a.cfg.Registry.Types(a.ref.Kind).FindMessageByName(name); {
	case err != nil:
		return 0
	case ofFunction: // it is converted to JSON and back
		return decodedCopies * wire.Measure(t.Descriptor(), body).Expanded()
	default:
		return wire.Memory(t, body)
	}
}

// jsonBytes estimates the memory for converting an event to a sink's JSON, beyond its WorkBytes.
func (n *Node) jsonBytes(event *recordv1.Row) int64 {
	data := event.GetEvent().GetData()
	if len(data) < wire.Tiny {
		return 0
	}
	t, err := n.cfg.Registry.Types(event.GetSource().GetKind()).FindMessageByName(protoreflect.FullName(event.GetEvent().GetType()))
	if err != nil {
		return 0 // the sink reports that
	}
	return max(0, max(wire.StoredMemory(t, data), wire.Measure(t.Descriptor(), data).JSON())-WorkBytes(int64(len(data))))
}
