package combined

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/check"
)

const (
	// A tour counts its begun sagas in Requested, and has 1 in Approved for a complete one and -1 for an undone one.
	tourKind entity.Name[*v1.Desk] = "tour"
	// A hotel counts its bookings in Requested, and their undos in Approved.
	hotelKind entity.Name[*v1.Desk] = "hotel"

	airlineSink    = "airline"
	airlineAddress = "127.77.1.10:80"
	tourDeadline   = 15 * time.Second
	maxTourSteps   = 4
)

// sagas runs generated sagas that book at entities and at an external airline. By the books of those, each must end
// either complete or fully undone.
type sagas struct {
	defaults
	w *world

	mu       sync.Mutex
	tours    []*tour
	bookings map[string]*booking     // by name
	calls    map[string]*airlineCall // by idempotency key
}

// tour is one saga.
type tour struct {
	*request
	steps []tourStep
	// restores is the number of restores before it began, and released that before an operator last released it.
	restores, released int
	touchedAt          time.Time
}

type tourStep struct {
	action   string // "book", "sleep", "wait" or "reject"
	bookings []*booking
}

// booking is one request of a tour.
type booking struct {
	tour         *tour
	name, hotel  string // hotel is empty for a flight
	irreversible bool
	fate         string // "", "refused", "slow", "lost" or "sticky", whose undo is rejected until an operator retries it
	// These are the airline's books. It has last been asked for the booking at askedAt.
	booked, undone int64
	askedAt        time.Time
}

type airlineCall struct {
	booking *booking
	undo    bool
	status  int
}

func newSagas(w *world) *sagas {
	return &sagas{w: w, bookings: map[string]*booking{}, calls: map[string]*airlineCall{}}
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

// draw generates a tour. It uses new entities after a restore, because a forced recovery can leave lanes parked.
func (s *sagas) draw(u *user) *tour {
	s.mu.Lock()
	defer s.mu.Unlock()
	cause, t := s.w.newCause("tour"), &tour{restores: s.w.restores(), released: s.w.restores()}
	id := func() string { return fmt.Sprint(t.restores, "-", u.IntN(2)) }
	t.request = newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(tourKind), ID: id()}, cause, &v1.Request{Cause: cause})
	for left := 1 + u.IntN(maxTourSteps); left > 0; left-- {
		step, irreversible := tourStep{action: "book"}, left == 1 && u.IntN(2) == 0
		if len(t.steps) > 0 && !irreversible {
			step.action = pick(u.Rand, "book", "book", "book", "sleep", "wait", "wait", "reject")
		}
		for more := step.action == "book"; more; more = !irreversible && u.IntN(3) == 0 {
			b := &booking{
				tour: t, name: fmt.Sprint(cause, "-", len(s.bookings)), hotel: pick(u.Rand, "", id()), irreversible: irreversible,
				fate: pick(u.Rand, "", "", "", "", "", "refused", "slow", "lost", "sticky"),
			}
			s.bookings[b.name], step.bookings = b, append(step.bookings, b)
		}
		t.steps = append(t.steps, step)
	}
	s.tours = append(s.tours, t)
	return t
}

func (t *tour) bookings() (all []*booking) {
	for _, step := range t.steps {
		all = append(all, step.bookings...)
	}
	return all
}

func (s *sagas) tour(cause string) *tour {
	return s.tours[slices.IndexFunc(s.tours, func(t *tour) bool { return t.cause == cause })]
}

// running notes that a handler of a tour runs, and returns the tour.
func (s *sagas) running(cause string) *tour {
	s.mu.Lock()
	defer s.mu.Unlock()
	t := s.tour(cause)
	if t.touchedAt = time.Now(); t.released < s.w.restores() {
		s.w.report(violated("a restored saga is held", "a handler of %v has run", t))
	}
	return t
}

func tally(counts *map[string]int64, name string, by int64) {
	if *counts == nil {
		*counts = map[string]int64{}
	}
	(*counts)[name] += by
}

var (
	bookRoom = entity.NewCommand[*v1.Request, *v1.Mark](hotelKind)
	freeRoom = entity.NewCommand[*v1.Credit, *v1.Mark](hotelKind)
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
		case b.fate == "slow" && time.Since(b.tour.issuedAt) < tourDeadline:
			return nil, c.NotYet(4*time.Second, "BUSY", "%s", name)
		}
		tally(counts, name, 1)
		return &v1.Mark{}, nil
	}
	bookRoom.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Request) (*v1.Mark, error) {
		return handle(c, &d.Requested, cmd.GetCause(), false)
	}, entity.RequestedBy(string(tourKind)))
	freeRoom.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Credit) (*v1.Mark, error) {
		return handle(c, &d.Approved, cmd.GetCause(), true)
	})
	return k
}

