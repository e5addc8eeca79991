package source

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"writ/actors/entity"
	"writ/base/format"
	"writ/base/model"
	"writ/base/record"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// bench runs the handlers of an intake and its pages under a clock of its own.
type bench struct {
	t        *testing.T
	registry *model.Registry
	now      time.Time
	state    *sourcev1.Intake
	pages    map[string]*sourcev1.Problems
	entries  []*model.Entry // by key
	timer    time.Time
	sent     []*sourcev1.Command
}

func newBench(t *testing.T) *bench {
	t.Helper()
	return &bench{t: t, registry: newSources(t, nil).cfg.Registry, now: time.Unix(1e9, 0), state: &sourcev1.Intake{}, pages: map[string]*sourcev1.Problems{}}
}

func (b *bench) search(key string) (int, bool) {
	return slices.BinarySearchFunc(b.entries, key, func(e *model.Entry, key string) int { return strings.Compare(e.Key, key) })
}

func (b *bench) First(from, to string) (*model.Entry, error) {
	if i, _ := b.search(from); i < len(b.entries) && b.entries[i].Key < to {
		return b.entries[i], nil
	}
	return nil, nil
}

// handle gives the intake a message, and delivers what it emits to pages.
func (b *bench) handle(m proto.Message) error {
	def, name, self := b.registry.Kind(intakeKind), string(proto.MessageName(m)), model.Ref{Kind: intakeKind, ID: "in"}
	h := def.Command(name)
	if h == nil {
		h = def.Event(name)
	}
	c := model.NewRun(self, model.Ref{}, b.now)
	c.SetTables(b)
	if _, err := h.Call(c, b.state, m); err != nil {
		return err
	}
	for _, e := range c.Entries() {
		i, found := b.search(e.Key)
		if found {
			b.entries = slices.Delete(b.entries, i, i+1)
		}
		if e.Type != "" {
			b.entries = slices.Insert(b.entries, i, e)
		}
	}
	for _, change := range c.Timers() {
		b.timer = (time.Time{})
		if change.Set != nil {
			b.timer = change.Set.At
		}
	}
	for _, e := range c.Emitted() {
		if command, ok := e.Event.(*sourcev1.Command); ok {
			b.sent = append(b.sent, command)
			continue
		}
		if b.pages[e.To.ID] == nil {
			b.pages[e.To.ID] = &sourcev1.Problems{}
		}
		page := model.NewRun(e.To, self, b.now)
		if _, err := b.registry.Kind(problemsKind).Event(string(proto.MessageName(e.Event))).Call(page, b.pages[e.To.ID], e.Event); err != nil {
			return err
		}
		if page.Deleted() {
			delete(b.pages, e.To.ID)
			b.must(page.Emitted()[0].Event)
		}
	}
	return nil
}

// sources are those of a node whose only source, "in", has the bench as its intake.
func (b *bench) sources() *Sources {
	s := newSources(b.t, &nodev1.MetaState{ActiveFormat: format.Max, Sources: map[string]*nodev1.Definition{
		"in": {Json: "{" + someRoutes + "}", CreatedFormat: format.Max},
	}})
	s.cfg.Forwarder, s.cfg.Logger = b, slog.New(slog.DiscardHandler)
	return s
}

func (b *bench) Route(_ context.Context, req *nodev1.ForwardRequest) (_ *nodev1.ForwardResponse, err error) {
	var m proto.Message = b.state
	held, c := new(sourcev1.ListHeld), model.NewRun(model.Ref{}, model.Ref{}, b.now)
	c.SetTables(b)
	switch ref, query := req.GetRead().GetEntity(), new(sourcev1.ListProblems); {
	case req.GetSubmit() != nil:
		if m, err = req.GetSubmit().GetCommand().UnmarshalNew(); err == nil {
			err = b.handle(m)
		}
		return nil, err
	case ref.GetKind() == problemsKind:
		m = cmp.Or(b.pages[ref.GetId()], &sourcev1.Problems{})
	case req.GetRead().GetQuery().UnmarshalTo(held) == nil:
		m, _ = listHeld((*entity.Context)(c), b.state, held) // it never fails
	case req.GetRead().GetQuery().UnmarshalTo(query) == nil:
		if m, err = listProblems((*entity.Context)(c), b.state, query); err != nil {
			return nil, err
		}
	}
	state, err := anypb.New(m)
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: &writv1.ReadResponse{State: state}}}, err
}

