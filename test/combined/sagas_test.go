package combined

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/check"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/combined/v1"
)

const (
	// A tour counts its begun sagas in Requested, and the finished ones in Approved. It counts the undone ones there
	// too, with undoneMark.
	tourKind entity.Name[*v1.Desk] = "tour"
	// A hotel counts its bookings in Requested, and their undos in Approved.
	hotelKind entity.Name[*v1.Desk] = "hotel"

	undoneMark   = " undone"
	tourDeadline = 15 * time.Second
)

// sagas runs generated trees of sagas that book at entities and at an external airline. By the books of those, each
// tree must end either complete or fully undone.
type sagas struct {
	defaults
	w *world
	// onUndone and onAbandoned say which optional handlers the tours of this run have.
	onUndone, onAbandoned bool

	mu       sync.Mutex
	tours    []*tour
	bookings map[string]*booking     // by name
	calls    map[string]*airlineCall // by idempotency key
}

func newSagas(w *world) *sagas {
	r := random(w.seed, "handlers of sagas")
	return &sagas{w: w, onUndone: r.IntN(2) == 0, onAbandoned: r.IntN(2) == 0, bookings: map[string]*booking{}, calls: map[string]*airlineCall{}}
}

func stepsRenamed() option[bool] {
	return option[bool]{name: "renamed steps", values: []bool{false, true}}
}

func (*sagas) options() []setting { return []setting{stepsRenamed().setting()} }

func (w *world) restores() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.timeline.recoveries)
}

// running notes that a handler of a tour runs, and returns the tour.
func (s *sagas) running(cause string) *tour {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tour(cause)
	if t.root.touchedAt = time.Now(); t.root.released < s.w.restores() {
		s.w.report(violated("a restored saga is held", "a handler of %v has run", t))
	}
	return t
}

// checkReplies checks that a step has got the replies to its own calls and queries.
func (s *sagas) checkReplies(cause string, step int, replies []*v1.Mark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, b := range s.tour(cause).steps[step].bookings {
		if (b.key != "" || b.style == query) && replies[i].GetCause() != b.name && !s.forgot(b) {
			s.w.report(violated("an external effect belongs to one saga", "%s has got the reply to %q", b.name, replies[i].GetCause()))
		}
	}
}

func tally(counts *map[string]int64, name string, by int64) {
	if *counts == nil {
		*counts = map[string]int64{}
	}
	(*counts)[name] += by
}

var (
	bookTour   = entity.NewCommand[*v1.Request, *v1.Mark](tourKind)
	bookRoom   = entity.NewCommand[*v1.Request, *v1.Mark](hotelKind)
	countRooms = entity.NewQuery[*v1.Request, *v1.Mark](hotelKind)
	freeRoom   = entity.NewCommand[*v1.Credit, *v1.Mark](hotelKind)
)

func (s *sagas) kinds(r release) []entity.Definer {
	return []entity.Definer{s.tourKind(r), s.hotelKind()}
}

func (s *sagas) hotelKind() entity.Definer {
	k := hotelKind.Kind()
	handle := func(c *entity.Context, counts *map[string]int64, name string, undo bool) (*v1.Mark, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		switch b := s.bookings[name]; {
		case b.refuses(undo):
			return nil, c.Reject(entity.FailedPrecondition, "REFUSED", "%s", name)
		case b.fate == "slow" && time.Since(b.holders[0].root.issuedAt) < tourDeadline:
			return nil, c.NotYet(4*time.Second, "BUSY", "%s", name)
		}
		if undo { // a saga can end by its deadline without running a handler of its own
			s.bookings[name].holders[0].root.touchedAt = time.Now()
		}
		tally(counts, name, 1)
		return &v1.Mark{}, nil
	}
	bookRoom.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Request) (*v1.Mark, error) {
		return handle(c, &d.Requested, cmd.GetCause(), false)
	}, entity.RequestedBy(string(tourKind)))
	countRooms.Read(k, func(_ *entity.Context, d *v1.Desk, q *v1.Request) (*v1.Mark, error) {
		return &v1.Mark{Cause: q.GetCause(), Value: int64(len(d.GetRequested()))}, nil
	})
	freeRoom.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Credit) (*v1.Mark, error) {
		return handle(c, &d.Approved, cmd.GetCause(), true)
	})
	return k
}

