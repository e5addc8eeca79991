package sink

import (
	"context"
	"slices"
	"sync"

	"writ/actors/sink/callstate"
	"writ/base/model"
	"writ/base/workerproto"
	recordv1 "writ/proto/writ/record/v1"
)

// An orphan is an attempt that a worker holds for no node, for example after it has been absent. Workers list their
// orphans in each pong. The ledger alone decides what one is worth, so the rules hold across changes of leader.

// maxReviews limits the orphans whose lanes are being looked up at once.
const maxReviews = 32

// standing is what the ledger says of an orphan's call.
type standing int

const (
	foreign       standing = iota // it belongs to the cluster before a restore
	unrecorded                    // the ledger lacks it, and its lane may still have it
	forgotten                     // it has ended, and its outcome is not known
	taken                         // an attempt has succeeded
	confirmed                     // an operator has said that this very attempt has taken effect
	accepted                      // an operator has said that one of several has
	denied                        // it has ended, and this attempt is said to have had no effect
	deniedButOpen                 // an operator has said so, and has had the call repeated
	ahead                         // the attempt is newer than this copy of the ledger
	superseded                    // a later attempt has begun, or this one's outcome is recorded
	awaited                       // the attempt has no recorded result
	doubted                       // it is the latest attempt, and is recorded as in doubt
	abandoned                     // likewise, and an operator has given the call up
	standings
)

// treatment says what is done about an orphan.
type treatment int

const (
	leave  treatment = 0
	adopt  treatment = 1 << iota // its lane is woken, even if it is parked, and takes it over
	stop                         // it is told that it is unwanted
	forget                       // likewise, and its worker drops its result
	report                       // it is listed as a contradiction
	warn                         // its key is logged
)

// treat decides about an orphan. A success always counts. Any other result says nothing about a repetition, so it counts
// only for the latest attempt. A running orphan is forgotten only if its result could contradict nothing.
func treat(state workerproto.OrphanState, call standing) treatment {
	row := [standings]struct{ running, replied, declined, failed treatment }{
		foreign:       {leave, warn, leave, leave},
		unrecorded:    {adopt, adopt, adopt, adopt},
		forgotten:     {stop, warn | forget, forget, forget},
		taken:         {forget, forget, forget, forget},
		confirmed:     {stop, forget, report | forget, forget},
		accepted:      {stop, forget, forget, forget},
		denied:        {stop, report | forget, forget, forget},
		deniedButOpen: {leave, report | adopt, forget, forget},
		ahead:         {leave, adopt, leave, leave},
		superseded:    {leave, adopt, forget, forget},
		awaited:       {adopt, adopt, adopt, adopt},
		doubted:       {adopt, adopt, adopt, forget},
		abandoned:     {leave, adopt, adopt, forget},
	}[call]
	switch state {
	case workerproto.Running:
		return row.running
	case workerproto.Replied:
		return row.replied
	case workerproto.Declined:
		return row.declined
	case workerproto.Failed:
		return row.failed
	}
	return leave
}

// standingOf compares an orphan with its call, which may be nil. A verdict counts before the call's lane has acted on it.
func standingOf(o workerproto.Orphan, call *callstate.Call, ended bool) standing {
	if call == nil {
		return unrecorded
	}
	at := memoOf(o)
	latest := o.Attempt == call.Attempts && at.began == call.LastAt
	switch closed := ended || call.HasVerdict(); {
	case !closed && o.Attempt > call.Attempts:
		return ahead
	case !closed && at.precedesVerdict(call):
		return deniedButOpen
	case at.precedesVerdict(call), closed && call.IsRefused():
		return denied
	case closed && !call.IsTaken():
		return forgotten
	case closed && !call.Settled():
		return taken
	case closed && latest && at.alone:
		return confirmed
	case closed:
		return accepted
	case latest && call.Stage() == callstate.Sent:
		return awaited
	case !latest || !call.MayHaveEffect() || call.Postponed() || call.IsRefused():
		return superseded
	case call.GivenUp():
		return abandoned
	}
	return doubted
}

// orphansOf returns the orphans in an event's lane.
func (s *Set) orphansOf(row *recordv1.Row) []workerproto.Orphan {
	from, to := row.GetSource(), row.GetDestination()
	return s.cfg.Workers.OrphansOf(workerproto.Lane{
		Sink: to.GetKind(), ID: to.GetId(), Tenant: from.GetTenant(), Source: workerproto.Address{Kind: from.GetKind(), ID: from.GetId()},
	})
}

// orphans returns those that are attempts at the call.
func (c *pendingCall) orphans() []workerproto.Orphan {
	return slices.DeleteFunc(c.set.orphansOf(c.Rows[0]), func(o workerproto.Orphan) bool {
		return !c.tickets(new(c.sink.envelope(c.Rows[0]))).includes(o)
	})
}

// adoptOrphan returns the orphan that the call is to take over, if there is one. It makes the call unanswered again.
func (c *pendingCall) adoptOrphan() (chosen workerproto.Orphan, found bool) {
	row, call := c.Rows[0], c.call
	if row.GetDirect().GetAnswer() != nil {
		return chosen, false
	}
	for _, o := range c.orphans() {
		how := treat(o.State, standingOf(o, call, false))
		if how&report != 0 {
			c.set.overdue.contradictions.add(callOf(row), call.EventID, o.State == workerproto.Replied)
		}
		if how&adopt != 0 && chosen.State != workerproto.Replied {
			chosen, found = o, true
		}
	}
	if !found {
		return chosen, false
	}
	c.cfg.Workers.Unlist(chosen)
	call.Move(callstate.Adopt)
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

// review treats an orphan, if this node has its call's ledger.
func (s *Set) review(ctx context.Context, o workerproto.Orphan) {
	at := memoOf(o)
	name := AttemptName{
		Source: model.Ref{Tenant: o.Tenant, Kind: o.Source.Kind, ID: o.Source.ID}, Destination: model.Ref{Tenant: o.Tenant, Kind: o.Sink, ID: o.ID},
		Position: at.position,
	}
	ledger, leads := s.cfg.Ledger(name.Destination)
	if !leads {
		return
	}
	row := &recordv1.Row{Source: model.RecordRef(name.Source), Destination: model.RecordRef(name.Destination), Epoch: at.epoch, LaneSequence: at.position}
	var call *callstate.Call
	how := treat(o.State, foreign)
	if at.cluster == s.cfg.State().GetClusterId() {
		var ended bool
		call, ended = name.callIn(ledger, at.key)
		how = treat(o.State, standingOf(o, call, ended))
	}
	key := at.key
	if call != nil {
		key = call.EventID
	}
	if how&report != 0 {
		s.overdue.contradictions.add(callOf(row), key, o.State == workerproto.Replied)
	}
	if how&adopt != 0 {
		if ended := s.cfg.Redeliver(ctx, row); ended && call == nil {
			how = treat(o.State, forgotten)
		}
	}
	if how&warn != 0 {
		s.overdue.contradictions.warnUnjudged(callOf(row), key)
	}
	if how&(stop|forget) != 0 {
		s.cfg.Workers.Dismiss(o, how&forget != 0)
	}
}
