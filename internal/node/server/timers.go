package server

import (
	"cmp"
	"context"
	"math"
	"slices"

	"writ/actors"
	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// timersShown is the default number of timers in a listing.
	timersShown = 1000
	// pageTimers is the number of timers in one read from the store.
	pageTimers = 4096
)

// timerAt is a timer that was read from the store, together with its entity and name. To continue a listing
// after this timer, pass the field "position" to the store.
type timerAt struct {
	position string
	ref      model.Ref
	name     string
	timer    *recordv1.Timer // without its payload, to keep a page small
	bytes    uint64
}

// ListTimers sends the timers that match a request. now is in Unix nanoseconds.
func ListTimers(ctx context.Context, store *persistence.Store, req *nodev1.ListTimersRequest, now int64, send func(*nodev1.TimerInfo) error) error {
	if req.GetCount() {
		return countTimers(ctx, store, now, send)
	}
	l := &timerListing{store: store, req: req, now: now, left: limitOf(req.GetLimit(), timersShown, maxListed)}
	read := l.byTime
	if l.entity() != (model.Ref{}) || req.GetParkedOnly() || req.GetChain() != 0 { // a parked timer has no due time
		read = l.byName
	}
	for more := true; more && l.left > 0; l.page = l.page[:0] {
		var err error
		more, err = read()
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		for _, t := range l.page {
			if err := send(timerInfo(t, now)); err != nil {
				return err
			}
		}
	}
	return nil
}

// timerListing reads the timers that match a request, one page at a time.
type timerListing struct {
	store *persistence.Store
	req   *nodev1.ListTimersRequest
	now   int64
	left  int
	after record.Position
	page  []timerAt
}

// entity returns the only entity whose timers are listed, or the zero Ref.
func (l *timerListing) entity() model.Ref {
	if l.req.GetTenant() == "" || l.req.GetKind() == "" || l.req.GetId() == "" {
		return model.Ref{}
	}
	return model.Ref{Tenant: l.req.GetTenant(), Kind: l.req.GetKind(), ID: l.req.GetId()}
}

func (l *timerListing) add(position string, ref model.Ref, name string, t *recordv1.Timer) {
	found := timerAt{position, ref, name, t, uint64(len(t.GetMessage().GetData()))}
	if l.left > 0 && timerMatches(l.req, found, l.now) {
		dropPayloads(t)
		l.page = append(l.page, found)
		l.left--
	}
}

// byName reads a page in the order of entities and names. Only one entity's listing can include finished work.
func (l *timerListing) byName() (more bool, err error) {
	wanted := record.TimerRole.HoldsWork
	if l.entity() != (model.Ref{}) && (!l.req.GetWithoutSagas() || l.req.GetAllProblems()) {
		wanted = nil
	}
	l.after.Key, err = l.store.TimersWhere(l.entity(), l.after.Key, pageTimers, wanted, l.add)
	return l.after.Key != "", err
}

// byTime reads a page in the order of due times. It loads only the timers of the selected entities.
func (l *timerListing) byTime() (more bool, _ error) {
	entries, more, err := l.nextDue()
	for i := 0; i < len(entries) && l.left > 0 && err == nil; i++ {
		due := entries[i]
		l.after = due.Position
		if !ownerMatches(l.req, due.Entity) || l.req.GetWithoutSagas() && due.Role().Finished() {
			continue
		}
		var timer *recordv1.Timer
		if timer, err = l.store.Timer(due.Entity, due.Name); timer.GetNext() == due.At {
			l.add(due.Key, due.Entity, due.Name, timer)
		}
	}
	return more, err
}