func (s *sagas) tourKind(r release) entity.Definer {
	k := tourKind.Kind(entity.Window(deskWindow))
	airline := entity.NewSink[*v1.Mark, *v1.Mark](tourKind, airlineSink, "")
	airline.ForSagas(k)
	saga := bookTour.Saga(k, 0)
	refund := entity.NewUndo[*v1.Mark](saga, "refund")
	refund.Handle(func(c *entity.Context, _ *v1.Desk, ticket *v1.Mark) (entity.AnyRequest, error) {
		s.running(saga.Command(c).GetCause())
		return airline.Request(c.Source().ID, &v1.Mark{Cause: ticket.GetCause(), Value: -1}), nil
	})
	requestOf := func(b *booking) entity.Request[*v1.Mark] {
		request := airline.Request(b.name, &v1.Mark{Cause: b.name}).Key(b.key)
		if b.child != nil {
			request = bookTour.Request(b.child.ID, b.child.command.(*v1.Request))
		} else if b.style == query {
			return countRooms.Request(b.hotel, &v1.Request{Cause: b.name})
		} else if b.hotel != "" {
			request = bookRoom.Request(b.hotel, &v1.Request{Cause: b.name})
		}
		if b.timeout {
			request = request.Timeout(tourDeadline / 2)
		}
		switch {
		case b.style == irreversible:
			return request.Irreversible()
		case b.style == harmless && b.timeout && b.giveUp:
			return request.Harmless().GiveUp()
		case b.style == harmless:
			return request.Harmless()
		case b.style == byReference:
			return request.UndoAnyway(airline.Request(b.name, &v1.Mark{Cause: b.name, Value: -1}))
		case b.style == byParent:
			flight := b.child.bookings()[0].name
			return request.Undo(airline.Request(flight, &v1.Mark{Cause: flight, Value: -1}))
		case b.child != nil:
			return request.OwnUndos()
		case b.hotel != "":
			return request.Undo(freeRoom.Request(b.hotel, &v1.Credit{Cause: b.name}))
		}
		return request.UndoWith(refund)
	}
	recovery := entity.NewRecovery(saga, "recovery")
	recovery.Handle(func(c *entity.Context, _ *v1.Desk, why *entity.Rejection) (*entity.Next, error) {
		s.running(saga.Command(c).GetCause())
		return nil, why
	})
	var booked []entity.Step[*v1.Desk, []*v1.Mark]
	var woken []entity.Step[*v1.Desk, *emptypb.Empty]
	run := func(c *entity.Context, d *v1.Desk, cmd *v1.Request, i int) (*entity.Next, error) {
		t := s.running(cmd.GetCause())
		if i == len(t.steps) {
			tally(&d.Approved, t.cause, 1)
			return saga.Finish(&v1.Mark{Cause: t.cause}), nil
		}
		switch t.steps[i].action {
		case "sleep":
			return entity.Sleep(tourDeadline/2, woken[i]), nil
		case "wait":
			return entity.Wait(tourDeadline/2, woken[i]), nil
		case "hang":
			return entity.Wait(0, woken[i]), nil
		case "reject":
			return nil, c.Reject(entity.FailedPrecondition, "REFUSED", "%s", t.cause)
		}
		var requests []entity.Request[*v1.Mark]
		for _, b := range t.steps[i].bookings {
			requests = append(requests, requestOf(b))
		}
		if t.steps[i].recovers {
			return entity.All(requests, booked[i]).Otherwise(recovery), nil
		}
		return entity.All(requests, booked[i]), nil
	}
	saga.Start(func(c *entity.Context, d *v1.Desk, cmd *v1.Request) (*entity.Next, error) {
		tally(&d.Requested, cmd.GetCause(), 1)
		next, err := run(c, d, cmd, 0)
		if s.running(cmd.GetCause()).deadline {
			next = next.Deadline(tourDeadline)
		}
		return next.Label(cmd.GetCause()), err
	})
	for i := range maxTourSteps {
		names := []string{fmt.Sprint("booked", i)}
		if stepsRenamed().of(r) {
			names = []string{fmt.Sprint("reserved", i), names[0]}
		}
		booked, woken = append(booked, entity.NewJoin[*v1.Mark](saga, names[0], names[1:]...)), append(woken, entity.NewStep[*emptypb.Empty](saga, fmt.Sprint("woken", i)))
		booked[i].Handle(func(c *entity.Context, d *v1.Desk, replies []*v1.Mark) (*entity.Next, error) {
			s.checkReplies(saga.Command(c).GetCause(), i, replies)
			return run(c, d, saga.Command(c), i+1)
		})
		woken[i].Handle(func(c *entity.Context, d *v1.Desk, _ *emptypb.Empty) (*entity.Next, error) {
			return run(c, d, saga.Command(c), i+1)
		})
	}
	if s.onUndone {
		saga.OnUndone(func(c *entity.Context, d *v1.Desk, _ *entity.Rejection) error {
			tally(&d.Approved, s.running(saga.Command(c).GetCause()).cause+undoneMark, 1)
			return nil
		})
	}
	if s.onAbandoned {
		saga.OnAbandoned(func(*entity.Context, *v1.Desk, *entity.Rejection) error { return nil })
	}
	entity.Handle(k, func(c *entity.Context, _ *v1.Desk, cmd *v1.Post) (*v1.Post, error) {
		if cmd.GetRefuse() {
			saga.Cancel(c, cmd.GetCause())
			return cmd, nil
		}
		for _, step := range woken {
			step.Signal(c, cmd.GetCause(), &emptypb.Empty{})
		}
		return cmd, nil
	})
	return k
}

