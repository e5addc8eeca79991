package sink

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"writ/actors/entity"
	"writ/internal/base/util/protoref"
	"writ/internal/base/workerproto"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// An orphan is an attempt that a worker holds for no node, for example after it has been absent. Workers list their
// orphans in each pong. The ledger alone decides what one is worth, so the rules hold across changes of leader.

// maxReviews limits the orphans whose lanes are being looked up at once.
const maxReviews = 32

// stamp travels with an attempt. It has what the ledger forgets when the call is repeated or ends.
type stamp struct {
	cluster         string
	epoch, position uint64 // of the event
	began           int64
}

const stampLayout = "%s %d %d %d"

func (s stamp) String() string {
	return fmt.Sprintf(stampLayout, s.cluster, s.epoch, s.position, s.began)
}

// stampOf returns an orphan's stamp. It is zero if a node of version 0.9.0 has started the attempt.
func stampOf(o workerproto.Orphan) (s stamp) {
	if _, err := fmt.Sscanf(o.Stamp, stampLayout, &s.cluster, &s.epoch, &s.position, &s.began); err != nil {
		return stamp{}
	}
	return s
}

// orphansOf returns the orphans in an event's lane.
func (s *Set) orphansOf(row *recordv1.Row) []workerproto.Orphan {
	from, to := row.GetSource(), row.GetDestination()
	return s.cfg.Workers.OrphansOf(workerproto.Lane{
		Sink: to.GetKind(), ID: to.GetId(), Tenant: from.GetTenant(), Source: workerproto.Address{Kind: from.GetKind(), ID: from.GetId()},
	})
}

// counts reports whether an orphan is to be taken over for its pending call. A success always is. Anything else says
// nothing about a repetition, so it counts only as the latest attempt, whose outcome is still open.
func counts(o workerproto.Orphan, call *sinkv1.Call) bool {
	began := stampOf(o).began
	switch {
	case hasVerdict(call):
		return false
	case o.State == workerproto.Replied:
		return true
	case o.Attempt != call.GetAttempts() || began != 0 && began != call.GetLastAt():
		return false
	case isUnanswered(call):
		return true
	case o.State == workerproto.Failed, o.State == workerproto.Running && call.GetGivenUp():
		return false
	}
	return call.GetInDoubt() && !call.GetPostponed() && call.GetState() != sinkv1.Call_REFUSED
}

// adoptOrphan returns the orphan that the call is to take over, if there is one. It makes the call unanswered again.
func (c *pendingCall) adoptOrphan() (chosen workerproto.Orphan, found bool) {
	row, call := c.Rows[0], c.call
	if row.GetDirect().GetAnswer() != nil {
		return chosen, false
	}
	for _, o := range c.set.orphansOf(row) {
		if chosen.State != workerproto.Replied && counts(o, call) && c.tickets(new(c.sink.envelope(row))).includes(o) {
			chosen, found = o, true
		}
	}
	if !found {
		return chosen, false
	}
	c.cfg.Workers.Unlist(chosen)
	if began := stampOf(chosen).began; call.GetRepeated() && began != 0 && (call.GetFirstAt() == 0 || began < call.GetFirstAt()) {
		c.set.overdue.contradict(callOf(row), call.GetEventId(), true)
	}
	call.State, call.Reason = sinkv1.Call_OPEN, noReplyRecorded
	call.InDoubt = true
	call.Settled, call.Postponed = false, false
	return chosen, true
}

// WatchWorkers acts on the free places and the orphans that workers report, until ctx ends.
func (s *Set) WatchWorkers(ctx context.Context) {
	var reviewing sync.WaitGroup
	defer reviewing.Wait()
	reviewing.Go(func() {
		for receive(ctx, s.cfg.Workers.OrphansListed()) {
			s.reviewOrphans(ctx)
		}
	})
	for receive(ctx, s.cfg.Workers.RoomChanged()) {
		for _, k := range s.latest.Load().sinks {
			k.limiter.poke()
		}
	}
}

func receive(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *Set) reviewOrphans(ctx context.Context) {
	var reviewing sync.WaitGroup
	slots := make(chan struct{}, maxReviews)
	for _, o := range s.cfg.Workers.Orphans() {
		slots <- struct{}{}
		reviewing.Go(func() {
			s.review(ctx, o)
			<-slots
		})
	}
	reviewing.Wait()
}

// review wakes the lane of an orphan that counts, even if it is parked, and dismisses one that no longer does. Only the
// node that has the call's ledger acts.
func (s *Set) review(ctx context.Context, o workerproto.Orphan) {
	at := stampOf(o)
	name := AttemptName{
		Source: entity.Ref{Tenant: o.Tenant, Kind: o.Source.Kind, ID: o.Source.ID}, Destination: entity.Ref{Tenant: o.Tenant, Kind: o.Sink, ID: o.ID},
		Position: at.position,
	}
	ledger, leads := s.cfg.Ledger(name.Destination)
	if !leads {
		return
	}
	row := &recordv1.Row{Source: protoref.Of(name.Source), Destination: protoref.Of(name.Destination), Epoch: at.epoch, LaneSequence: at.position}
	if o.Stamp == "" {
		s.reviewUnstamped(ctx, o, ledger, row)
		return
	}
	if at.cluster != s.cfg.State().GetClusterId() {
		return
	}
	call, finished := name.callIn(ledger), o.State != workerproto.Running
	switch {
	case slices.Contains(ledger.GetEnded(), call):
		taken := call.GetState() == sinkv1.Call_TAKEN
		if o.State == workerproto.Replied && call.GetState() == sinkv1.Call_REFUSED || o.State == workerproto.Declined && taken && call.GetSettled() && call.GetAttempts() == 1 {
			s.overdue.contradict(callOf(row), call.GetEventId(), !taken)
		}
		s.cfg.Workers.Dismiss(o, finished || taken && !call.GetSettled())
	case call == nil || counts(o, call): // the ledger lacks direct attempts, and most calls that have ended
		if ended := s.cfg.Redeliver(ctx, row); ended && call == nil {
			s.cfg.Workers.Dismiss(o, finished)
		}
	case finished && !hasVerdict(call) && o.Attempt <= call.GetAttempts():
		s.cfg.Workers.Dismiss(o, true)
	}
}

// reviewUnstamped wakes the lane of an attempt by version 0.9.0. It dismisses nothing, because the event is not known.
func (s *Set) reviewUnstamped(ctx context.Context, o workerproto.Orphan, ledger *sinkv1.Ledger, row *recordv1.Row) {
	for _, call := range ledger.GetPending() {
		if call.GetSourceKind() == o.Source.Kind && call.GetSourceId() == o.Source.ID && counts(o, call) {
			row.LaneSequence = call.GetLaneSequence()
			s.cfg.Redeliver(ctx, row)
		}
	}
}
