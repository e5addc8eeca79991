package entityext

import (
	"cmp"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"writ/base/commandjson"
	sinkv1 "writ/proto/writ/sink/v1"
)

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