func (b *bench) must(m proto.Message) {
	b.t.Helper()
	if err := b.handle(m); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) advance(d time.Duration) {
	for b.now = b.now.Add(d); !b.timer.IsZero() && !b.timer.After(b.now); {
		b.must(&sourcev1.Sweep{})
	}
}

func (b *bench) batch(problems int, commands ...*sourcev1.Command) {
	b.t.Helper()
	batch := &sourcev1.Batch{After: b.state.GetBatches(), Commands: commands}
	for i := range problems {
		batch.Problems = append(batch.Problems, &sourcev1.Problem{Record: fmt.Sprint(webhookPrefix, i), Content: "an IBAN"})
	}
	b.must(batch)
}

func (b *bench) expect(stored, open, expired uint64) {
	b.t.Helper()
	if l := b.state.GetList(); l.GetStored() != stored || l.GetOpen() != open || l.GetExpired() != expired {
		b.t.Fatalf("the list is %v; want %d stored, %d open, %d expired", l, stored, open, expired)
	}
}

var shortRetention = &sourcev1.Retention{Problems: durationpb.New(time.Hour), Keys: durationpb.New(2 * time.Hour), Step: 2}

func keyed(key, fields string) *sourcev1.Command {
	return &sourcev1.Command{Kind: "account", Id: "a", Key: digest(key), Fingerprint: digest(fields), Original: &sourcev1.Record{Body: []byte(fields)}}
}

// Old data can hold a webhook that was listed when its timer fired, but neither released nor given its record.
func TestWebhookThatWasHeldThroughARollbackIsReleased(t *testing.T) {
	t.Parallel()
	b, identity := newBench(t), webhookIdentity("7")
	webhook := &sourcev1.Problem{Record: webhookPrefix + "7", Identity: identity, OutcomeUnknown: new(false)}
	b.must(listing(shortRetention, webhook))
	webhook.Original = &sourcev1.Record{Body: []byte("{}")}
	b.must(&sourcev1.Hold{Retention: shortRetention, Webhook: webhook})
	b.now = b.now.Add(3 * holdTime)

	s := b.sources()
	s.cfg.Clock = func() time.Time { return b.now }
	d, err := s.definition(s.cfg.Meta(), "in")
	if err != nil {
		t.Fatal(err)
	}
	if err := s.attemptInOrder(t.Context(), d, []*sourcev1.Problem{webhook}, callTimeout); err != nil {
		t.Fatal(err)
	}
	held, listed := &sourcev1.Problems{}, &sourcev1.Problems{}
	if err := s.read(t.Context(), d.intake, writv1.Consistency_STALE, &sourcev1.ListHeld{}, held); err != nil || len(held.GetProblems()) > 0 {
		t.Errorf("still held: %v, %v", held, err)
	}
	err = s.read(t.Context(), d.intake, writv1.Consistency_STALE, &sourcev1.ListProblems{From: 1}, listed)
	if p := listed.GetProblems(); err != nil || len(p) != 1 || !p[0].GetRetryable() || !OutcomeUnknown(p[0]) {
		t.Errorf("want one problem that can be retried, with an unknown outcome: %v, %v", p, err)
	}
}

