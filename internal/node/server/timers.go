package server

import (
	"cmp"
	"context"

	"writ/actors"
	"writ/actors/entity"
	"writ/internal/base/chain"
	"writ/internal/base/grpcerr"
	"writ/internal/base/timerrole"
	"writ/internal/base/util/protoref"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// The constant timersShown is the default number of timers in a listing, and pageTimers is the number of
// timers in one read from the store.
const (
	timersShown = 1000
	pageTimers  = 256
)

// timerAt is a timer that was read from the store, together with its entity and name. To continue a listing
// after this timer, pass the field "position" to timerPage.
type timerAt struct {
	position string
	ref      entity.Ref
	name     string
	timer    *recordv1.Timer // without its payload, to keep a page small
	bytes    uint64
}

// ListTimers sends the timers that match a request. now is in Unix nanoseconds.
func ListTimers(ctx context.Context, store *persistence.Store, req *nodev1.ListTimersRequest, now int64, send func(*nodev1.TimerInfo) error) error {
	left := limitOf(req.GetLimit(), timersShown, maxListed)
	for position := ""; ; {
		page, next, err := timerPage(store, req, position, now)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, t := range page {
			if !timerMatches(req, t, now) {
				continue
			}
			if err := send(timerInfo(t, now)); err != nil {
				return err
			}
			left--
			if left == 0 {
				return nil
			}
		}
		if next == "" {
			return nil
		}
		position = next
	}
}

// timerPage reads the page of timers that follows the given position. Timers are normally in order of due
// time. They are in order of name if the request is for a single entity, for a chain, or only for parked timers,
// which have no due time. It also returns the position after which to continue, or "" at the end.
func timerPage(store *persistence.Store, req *nodev1.ListTimersRequest, position string, now int64) (page []timerAt, next string, err error) {
	add := func(position string, ref entity.Ref, name string, t *recordv1.Timer) {
		bytes := uint64(len(t.GetMessage().GetData()))
		dropPayloads(t)
		page = append(page, timerAt{position, ref, name, t, bytes})
	}
	one := req.GetTenant() != "" && req.GetKind() != "" && req.GetId() != ""
	if one || req.GetParkedOnly() || req.GetChain() != 0 {
		var of entity.Ref
		var wanted func(name string) bool
		if one {
			of = entity.Ref{Tenant: req.GetTenant(), Kind: req.GetKind(), ID: req.GetId()}
		} else if req.GetChain() != 0 { // the ended sagas of a whole window would take long to decode
			wanted = func(name string) bool { return !timerrole.Of(name, nil).Rules().Record }
		}
		next, err = store.TimersWhere(of, position, pageTimers, wanted, add)
		return page, next, err
	}
	until := int64(1<<63 - 1)
	if req.GetLateOnly() {
		until = now
	}
	_, err = store.DueTimers(position, until, pageTimers, add)
	if len(page) >= pageTimers {
		next = page[len(page)-1].position
	}
	return page, next, err
}

func timerMatches(req *nodev1.ListTimersRequest, t timerAt, now int64) bool {
	for _, part := range []struct{ want, have string }{
		{req.GetTenant(), t.ref.Tenant}, {req.GetKind(), t.ref.Kind}, {req.GetId(), t.ref.ID},
	} {
		if part.want != "" && part.want != part.have {
			return false
		}
	}
	healthy := actors.TimerProblem(t.timer, now) == ""
	switch {
	case req.GetWithoutSagas() && healthy && !timerrole.Of(t.name, t.timer).Rules().Listed:
		return false
	case req.GetChain() != 0 && !chain.Same(t.timer.GetChain(), req.GetChain()):
		return false
	case req.GetLateOnly() && t.timer.GetDue() > now:
		return false
	}
	return !req.GetParkedOnly() || t.timer.GetNext() == 0 || (req.GetAllProblems() && !healthy)
}

func timerInfo(t timerAt, now int64) *nodev1.TimerInfo {
	return &nodev1.TimerInfo{
		Entity: protoref.Of(t.ref), Name: t.name, Timer: t.timer, Bytes: t.bytes, Late: max(0, now-t.timer.GetDue()),
		Problem: actors.TimerProblem(t.timer, now),
	}
}

// ChangeTimer implements AdminService.
func (a *admin) ChangeTimer(ctx context.Context, req *nodev1.ChangeTimerRequest) (*nodev1.ChangeTimerResponse, error) {
	return atOwner(ctx, a, protoref.Entity(req.GetEntity()), func(shard uint32) (*nodev1.ChangeTimerResponse, error) { return a.changeTimer(ctx, shard, req) })
}

func (a *admin) changeTimer(ctx context.Context, shard uint32, req *nodev1.ChangeTimerRequest) (*nodev1.ChangeTimerResponse, error) {
	p, leadership, err := a.leading(shard)
	if err != nil {
		return nil, grpcerr.ToStatus(err)
	}
	if leadership == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.ChangeTimer)
	}
	if err := p.Runtime.ChangeTimer(ctx, shard, req); err != nil {
		return nil, grpcerr.ToStatus(err)
	}
	return &nodev1.ChangeTimerResponse{}, nil
}