func (s *sagas) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		t := s.draw(u)
		s.order(u, t)
		if slices.ContainsFunc(t.allBookings(), func(b *booking) bool { return b.key != "" }) { // the customer tries again
			s.order(u, s.repeat(u, t))
		}
		u.wait(5 * time.Second)
	}}
}

// order begins a tour, and may signal or cancel one saga of its tree.
func (s *sagas) order(u *user, t *tour) {
	s.w.submit(t.request, between(u.Rand, 100*time.Millisecond, 4*time.Second))
	if t.verdict == check.Unknown && u.IntN(4) > 0 {
		to := pick(u.Rand, t, pick(u.Rand, t.tree()...))
		s.w.submit(newRequest(to.Ref, s.w.newCause("signal"), &v1.Post{Cause: to.cause, Refuse: u.IntN(3) == 0}), 3*time.Second)
		s.w.submit(t.request, 3*time.Second)
	}
}

// backUpOpenTrees makes a manual backup while trees are open, and lets the cluster end them.
func (s *sagas) backUpOpenTrees(r *rand.Rand) {
	var ordering sync.WaitGroup
	for _, t := range s.drawForRestore(&user{Rand: r}) {
		ordering.Go(func() { s.w.submit(t.request, time.Second) })
	}
	ordering.Wait()
	backUp(s.w, r)
	s.w.pass(tourDeadline)
}

// listedSaga is a line of "writ sagas list".
type listedSaga struct{ Saga, Label, State, Problem string }

func (s *sagas) open() (all []listedSaga, err error) {
	out := s.w.writ("sagas", "list", "--json", "--limit", "0")
	for line := range strings.Lines(out.stdout) {
		all = append(all, listedSaga{})
		err = errors.Join(err, json.Unmarshal([]byte(line), &all[len(all)-1]))
	}
	return all, errors.Join(err, out.err())
}