func (b *booking) refuses(undo bool) bool { return b.fate == "refused" || undo && b.fate == "sticky" }

func (s *sagas) tourKind(r release) entity.Definer {
	k := tourKind.Kind(entity.Window(deskWindow))
	airline := entity.NewSink[*v1.Mark, *v1.Mark](tourKind, airlineSink, "")
	airline.ForSagas(k)
	saga := entity.NewCommand[*v1.Request, *v1.Request](tourKind).Saga(k, tourDeadline)
	refund := entity.NewUndo[*v1.Mark](saga, "refund")
	refund.Handle(func(c *entity.Context, _ *v1.Desk, ticket *v1.Mark) (entity.AnyRequest, error) {
		s.running(saga.Command(c).GetCause())
		return airline.Request(c.Source().ID, &v1.Mark{Cause: ticket.GetCause(), Value: -1}), nil
	})
	var booked []entity.Step[*v1.Desk, []*v1.Mark]
	var woken []entity.Step[*v1.Desk, *emptypb.Empty]
	run := func(c *entity.Context, d *v1.Desk, cmd *v1.Request, i int) (*entity.Next, error) {
		t := s.running(cmd.GetCause())
		if i == len(t.steps) {
			tally(&d.Approved, t.cause, 1)
			return saga.Finish(cmd), nil
		}
		switch t.steps[i].action {
		case "sleep":
			return entity.Sleep(tourDeadline/2, woken[i]), nil
		case "wait":
			return entity.Wait(tourDeadline/2, woken[i]), nil
		case "reject":
			return nil, c.Reject(entity.FailedPrecondition, "REFUSED", "%s", t.cause)
		}
		var requests []entity.Request[*v1.Mark]
		for _, b := range t.steps[i].bookings {
			request := airline.Request(b.name, &v1.Mark{Cause: b.name})
			undoable := request.UndoWith(refund)
			if b.hotel != "" {
				request = bookRoom.Request(b.hotel, &v1.Request{Cause: b.name})
				undoable = request.Undo(freeRoom.Request(b.hotel, &v1.Credit{Cause: b.name}))
			}
			if requests = append(requests, undoable); b.irreversible {
				requests[0] = request.Irreversible()
			}
		}
		return entity.All(requests, booked[i]), nil
	}
	saga.Start(func(c *entity.Context, d *v1.Desk, cmd *v1.Request) (*entity.Next, error) {
		tally(&d.Requested, cmd.GetCause(), 1)
		next, err := run(c, d, cmd, 0)
		return next.Label(cmd.GetCause()), err
	})
	for i := range maxTourSteps {
		names := []string{fmt.Sprint("booked", i)}
		if stepsRenamed().of(r) {
			names = []string{fmt.Sprint("reserved", i), names[0]}
		}
		booked, woken = append(booked, entity.NewJoin[*v1.Mark](saga, names[0], names[1:]...)), append(woken, entity.NewStep[*emptypb.Empty](saga, fmt.Sprint("woken", i)))
		booked[i].Handle(func(c *entity.Context, d *v1.Desk, _ []*v1.Mark) (*entity.Next, error) {
			return run(c, d, saga.Command(c), i+1)
		})
		woken[i].Handle(func(c *entity.Context, d *v1.Desk, _ *emptypb.Empty) (*entity.Next, error) {
			return run(c, d, saga.Command(c), i+1)
		})
	}
	saga.OnUndone(func(c *entity.Context, d *v1.Desk, _ *entity.Rejection) error {
		tally(&d.Approved, s.running(saga.Command(c).GetCause()).cause, -1)
		return nil
	})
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

func (s *sagas) setUp(w *world) {
	l, err := w.network.Listen(airlineAddress)
	w.must(err)
	go func() { _ = http.Serve(l, s) }() // it serves until the process exits
	sinks := fmt.Sprintf(`{%q: {"tenants": ["*"], "http": {"url": "http://%s/", "key_window": "24h", "declined": [402]}}}`, airlineSink, airlineAddress)
	w.insist("sinks", "set", "-f", w.writeFile("airline.json", sinks))
}

// ServeHTTP is the airline, which remembers every key.
func (s *sagas) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	var body struct{ Cause, Value string }
	if json.NewDecoder(req.Body).Decode(&body) != nil {
		return // a node checks the connection
	}
	status, fate := s.book(req.Header.Get("Idempotency-Key"), body.Cause, body.Value != "")
	switch fate {
	case "replayed":
		res.Header().Set("Idempotent-Replayed", "true")
	case "slow":
		<-time.After(tourDeadline)
	case "lost":
		panic(http.ErrAbortHandler)
	}
	res.WriteHeader(status)
	_, _ = fmt.Fprintf(res, `{"cause": %q}`, body.Cause) // the node may be gone
}

