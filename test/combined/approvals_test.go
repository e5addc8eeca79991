package combined

import (
	"sync"
	"time"

	"writ/actors/entity"
	"writ/test/check"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	deskKind entity.Name[*v1.Desk] = "desk"

	deskWindow       = time.Hour
	approvalDeadline = 50 * time.Second
)

// approvals has callers that wait for a deferred reply until another command completes it. Their
// tenant may have fewer calls in progress than there can be callers.
type approvals struct {
	defaults
	requests []*request
}

func newApprovals() *approvals { return &approvals{} }

func (*approvals) kinds(release) []entity.Definer {
	k := deskKind.Kind(entity.Window(deskWindow))
	increment := func(counts *map[string]int64, cause string) {
		if *counts == nil {
			*counts = map[string]int64{}
		}
		(*counts)[cause]++
	}
	ask := entity.NewCommand[*v1.Request, *v1.Request](deskKind)
	ask.Handle(k, func(c *entity.Context, s *v1.Desk, cmd *v1.Request) (*v1.Request, error) {
		increment(&s.Requested, cmd.GetCause())
		return nil, c.ReplyLater(approvalDeadline)
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Desk, cmd *v1.Approve) (*v1.Approve, error) {
		for _, pending := range ask.AllPending(c) {
			increment(&s.Approved, pending.Command().GetCause())
			pending.Reply(pending.Command())
		}
		return cmd, nil
	})
	return []entity.Definer{k}
}

func (a *approvals) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		desk := entity.Ref{Tenant: limitedTenant, Kind: string(deskKind), ID: pick(u.Rand, "d0", "d1")}
		var waiting sync.WaitGroup
		for range pick(u.Rand, 1, 2, 3, 4*len(w.nodes)+2) {
			cause := w.newCause("request")
			q := newRequest(desk, cause, &v1.Request{Cause: cause})
			q.patient = true
			a.requests = append(a.requests, q)
			waiting.Go(func() { w.submit(q, callTimeout-time.Second) })
		}
		u.wait(between(u.Rand, time.Second, 5*time.Second))
		approve := newRequest(desk, w.newCause("approve"), &v1.Approve{})
		w.submit(approve, callTimeout)
		if took := time.Since(approve.issuedAt); took > callTimeout/2 && w.healthySince(approve.issuedAt) {
			w.report(violated("callers do not lock each other out", "%v took %v", approve, took))
		}
		waiting.Wait()
		u.wait(time.Minute)
	}}
}

func (a *approvals) check(w *world) error {
	desks := map[string]*v1.Desk{}
	for _, q := range a.requests {
		if desks[q.ID] == nil {
			desk, _, err := get(w, deskKind, q.Tenant, q.ID)
			if err != nil {
				return err
			}
			desks[q.ID] = desk
		}
		w.checkEffects(q, desks[q.ID].GetRequested()[q.cause])
		approved := desks[q.ID].GetApproved()[q.cause]
		w.checkEffects(q, approved)
		reply, _ := q.reply.(*v1.Request)
		if q.verdict == check.Executed && reply.GetCause() != q.cause {
			w.report(violated("a deferred reply completes its own command", "%v got {%v}", q, reply))
		}
	}
	return nil
}