// repair settles unknown calls, releases held sagas and retries rejected undos, after asking the airline.
func (s *sagas) repair(w *world, lanes []*nodev1.LaneInfo) {
	if stuckFor(lanes, "settle "+airlineSink) {
		if strings.Contains(w.writ("sinks", "settle", airlineSink).stderr, "whose record is lost") {
			w.writ("lanes", "replay", "--destination", airlineSink, "--reason", "UNKNOWN_EFFECT", "--yes")
		}
		calls, _ := list[sinkv1.Call](w, "sinks", "settle", airlineSink) // the next repair lists them again
		for _, call := range calls {
			w.writ(append([]string{"sinks", "settle", airlineSink, call.GetEventId()}, s.verdict(call.GetEventId())...)...)
		}
	}
	open, _ := s.open() // as above
	for _, listed := range open {
		if strings.HasPrefix(listed.Label, promptPrefix) {
			w.application.agents.repairSaga(listed)
			continue
		}
		if strings.HasPrefix(listed.Label, visitPrefix) {
			repairVisit(w, listed)
			continue
		}
		t, action := s.decide(listed)
		if t.root.endedBefore {
			action = s.recoveryAction(t, listed, open)
		}
		if action != "" {
			w.writ(append(strings.Fields("sagas "+action), "--tenant", t.Tenant, "--entity", t.Kind+"/"+t.ID, "--saga", listed.Saga, "--yes")...)
		}
	}
}

// decide returns the subcommand and the flags that a saga needs, or "".
func (s *sagas) decide(listed listedSaga) (t *tour, action string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch t = s.tour(listed.Label); {
	case t.root.endedBefore:
	case (listed.State == "held" || (listed.State == "stuck" && t.root.restores < s.w.restores())) && s.w.was(unrelatedCuts, t.root.issuedAt, time.Now()): // its answers may be lost
		t.root.touchedAt = time.Now()
		return t, "abandon"
	case listed.State == "held" && t != t.root: // it is released with its tree
	case listed.State == "held":
		t.released = s.w.restores()
		if slices.ContainsFunc(t.allBookings(), func(b *booking) bool { return b.hotel == "" && (b.undone > 0 || b.cancelled) }) {
			return t, "undo"
		}
		s.w.count(sagaContinued)
		return t, "continue"
	case listed.Problem == "unknown_outcome" && t.refundedByParent(): // it may hold an undo back
		if t.bookings()[0].undone > 0 {
			return t, "settle --happened"
		}
		return t, "settle --failed"
	case listed.Problem == "undo_rejected":
		for _, b := range t.allBookings() {
			b.fate = strings.TrimPrefix(b.fate, "sticky")
		}
		s.w.count(sagaRetried)
		return t, "retry"
	}
	return t, ""
}

func (s *sagas) unfinished(*world, []*nodev1.LaneInfo) error {
	open, err := s.open()
	if len(open) > 0 {
		return violated("every saga ends", "these are open: %+v", open)
	}
	return err
}

func (s *sagas) check(w *world) (err error) {
	desks := map[entity.Address]*v1.Desk{}
	read := func(kind entity.Name[*v1.Desk], id string) *v1.Desk {
		if desks[kind.To(id)] == nil && err == nil {
			desks[kind.To(id)], _, err = get(w, kind, tenants()[0], id)
		}
		return desks[kind.To(id)]
	}
	for _, t := range s.tours {
		desk := read(tourKind, t.ID)
		t.begun, t.finished, t.undone = desk.GetRequested()[t.cause], desk.GetApproved()[t.cause], desk.GetApproved()[t.cause+undoneMark]
		if !s.onUndone { // no saga is open any more
			t.undone = t.begun - t.finished
		}
		for _, b := range t.bookings() {
			if b.hotel != "" {
				b.booked, b.undone = read(hotelKind, b.hotel).GetRequested()[b.name], read(hotelKind, b.hotel).GetApproved()[b.name]
			}
		}
	}
	for _, t := range s.tours {
		if err == nil && t.root.endedBefore {
			s.checkRecovered(t)
		} else if err == nil && !w.was(unrelatedCuts, t.root.issuedAt, later(t.root.touchedAt, t.root.answeredAt)) {
			s.checkTour(t)
		}
	}
	return cmp.Or(err, s.checkDirectCalls())
}