func TestHeldWebhooksAreOrderedDespiteTheClock(t *testing.T) {
	t.Parallel()
	b, ids := newBench(t), []string{"1", "2", "3"}
	for i, id := range ids {
		b.now = b.now.Add(-time.Duration(i-1) * time.Minute)
		webhook := &sourcev1.Problem{Identity: webhookIdentity(id), Original: &sourcev1.Record{Body: []byte("{}")}}
		b.must(&sourcev1.Hold{Retention: shortRetention, Webhook: webhook})
	}
	s := b.sources()
	d, err := s.definition(s.cfg.Meta(), "in")
	if err != nil {
		t.Fatal(err)
	}
	queues := s.heldQueues(t.Context(), d, writv1.Consistency_STALE, time.Minute)
	if !slices.EqualFunc(queues, ids, func(q heldQueue, id string) bool {
		return slices.Equal(q.webhooks[0].GetIdentity(), webhookIdentity(id))
	}) {
		t.Errorf("the queues are %v", queues)
	}
}

// silentIntake answers no call.
type silentIntake struct{}

func (silentIntake) Route(ctx context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestANewWebhookWaitsOneSecondForItsIntake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newBench(t).sources()
		s.cfg.Forwarder = silentIntake{}
		d, err := s.definition(s.cfg.Meta(), "in")
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if queues := s.heldQueues(t.Context(), d, writv1.Consistency_LINEARIZABLE, intakePatience); queues != nil || time.Since(began) != time.Second {
			t.Errorf("got %v after %v", queues, time.Since(began))
		}
	})
}

// slowIntake counts its calls, and answers them once ready is closed.
type slowIntake struct {
	*bench
	ready chan struct{}
	calls atomic.Int32
}

func (in *slowIntake) Route(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	in.calls.Add(1)
	select {
	case <-in.ready:
		return in.bench.Route(ctx, req)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestNewWebhooksShareTheAttemptAtAHeldOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		intake := &slowIntake{bench: newBench(t), ready: make(chan struct{})}
		s := intake.sources()
		s.cfg.Forwarder = intake
		d, err := s.definition(s.cfg.Meta(), "in")
		if err != nil {
			t.Fatal(err)
		}
		var requests sync.WaitGroup
		request := func(ctx context.Context) {
			requests.Go(func() {
				err := s.attemptInOrder(ctx, d, []*sourcev1.Problem{{Identity: webhookIdentity("1")}}, intakePatience)
				if !errors.Is(err, ctx.Err()) {
					t.Errorf("a request has ended with %v, want %v", err, ctx.Err())
				}
			})
			synctest.Wait()
		}
		first, hangUp := context.WithCancel(t.Context())
		request(first)
		for range 20 {
			request(t.Context())
		}
		hangUp()
		synctest.Wait()
		close(intake.ready)
		requests.Wait()
		if calls := intake.calls.Load(); calls != 2 {
			t.Errorf("the intake got %d calls, want one of the first request, and one of all others", calls)
		}
	})
}

func TestBatchIsTakenOnce(t *testing.T) {
	t.Parallel()
	b, batch := newBench(t), &sourcev1.Batch{Commands: []*sourcev1.Command{{}}}
	if first, second := b.handle(batch), b.handle(batch); first != nil || second == nil || len(b.sent) != 1 {
		t.Errorf("%v, then %v, with %d events", first, second, len(b.sent))
	}
}

func TestOlderFormatKeepsProblemsInPages(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.batch(61, &sourcev1.Command{})
	want := &sourcev1.Intake{Batches: 1, Commands: 1, Unreadable: 61, LastProblemAt: b.state.GetLastProblemAt()}
	if !proto.Equal(b.state, want) || len(b.pages) != 4 || len(b.entries) > 0 || !b.timer.IsZero() {
		t.Fatalf("state %v, %d pages, %d entries, timer %v", b.state, len(b.pages), len(b.entries), b.timer)
	}

	// After the upgrade they move to the list, where they get a whole retention, and can be resolved.
	b.advance(48 * time.Hour)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.advance(time.Minute)
	b.must(&sourcev1.Report{Retention: shortRetention, Outcome: sourcev1.Report_EXECUTED, Identity: webhookIdentity("7")})
	b.expect(61, 60, 0)
	if len(b.pages) > 0 {
		t.Errorf("%d pages are left", len(b.pages))
	}
	b.advance(time.Hour)
	b.expect(0, 0, 60)
}

