package gateway

import (
	"context"
	"sync"

	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

// maxResponseBytes is the size of the replies to queries after which a response of DeliverBatch takes no more.
const maxResponseBytes = 1 << 20

func replyBytes(a *nodev1.LaneAnswer) int { return len(a.GetAnswer().GetAnswer().GetBody()) }

// DeliverBatch receives the events of many lanes, and streams each lane's answer as soon as it is ready.
func (s *NodeService) DeliverBatch(req *nodev1.DeliverBatchRequest, stream grpc.ServerStreamingServer[nodev1.DeliverBatchResponse]) error {
	count := len(req.GetLanes())
	for _, batch := range req.GetBundle() {
		count += len(batch.GetLanes()) + 1
	}
	answers := make(chan *nodev1.LaneAnswer, count)
	var sending sync.WaitGroup
	defer sending.Wait()
	defer close(answers)
	sending.Go(func() {
		for first := range answers {
			resp := &nodev1.DeliverBatchResponse{Answers: []*nodev1.LaneAnswer{first}}
			for size := replyBytes(first); len(answers) > 0 && size < maxResponseBytes; {
				next := <-answers
				resp.Answers = append(resp.Answers, next)
				size += replyBytes(next)
			}
			_ = stream.Send(resp) // a failure cancels the stream's context, which ends the batch
		}
	})
	if len(req.GetBundle()) > 0 {
		s.deliverBundle(stream.Context(), req.GetBundle(), answers)
		return nil
	}
	return s.status(s.deliver(stream.Context(), req, func(lane int, answer *nodev1.DeliverResponse, err error) {
		answers <- &nodev1.LaneAnswer{Lane: uint32(lane), Answer: answer, Trouble: s.laneStatus(err)}
	}))
}

func (s *NodeService) laneStatus(err error) *spb.Status { return status.Convert(s.status(err)).Proto() }

func (s *NodeService) deliver(ctx context.Context, req *nodev1.DeliverBatchRequest, answered route.Answered) error {
	ref, err := route.BatchRef(req)
	if err != nil {
		return err
	}
	if err := s.check(req.GetClusterId(), req.GetShard(), ref); err != nil {
		return err
	}
	leave, _, err := s.gate.Enter(ctx, "", req)
	if err != nil {
		return err
	}
	// The admission gate limits the requests in progress on this node. Release the batch's share of that
	// limit as soon as the first lane is answered, because by then the runtime's own limits cover all of its
	// lanes. Otherwise one hanging lane would hold the whole share, which forwarded commands need too.
	left := sync.OnceFunc(leave)
	defer left()
	return s.cfg.Executor.DeliverBatch(ctx, req, func(lane int, answer *nodev1.DeliverResponse, err error) {
		left()
		answered(lane, answer, err)
	})
}

// deliverBundle delivers the batches concurrently, so that a slow or refused batch does not delay the others.
func (s *NodeService) deliverBundle(ctx context.Context, batches []*nodev1.DeliverBatchRequest, answers chan<- *nodev1.LaneAnswer) {
	var each sync.WaitGroup
	for i, batch := range batches {
		each.Go(func() {
			end := &nodev1.LaneAnswer{Batch: uint32(i), End: true}
			defer func() {
				// Recover here, because the server's interceptor only catches panics in the handler's own
				// goroutine.
				if p := recover(); p != nil {
					end.Trouble = s.laneStatus(recovered(s.cfg.Logger, nodev1.NodeService_DeliverBatch_FullMethodName, p))
				}
				answers <- end
			}()
			end.Trouble = s.laneStatus(s.deliver(ctx, batch, func(lane int, answer *nodev1.DeliverResponse, err error) {
				answers <- &nodev1.LaneAnswer{Batch: uint32(i), Lane: uint32(lane), Answer: answer, Trouble: s.laneStatus(err)}
			}))
		})
	}
	each.Wait()
}