// checkDirectCalls requires that a tour has a lane to the airline only if a call has been delivered through it.
func (s *sagas) checkDirectCalls() error {
	w := s.w
	cluster := adminclient.NewCluster(w.credentials.Admin(secured.View, w.addresses(grpcPort)...))
	defer cluster.Close()
	sums, err := adminclient.CountCalls(w.ctx, cluster.Admin())
	if err != nil || w.was(unrelatedCuts, time.Time{}, time.Now()) {
		return err
	}
	delivered, filter := uint64(0), &nodev1.LaneFilter{DestinationKind: airlineSink}
	err = adminclient.EachLane(w.ctx, cluster.Admin(), &nodev1.ListLanesRequest{Filter: filter, Drained: true}, func(l adminclient.Lane) error {
		there, err := cluster.Admin().Inspect(w.ctx, &nodev1.InspectRequest{Entity: l.Info.GetDestination(), Source: l.Info.GetSource()})
		if err == nil && l.Waiting() == 0 && there.GetApplied() == 0 && there.GetLedger() == nil && l.Info.GetLane().GetUsedAt() == 0 {
			return violated("a direct call leaves no lane behind", "%v", l.Info)
		}
		delivered += there.GetApplied()
		return err
	})
	if sums.GetBySink()[airlineSink].GetTaken() > delivered {
		w.count(callLeftNoLane)
	}
	return err
}

// checkTour compares the books with how often a tour has begun, and with the end of its tree.
func (s *sagas) checkTour(t *tour) {
	w, root := s.w, t.root
	// A child that has finished can still be undone.
	if max(t.finished, t.undone) != t.begun || t.begun > 1 || (t == root && t.finished+t.undone > 1) {
		w.report(violated("every saga ends", "%v has begun %d times, finished %d times, and was undone %d times", t, t.begun, t.finished, t.undone))
	}
	if t == root && t.released == t.restores { // otherwise the old cluster may have answered the caller
		w.checkEffects(t.request, t.finished)
	}
	if t != root && t.finished > 0 && root.finished == 0 {
		w.count(childUndone)
	}
	for _, b := range t.bookings() {
		paidFor := slices.ContainsFunc(b.holders, func(other *tour) bool { return other.root.finished > 0 })
		switch {
		case b.child != nil || b.style == harmless || b.style == query || s.forgot(b):
		case paidFor && b.booked == 1 && b.undone == 0:
			w.count(sagaCompleted)
		case !paidFor && b.booked == 1 && b.undone == 1:
			w.count(sagaUndone)
		case !paidFor && b.booked+b.undone == 0:
		case !paidFor && b.hotel == "" && (root.begun == 0 || root.released > root.restores) && w.was(rolledBack, b.askedAt, b.askedAt):
			// Only the old cluster knew of this flight, so it is the operator's to refund.
		default:
			w.report(violated("a saga is complete or fully undone", "%v of %v, which has finished %d times, has %+v with %+v", t, root, root.finished, *b, *b.entry))
		}
	}
}

// forgot reports whether several tours share a booking's key, and a restore may have lost what one of them did with it.
func (s *sagas) forgot(b *booking) bool {
	return len(b.holders) > 1 && slices.ContainsFunc(b.holders, func(t *tour) bool {
		return s.w.was(rolledBack, t.root.issuedAt, later(t.root.touchedAt, t.root.answeredAt))
	})
}