// A paused cluster fires no timers, so the problems of an older format stay in their pages.
func TestProblemsAreListedWhileTimersWait(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	s := b.sources()
	expect := func(when string, from, first, last uint64) {
		t.Helper()
		var got, want []uint64
		for more := true; more; {
			res, err := s.Status(t.Context(), &sourcev1.StatusRequest{Name: "in", From: from})
			if err != nil {
				t.Fatal(err)
			}
			for _, p := range res.GetProblems() {
				got, from = append(got, p.GetNumber()), p.GetNumber()+1
			}
			more = len(res.GetProblems()) > 0 && len(got) < 100
		}
		for n := first; n <= last; n++ {
			want = append(want, n)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: listed %v, want %d to %d", when, got, first, last)
		}
	}
	b.batch(45)
	expect("before the upgrade", 1, 1, 45)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(2)
	expect("in pages and in the list", 1, 1, 47)
	expect("from the middle of a page", 43, 43, 47)
	expect("only in the list", 46, 46, 47)
	expect("the latest", 0, 28, 47)
	b.must(&sourcev1.Forget{Retention: shortRetention, All: true})
	b.batch(1)
	if len(b.pages) != 3 {
		t.Fatalf("%d pages wait for the timer, want 3", len(b.pages))
	}
	expect("after the others were forgotten", 1, 48, 48)
}

func TestExecutedWebhookIsNoOpenProblem(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	report := func(id string, outcome sourcev1.Report_Outcome) {
		b.must(&sourcev1.Report{Retention: shortRetention, Outcome: outcome, Identity: webhookIdentity(id), Problem: &sourcev1.Problem{Identity: webhookIdentity(id)}})
	}
	report("early", sourcev1.Report_EXECUTED)
	report("late", sourcev1.Report_UNREADABLE)
	b.expect(1, 1, 0)
	report("late", sourcev1.Report_EXECUTED) // the route has changed, and the sender retries both
	b.expect(1, 0, 0)
	report("early", sourcev1.Report_UNREADABLE)
	b.expect(1, 0, 0)
}

func TestEventThatASinkWroteTwiceIsExecutedOnce(t *testing.T) {
	t.Parallel()
	b, d := newBench(t), define(t, format.Max, someRoutes)
	for _, sequence := range []string{"1", "1", "2"} {
		headers := map[string]string{"id": "event " + sequence, "writ-sequence": sequence}
		c, _ := d.convert(connectors.Record{Key: "a", Type: "plain", Body: []byte(fiveEuros), Headers: headers}, smallLimits)
		b.batch(0, c)
	}
	if len(b.sent) != 2 {
		t.Errorf("%d commands were sent, want 2", len(b.sent))
	}
}

// stopsOnce is a system whose symptom goes away, like a replaced server that catches up.
type stopsOnce struct {
	connectors.Seeker
	reads int
}

func (r *stopsOnce) Read(ctx context.Context, _ map[string]string, _ func([]connectors.Record) error) error {
	r.reads++
	if r.reads == 1 {
		return connectors.Stop("the server has lost commits")
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestStopOutlastsItsCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, reader := newBench(t), &stopsOnce{}
		s := b.sources()
		d, err := s.definition(s.cfg.Meta(), "in")
		if err != nil {
			t.Fatal(err)
		}
		d.reader = reader
		for range 2 { // the second time as after a restart
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			s.serve(ctx, s.cfg.Meta(), "in")
			cancel()
		}
		if reader.reads != 1 || !b.state.GetStopped() || !record.SaysStopped(b.state.GetFailure()) {
			t.Errorf("the source was read %d times, and its failure is %q", reader.reads, b.state.GetFailure())
		}
	})
}

func TestProblemsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*bench){
		"expired":   func(b *bench) { b.advance(time.Hour) },
		"forgotten": func(b *bench) { b.must(&sourcev1.Forget{Retention: shortRetention, All: true}) },
	} {
		b := newBench(t)
		b.batch(45) // in pages
		b.must(&sourcev1.Report{Retention: shortRetention})
		b.must(&sourcev1.Problem{Original: &sourcev1.Record{Body: []byte("an IBAN")}, Key: digest("k"), Identity: digest("i")})
		remove(b)
		b.advance(0)
		if l := b.state.GetList(); len(b.entries)+len(b.pages) > 0 || l.GetStored()+l.GetOpen()+l.GetBytes() > 0 || !b.timer.IsZero() {
			t.Errorf("%s: %d entries, %d pages, list %v, timer %v", name, len(b.entries), len(b.pages), l, b.timer)
		}
	}
}

func TestFullListDropsTheOldest(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(2)
	b.state.List.Stored += maxProblems - 2
	b.batch(1)
	b.expect(maxProblems, 2, 1)
}

func TestKeys(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(0, keyed("k", "5"), keyed("k", "5"), keyed("k", "6"))
	b.expect(1, 1, 0)
	if len(b.sent) != 1 || b.state.GetDuplicates() != 1 {
		t.Fatalf("%d commands were sent: %v", len(b.sent), b.state)
	}
	// An outage, however long, is when duplicates come.
	b.advance(1000 * time.Hour)
	b.batch(0, keyed("k", "5"))
	if len(b.sent) != 1 {
		t.Fatal("the key expired while nothing was read")
	}
	for range 2 {
		b.advance(time.Hour)
		b.batch(0)
	}
	if len(b.entries) > 0 {
		t.Errorf("%d entries have outlived the window", len(b.entries))
	}
}

func TestRefusedCommandIsRetriedOnce(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.must(&sourcev1.Report{Retention: shortRetention})
	b.batch(0, keyed("k", "5"))
	b.must(rejected(b.sent[0], &model.Rejection{}))
	b.batch(0, keyed("k", "5")) // a duplicate shares the rejection
	retry := &sourcev1.Retried{Number: 1, Command: keyed("k", "5")}
	if first, second := b.handle(retry), b.handle(retry); first != nil || second == nil || len(b.sent) != 2 {
		t.Fatalf("%v, then %v, with %d events", first, second, len(b.sent))
	}
	b.must(rejected(b.sent[1], &model.Rejection{}))
	b.expect(1, 1, 0)
	if b.handle(retry) == nil {
		t.Error("a late copy of the first retry was taken")
	}
	retry.Retries++
	b.must(retry)
	b.must(&sourcev1.Resolved{Number: b.sent[2].GetProblem()})
	b.expect(1, 0, 0)
}

func TestOnlyDecidedProblemsExpire(t *testing.T) {
	t.Parallel()
	b, retention := newBench(t), proto.CloneOf(shortRetention)
	retention.KeepsOpen = true
	b.must(&sourcev1.Report{Retention: retention})
	b.batch(3)
	b.must(&sourcev1.Batch{After: b.state.GetBatches(), Problems: []*sourcev1.Problem{
		{Record: "rejected", Rejected: true}, {Record: "unknown", Rejected: true, OutcomeUnknown: new(true)},
	}})
	b.advance(2 * time.Hour)
	b.expect(4, 4, 1)

	b.must(&sourcev1.Report{Retention: retention, Outcome: sourcev1.Report_IGNORED, Identity: webhookIdentity("1")})
	b.advance(time.Second)
	b.expect(3, 3, 1)
	b.must(&sourcev1.Forget{Retention: retention, All: true})
	b.advance(time.Second)
	b.expect(0, 0, 1)
}
