package combined

import (
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	"writ/test/check"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	visitKind   entity.Name[*v1.Desk] = "visit"
	visitPrefix                       = "visit"
	visitWindow                       = 40 * time.Second
	visitIdle                         = 20 * time.Second
	// visitMargin is how long before or after a removal is due a client looks.
	visitMargin = 8 * time.Second
)

// visits follows short sagas until their timelines and entities are gone, so a run crosses several of their windows. A
// long run begins in the previous format, and raises it while its timelines and lanes are stored.
type visits struct{ defaults }

func (visits) kinds(release) []entity.Definer {
	k := visitKind.Kind(entity.Window(visitWindow), entity.ExpireIdle(visitIdle), entity.PurgeDeleted())
	saga := entity.NewCommand[*v1.Request, *v1.Mark](visitKind).Saga(k, 0)
	leave := entity.NewStep[*emptypb.Empty](saga, "leave")
	saga.Start(func(c *entity.Context, d *v1.Desk, _ *v1.Request) (*entity.Next, error) {
		d.Requested = map[string]int64{c.ID(): 1}
		return entity.Sleep(time.Second, leave).Label(c.ID()), nil
	})
	leave.Handle(func(*entity.Context, *v1.Desk, *emptypb.Empty) (*entity.Next, error) {
		return saga.Finish(&v1.Mark{}), nil
	})
	return []entity.Definer{k}
}

func (visits) clients(w *world) []func(*user) {
	visitor := func(u *user) { visit(w, u) }
	upgrader := func(u *user) { // it goes on, because a restore can bring the first format back
		if u.wait(visitWindow*3/4) && firstFormat != 0 {
			w.writ("cluster", "upgrade")
		}
	}
	return []func(*user){visitor, visitor, upgrader}
}

// repairVisit ends a visit that a restore has held.
func repairVisit(w *world, listed listedSaga) {
	if listed.State == "held" {
		w.writ("sagas", "abandon", "--tenant", tenants()[0], "--entity", string(visitKind)+"/"+listed.Label, "--saga", listed.Saga, "--yes")
	}
}

func visit(w *world, u *user) {
	if !u.wait(between(u.Rand, 0, visitWindow/2)) {
		return
	}
	id := w.newCause(visitPrefix)
	q := newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(visitKind), ID: id}, id, &v1.Request{Cause: id})
	if w.submit(q, visitMargin); q.verdict != check.Executed {
		return
	}
	hasTimeline := func() (bool, error) {
		out := w.writ("sagas", "list", "--tenant", q.Tenant, "--entity", q.Kind+"/"+id, "--state", "all", "--json")
		return strings.Contains(out.stdout, id), out.err()
	}
	exists := func() (bool, error) {
		desk, _, err := get(w, visitKind, q.Tenant, id)
		return len(desk.GetRequested()) > 0, err
	}
	if checkLifetime(w, u, q, "timeline", visitWindow, hasTimeline) {
		if w.count(timelineRemoved); firstFormat != 0 && q.decidedAt.Sub(w.start) < visitWindow*3/4 {
			w.count(oldTimelineRemoved)
		}
	}
	checkLifetime(w, u, q, "entity", visitWindow+visitIdle, exists)
}

// checkLifetime requires that something stays for a time after its saga's end, and not much longer. It reports whether
// it has seen that go.
func checkLifetime(w *world, u *user, q *request, what string, lifetime time.Duration, stored func() (bool, error)) bool {
	const unsure = rolledBack | unrelatedCuts | clockWrong | clockBelieved | clockHeld
	earliest := q.issuedAt.Add(lifetime)
	if !u.wait(time.Until(earliest) - visitMargin) {
		return false
	}
	if found, err := stored(); err == nil && !found && time.Now().Before(earliest) && !w.was(unsure, q.issuedAt, time.Now()) {
		w.report(violated("nothing of a saga is removed early", "the %s of %v is gone after %v", what, q, time.Since(q.issuedAt)))
	}
	if !u.wait(time.Until(q.decidedAt.Add(lifetime)) + visitMargin) {
		return false
	}
	found, err := stored()
	if found && w.healthySince(q.issuedAt) && !w.was(unsure|restarting|splitting, q.issuedAt, time.Now()) {
		w.report(violated("a finished saga is cleaned up", "the %s of %v is stored after %v", what, q, time.Since(q.decidedAt)))
	}
	return err == nil && !found
}