func (s *sagas) book(key, name string, undo bool) (status int, fate string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b, call := s.bookings[name], s.calls[key]
	if !undo {
		b.askedAt = time.Now()
	}
	if call != nil {
		if call.booking != nil && (call.booking != b || call.undo != undo) {
			s.w.report(violated("each cause has its own idempotency key", "%s and %s have the key %s", name, call.booking.name, key))
		}
		return call.status, "replayed"
	}
	s.calls[key] = &airlineCall{b, undo, http.StatusOK}
	switch {
	case b.refuses(undo):
		s.calls[key].status = http.StatusPaymentRequired
	case undo:
		b.undone++
	default:
		b.booked++
	}
	if b.booked > 1 || b.undone > b.booked {
		s.w.report(violated("a saga books once, and undoes only what it has booked", "%+v", b))
	}
	return s.calls[key].status, b.fate
}

func (s *sagas) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		t := s.draw(u)
		w.submit(t.request, between(u.Rand, 100*time.Millisecond, 4*time.Second))
		if t.verdict == check.Unknown && u.IntN(4) > 0 {
			w.submit(newRequest(t.Ref, w.newCause("signal"), &v1.Post{Cause: t.cause, Refuse: u.IntN(3) == 0}), 3*time.Second)
			w.submit(t.request, 3*time.Second)
		}
		u.wait(5 * time.Second)
	}}
}

// listedSaga is a line of "writ sagas list".
type listedSaga struct{ Saga, Key, State, Problem string }

func (s *sagas) open() (all []listedSaga, err error) {
	out := s.w.writ("sagas", "list", "--json")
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
		if t, action := s.decide(listed); action != "" {
			w.writ("sagas", action, "--tenant", t.Tenant, "--entity", t.Kind+"/"+t.ID, "--saga", listed.Saga, "--yes")
		}
	}
}

func (s *sagas) verdict(key string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call := s.calls[key]; call != nil && call.status == http.StatusOK {
		return []string{"--happened", "--reply", fmt.Sprintf(`{"cause": %q}`, call.booking.name)}
	} else if call == nil { // it is never sent, but a restored cluster may ask again
		s.calls[key] = &airlineCall{status: http.StatusPaymentRequired}
	}
	return []string{"--failed"}
}

// decide returns the subcommand that a saga needs, or "".
func (s *sagas) decide(listed listedSaga) (t *tour, action string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch t = s.tour(listed.Key); {
	case listed.State == "held" && s.w.was(unrelatedCuts, t.issuedAt, time.Now()): // its answers may be lost
		t.touchedAt = time.Now()
		return t, "abandon"
	case listed.State == "held":
		t.released = s.w.restores()
		if slices.ContainsFunc(t.bookings(), func(b *booking) bool { return b.hotel == "" && b.undone > 0 }) {
			return t, "undo"
		}
		s.w.count(sagaContinued)
		return t, "continue"
	case listed.Problem == "undo_rejected":
		for _, b := range t.bookings() {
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
		for _, b := range t.bookings() {
			if b.hotel != "" {
				b.booked, b.undone = read(hotelKind, b.hotel).GetRequested()[b.name], read(hotelKind, b.hotel).GetApproved()[b.name]
			}
		}
		if err == nil && !w.was(unrelatedCuts, t.issuedAt, later(t.touchedAt, t.answeredAt)) {
			s.checkTour(t, desk.GetRequested()[t.cause], desk.GetApproved()[t.cause])
		}
	}
	return err
}

// checkTour compares the books with how often a tour has begun, and with its end.
func (s *sagas) checkTour(t *tour, begun, end int64) {
	w := s.w
	if begun != end*end || begun > 1 {
		w.report(violated("every saga ends", "%v has begun %d times, and its end is %d", t, begun, end))
	}
	if t.released == t.restores { // otherwise the old cluster may have answered the caller
		w.checkEffects(t.request, max(end, 0))
	}
	for _, b := range t.bookings() {
		switch {
		case end == 1 && b.booked == 1 && b.undone == 0:
			w.count(sagaCompleted)
		case end <= 0 && b.booked == 1 && b.undone == 1:
			w.count(sagaUndone)
		case end <= 0 && b.booked+b.undone == 0:
		case end <= 0 && b.hotel == "" && (begun == 0 || t.released > t.restores) && w.was(rolledBack, b.askedAt, b.askedAt):
			// Only the old cluster knew of this flight, so it is the operator's to refund.
		default:
			w.report(violated("a saga is complete or fully undone", "%v has the end %d, and %+v", t, end, b))
		}
	}
}
