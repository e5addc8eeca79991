package actors

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	writv1 "writ/proto/writ/v1"
)

// queryIn returns the saga's query that a delivery carries, or nil.
func queryIn(lane *nodev1.DeliverRequest) *recordv1.Row {
	if events := lane.GetRows(); len(events) == 1 && events[0].GetRequest().GetQuery() {
		return events[0]
	}
	return nil
}

// answerQueries is DeliverBatch for a batch of sagas' queries, each of which is a linearizable read.
func (r *Runtime) answerQueries(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(int, *nodev1.DeliverResponse, error)) error {
	answers, errs := make([]*sinkv1.Answer, len(req.GetLanes())), make([]error, len(req.GetLanes()))
	var reads sync.WaitGroup
	for i, lane := range req.GetLanes() {
		reads.Go(func() { answers[i], errs[i] = r.answerQuery(ctx, req.GetShard(), queryIn(lane)) })
	}
	reads.Wait()
	if !slices.Contains(errs, nil) {
		return errs[0] // fail the whole batch, so that the caller looks for the leader
	}
	for i, err := range errs {
		if err != nil {
			answered(i, nil, err)
		} else {
			answered(i, &nodev1.DeliverResponse{Answer: answers[i]}, nil)
		}
	}
	return nil
}

func (r *Runtime) answerQuery(ctx context.Context, shard uint32, event *recordv1.Row) (*sinkv1.Answer, error) {
	to := event.GetDestination()
	if event == nil || to.GetTenant() != event.GetSource().GetTenant() {
		return nil, model.Errorf(model.Invalid, "a batch of queries has another event, or a query for another tenant")
	}
	return r.node.AnswerQuery(event, func() (*writv1.ReadResponse, error) {
		res, err := r.Forward(ctx, &nodev1.ForwardRequest{Shard: shard, Tenant: to.GetTenant(), Call: &nodev1.ForwardRequest_Read{Read: &writv1.ReadRequest{
			Entity: &writv1.EntityRef{Kind: to.GetKind(), Id: to.GetId()},
			Query:  &anypb.Any{TypeUrl: "type.googleapis.com/" + event.GetEvent().GetType(), Value: event.GetEvent().GetData()},
		}}})
		return res.GetRead(), err
	})
}