// nextDue returns the next entries in the index of timers, and in that of finished work if the request includes sagas.
func (l *timerListing) nextDue() (_ []record.DueTimer, more bool, _ error) {
	const limit = 1024 // the store is locked meanwhile
	until := int64(math.MaxInt64)
	if l.req.GetLateOnly() {
		until = l.now
	}
	// The few timers of one tenant or kind may be anywhere in a large index.
	if l.after == (record.Position{}) && l.req.GetWithoutSagas() && l.req.GetTenant()+l.req.GetKind() != "" {
		entries, complete, err := l.store.DueTimersOf(l.req.GetTenant(), l.req.GetKind(), pageTimers)
		if complete || err != nil {
			return slices.DeleteFunc(entries, func(d record.DueTimer) bool { return d.At > until }), false, err
		}
	}
	entries, _, err := l.store.DueTimers(l.after, until, limit)
	if err != nil || l.req.GetWithoutSagas() {
		return entries, len(entries) > 0, err
	}
	finished, _, err := l.store.DueFinished(l.after, until, limit)
	entries = append(entries, finished...)
	slices.SortFunc(entries, func(a, b record.DueTimer) int { return a.Compare(b.Position) })
	return entries[:min(len(entries), limit)], len(entries) > 0, err
}

// timerGroup holds all that decides which handler a timer needs.
type timerGroup struct {
	role                       record.TimerRole
	kind, destination, message string
	ofSaga, isCommand          bool
}

// countTimers sends one timer of each group, with the group's size. It reads the timers once, sequentially.
func countTimers(ctx context.Context, store *persistence.Store, now int64, send func(*nodev1.TimerInfo) error) (err error) {
	groups := map[timerGroup]*nodev1.TimerInfo{}
	var examples []*nodev1.TimerInfo
	count := func(_ string, ref model.Ref, name string, t *recordv1.Timer) {
		g := timerGroup{
			role: record.RoleOf(name, t), kind: ref.Kind, destination: t.GetDestination().GetKind(), message: t.GetMessage().GetType(),
			ofSaga: t.GetReply().GetSaga() != "", isCommand: t.GetRequest().GetCommand(),
		}
		if groups[g] == nil {
			dropPayloads(t)
			groups[g] = timerInfo(timerAt{ref: ref, name: name, timer: t}, now)
			groups[g].Count = new(uint64)
			examples = append(examples, groups[g])
		}
		*groups[g].Count++
	}
	listed := func(role record.TimerRole) bool { return role.Rules().Listed }
	for after, more := "", true; more && err == nil; more = after != "" {
		after, err = store.TimersWhere(model.Ref{}, after, math.MaxInt, listed, count)
		err = cmp.Or(err, ctx.Err())
	}
	for i := 0; i < len(examples) && err == nil; i++ {
		err = send(examples[i])
	}
	return err
}

func ownerMatches(req *nodev1.ListTimersRequest, ref model.Ref) bool {
	return ref == model.Ref{Tenant: cmp.Or(req.GetTenant(), ref.Tenant), Kind: cmp.Or(req.GetKind(), ref.Kind), ID: cmp.Or(req.GetId(), ref.ID)}
}

func timerMatches(req *nodev1.ListTimersRequest, t timerAt, now int64) bool {
	healthy := actors.TimerProblem(t.timer, now) == ""
	switch {
	case !ownerMatches(req, t.ref):
		return false
	case req.GetWithoutSagas() && healthy && !record.RoleOf(t.name, t.timer).Rules().Listed:
		return false
	case req.GetChain() != 0 && !record.SameChain(t.timer.GetChain(), req.GetChain()):
		return false
	case req.GetLateOnly() && t.timer.GetDue() > now:
		return false
	}
	return !req.GetParkedOnly() || t.timer.GetNext() == 0 || (req.GetAllProblems() && !healthy)
}

func timerInfo(t timerAt, now int64) *nodev1.TimerInfo {
	return &nodev1.TimerInfo{
		Entity: model.RecordRef(t.ref), Name: t.name, Timer: t.timer, Bytes: t.bytes, Late: max(0, now-t.timer.GetDue()),
		Problem: actors.TimerProblem(t.timer, now),
	}
}

// ChangeTimer implements AdminService.
func (a *admin) ChangeTimer(ctx context.Context, req *nodev1.ChangeTimerRequest) (*nodev1.ChangeTimerResponse, error) {
	return &nodev1.ChangeTimerResponse{}, a.Runtime.ChangeTimer(ctx, a.shardFor(req.GetEntity()), req)
}
