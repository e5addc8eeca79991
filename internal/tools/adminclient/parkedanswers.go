package adminclient

import (
	"context"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// ParkedAnswer is the answer to a call that took effect, which the emitter has refused.
type ParkedAnswer struct {
	// Call holds only the call's names.
	*sinkv1.Call
	// Lane leads from the sink to the emitter.
	Lane Lane
}

// ParkedAnswers lists those of a sink.
func ParkedAnswers(ctx context.Context, admin nodev1.AdminServiceClient, name string) (answers []ParkedAnswer, err error) {
	err = EachLane(ctx, admin, &nodev1.ListLanesRequest{ParkedOnly: true, Filter: &nodev1.LaneFilter{SourceKind: name}}, func(l Lane) error {
		if l.Info.GetLane().GetStatus() != recordv1.Lane_PARKED {
			return nil
		}
		shown, err := admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: l.name(), Limit: 1, Payloads: true})
		for _, row := range shown.GetRows() {
			if answer := new(sinkv1.Answer); proto.Unmarshal(row.GetEvent().GetData(), answer) == nil && answer.GetTaken() {
				emitter := l.Info.GetDestination()
				answers = append(answers, ParkedAnswer{&sinkv1.Call{
					EventId: answer.GetEventId(), IdempotencyKey: answer.GetIdempotencyKey(),
					SourceKind: emitter.GetKind(), SourceId: emitter.GetId(), LaneSequence: row.GetLaneSequence(),
				}, l})
			}
		}
		return err
	})
	return answers, err
}

// CallLane returns the lane on which the call was sent, with only its two ends.
func (a ParkedAnswer) CallLane() Lane {
	return Lane{Info: &nodev1.LaneInfo{Source: a.Lane.Info.GetDestination(), Destination: a.Lane.Info.GetSource()}}
}

// Correct delivers the answer with another reply.
func (a ParkedAnswer) Correct(ctx context.Context, admin nodev1.AdminServiceClient, reply []byte, dryRun bool) error {
	_, err := admin.ChangeLane(ctx, &nodev1.ChangeLaneRequest{
		Lane: a.Lane.name(), Verb: nodev1.ChangeLaneRequest_REPLAY, Sequence: a.GetLaneSequence(), Reply: reply, DryRun: dryRun,
	})
	return err
}

func (l Lane) name() *nodev1.LaneName {
	return &nodev1.LaneName{Source: l.Info.GetSource(), Destination: l.Info.GetDestination()}
}
