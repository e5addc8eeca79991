package sink

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/apps/definitions"
	"writ/base/format"
	"writ/base/model"
	"writ/base/observe"
	"writ/connectors"
	"writ/connectors/httpcall"
	"writ/connectors/mail"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// rig is one node's sink "a", whose connector "fake" is the rig itself.
type rig struct {
	t       *testing.T
	set     *Set
	state   atomic.Pointer[nodev1.MetaState]
	promise connectors.Promise
	send    func(*connectors.Event) connectors.Result
	down    atomic.Bool // the check fails
}

func (r *rig) Promise() connectors.Promise { return r.promise }
func (r *rig) Close()                      {}

func (r *rig) Check(context.Context) error {
	if r.down.Load() {
		return errors.New("no such topic")
	}
	return nil
}

func (r *rig) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	return connectors.OneByOne(ctx, events, r.send)
}

func newRig(t *testing.T, nodes int, active uint32) *rig {
	t.Helper()
	registry, err := model.NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	r, state := &rig{t: t}, &nodev1.MetaState{ActiveFormat: active, Nodes: map[string]*nodev1.NodeEntry{}}
	for i := range nodes {
		state.Nodes[fmt.Sprint("n", i)] = &nodev1.NodeEntry{}
	}
	r.state.Store(state)
	r.set = NewSet(Config{
		Registry: registry, Clock: time.Now, Count: func(string, connectors.Outcome, bool) {}, State: r.state.Load,
		Secrets: func(string) (string, error) { return "hunter2", nil },
		Connectors: map[string]connectors.Open{
			"http": httpcall.Open, "fake": func([]byte, connectors.Secrets) (connectors.Connector, error) { return r, nil },
		},
	})
	t.Cleanup(r.set.Close)
	return r
}

func (r *rig) update(change func(*nodev1.MetaState) error) error {
	next := proto.CloneOf(r.state.Load())
	err := change(next)
	next.Version++
	r.state.Store(next)
	return err
}

func (r *rig) try(definition string) error {
	return r.update(func(s *nodev1.MetaState) error {
		_, err := definitions.Change(s, r.set, &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Confirmed: true, Set: map[string]string{"a": definition}})
		return err
	})
}

func (r *rig) define(definition string) {
	r.t.Helper()
	if err := r.try(definition); err != nil {
		r.t.Fatal(err)
	}
}

// lane delivers one event with a relay's backoff. It returns when the event is marked or refused.
func (r *rig) lane(ledger *sinkv1.Ledger, tenant, id string) Step {
	rows := posted(id)
	rows[0].Source.Tenant, rows[0].Destination.Tenant = tenant, tenant
	jitter := rand.New(rand.NewPCG(1, uint64(crc32.ChecksumIEEE([]byte(id)))))
	for backoff := 20 * time.Millisecond; ; backoff = min(2*backoff, 5*time.Second) {
		step := r.set.begin(ledger, rows)
		if turn := step.Turn; turn != nil {
			turn.Wait(r.t.Context())
			step = r.set.Next(Lane{Ledger: ledger, Rows: rows, Turn: turn})
		}
		if step.Ledger != nil {
			ledger = step.Ledger
		}
		if a := step.Attempt; a != nil {
			a.Send(r.t.Context())
			step = a.End(ledger)
			a.Release()
			ledger = step.Ledger
		}
		transientError, waits := errors.AsType[*model.Error](step.Trouble)
		if !waits {
			return step
		}
		if ProgressOf(step.Trouble).Phase == Queued {
			continue
		}
		<-time.After(max(transientError.RetryAfter, backoff/2+time.Duration(jitter.Int64N(int64(backoff)))))
	}
}

// drain delivers an event in each of many lanes, and returns how long that took.
func (r *rig) drain(tenant string, lanes int) time.Duration {
	start := time.Now()
	var wg sync.WaitGroup
	for i := range lanes {
		wg.Go(func() {
			if step := r.lane(nil, tenant, fmt.Sprint(i)); len(step.Marks) != 1 {
				r.t.Errorf("lane %d: %v", i, step.Refusal)
			}
		})
	}
	wg.Wait()
	return time.Since(start)
}

// listed is what "list", or "check", says of the sink. The metrics must say the same.
func (r *rig) listed(check bool) (problems, warnings string) {
	r.t.Helper()
	list, err := definitions.List(r.t.Context(), r.state.Load(), r.set, r.set.cfg.Secrets, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SINK, Check: check})
	if err != nil {
		r.t.Fatal(err)
	}
	problems = strings.Join(list[0].GetProblems(), "; ")
	if failure := r.set.Statuses()[0].Failure; failure != problems {
		r.t.Errorf("the list says %q, and the metrics %q", problems, failure)
	}
	return problems, strings.Join(list[0].GetWarnings(), "; ")
}

// limitedAPI takes a number of calls in any second, each in 50 ms, and answers others with 429.
type limitedAPI struct {
	perSecond int

	mu                     sync.Mutex
	taken                  []time.Time
	refused, open, maxOpen int
}

func (api *limitedAPI) call(*connectors.Event) (r connectors.Result) {
	api.mu.Lock()
	if n := len(api.taken); n >= api.perSecond && time.Since(api.taken[n-api.perSecond]) < time.Second {
		api.refused++
		r = connectors.Result{Outcome: connectors.Trouble, Reason: "429", Throttled: true}
	} else {
		api.taken, r.Outcome = append(api.taken, time.Now()), connectors.Taken
	}
	api.open++
	api.maxOpen = max(api.maxOpen, api.open)
	api.mu.Unlock()
	<-time.After(50 * time.Millisecond)
	api.mu.Lock()
	defer api.mu.Unlock()
	api.open--
	return r
}

func TestLimits(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		limits           string
		nodes, perSecond int
		refused, open    int // at most
		within           time.Duration
	}{
		{`"rate": 25,`, 1, 25, 0, 2, 50 * time.Second},
		{`"rate": 75,`, 3, 25, 0, 2, 50 * time.Second},
		{`"concurrency": 12,`, 3, 1000, 0, 4, 25 * time.Second},
		{``, 1, 25, defaultConcurrency + 100, defaultConcurrency, 70 * time.Second}, // only the first burst is large
	} {
		synctest.Test(t, func(t *testing.T) {
			r, api := newRig(t, c.nodes, format.Max), &limitedAPI{perSecond: c.perSecond}
			r.send, r.promise = api.call, connectors.Promise{OpenMark: true, KeyWindow: time.Hour}
			r.define(`{` + c.limits + `"fake": {}}`)
			took := r.drain("default", 1000)
			t.Logf("%s %d refused, %d at once, %v", c.limits, api.refused, api.maxOpen, took)
			if len(api.taken) != 1000 || api.refused > c.refused || api.maxOpen > c.open || took > c.within {
				t.Errorf("%d taken; want %+v", len(api.taken), c)
			}
		})
	}
}

func TestOrderOfTurns(t *testing.T) {
	t.Parallel()
	l := &limiter{slots: 1}
	var turns []*Turn
	for _, tenant := range "aRRaaaaab" { // R is a retry
		turn := &Turn{limiter: l, tenant: string(tenant)}
		if tenant == 'R' {
			turn.class = failed
		}
		l.join(turn)
		turns = append(turns, turn)
	}
	var order strings.Builder
	for len(turns) > 0 {
		i := slices.IndexFunc(turns, (*Turn).came)
		order.WriteString(turns[i].tenant)
		turns[i].Release()
		turns = slices.Delete(turns, i, i+1)
	}
	if order.String() != "aabRaaaRa" || l.running() != 0 {
		t.Errorf("the order is %s, and %d slots stay in use", &order, l.running())
	}
}

func TestOutcomesAreCountedForTheEmitter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, table := newRig(t, 1, format.Max), observe.NewMetricTable()
		r.set.cfg.AppMetrics = table
		results := []connectors.Result{
			{Outcome: connectors.Unknown},
			{Outcome: connectors.Trouble},
			{Outcome: connectors.Trouble, NotYet: true},
			{Outcome: connectors.Taken},
			{Outcome: connectors.Refused, Answer: &connectors.Answer{Status: 402, Headers: map[string]string{":reason": "NO"}}},
			{Outcome: connectors.Refused, Answer: &connectors.Answer{Status: 404}},
		}
		r.send = func(*connectors.Event) connectors.Result {
			next := results[0]
			results = results[1:]
			return next
		}
		r.define(`{"fake": {}}`)
		for i := range 3 {
			r.lane(nil, "default", fmt.Sprint(i))
		}
		var got []string
		for key, s := range table.All() {
			if key.Metric == nodev1.Series_SINK_CALLS && key.Name == "a" && key.Kind == posted("")[0].GetSource().GetKind() {
				got = append(got, fmt.Sprint(key.Outcome, key.Reason, s.Counts()))
			}
		}
		if slices.Sort(got); strings.Join(got, " ") != "executed[1] failed[2] postponed[1] rejectedHTTP_404[1] rejectedNO[1]" {
			t.Errorf("got %v", got)
		}
	})
}

func TestRetriesLeaveASlot(t *testing.T) {
	t.Parallel()
	for slots := 2; slots < 20; slots++ {
		l := &limiter{slots: slots}
		for range slots {
			l.join(&Turn{limiter: l, class: failed})
		}
		if used := l.running(); used == slots || used < slots/2 {
			t.Errorf("retries hold %d of %d slots", used, slots)
		}
	}
}

func TestSlotIsHeldUntilTheFunctionReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, returned := newRig(t, 1, format.Max), make(chan struct{})
		r.promise.OpenMark, r.send = true, func(*connectors.Event) connectors.Result { return connectors.Result{Running: returned} }
		r.define(`{"concurrency": 1, "fake": {}}`)
		r.lane(nil, "default", "slow")
		r.define(`{"concurrency": 1, "fake": {"timeout": "1m"}}`)
		step := r.set.begin(nil, posted("next"))
		if problems, _ := r.listed(false); step.Turn == nil || step.Ledger != nil || !strings.Contains(problems, "still run") {
			t.Fatalf("beside a running function: %+v, with the problems %q", step, problems)
		}
		close(returned)
		synctest.Wait()
		if !step.Turn.came() {
			t.Error("the slot is not passed on")
		}
	})
}

func TestProblemsEndByThemselves(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, format.Max)
		r.down.Store(true)
		r.define(`{"fake": {}}`)
		r.listed(true)
		r.down.Store(false)
		<-time.After(recheckInterval)
		r.set.Statuses()
		synctest.Wait()
		r.send = func(e *connectors.Event) connectors.Result {
			if failure := r.set.Statuses()[0].Failure; failure != "" {
				t.Errorf("before attempt %d: %s", e.Attempt, failure)
			}
			if e.Attempt > 2*maxFailures {
				return connectors.Result{Outcome: connectors.Taken}
			}
			return connectors.Result{Outcome: connectors.Trouble, NotYet: true, LaneOnly: true, RetryAfter: 10 * time.Second}
		}
		if took := r.drain("default", 1); took != 2*maxFailures*10*time.Second {
			t.Errorf("the pauses of NotYet add up to %v", took)
		}
	})
}

func TestWhoWaitsAfterRetryAfter(t *testing.T) {
	t.Parallel()
	for _, laneOnly := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r, start := newRig(t, 1, format.Max), time.Now()
			r.send = func(e *connectors.Event) connectors.Result {
				if e.SourceID == "busy" && time.Since(start) < 10*time.Minute {
					return connectors.Result{Outcome: connectors.Trouble, RetryAfter: 10 * time.Minute, LaneOnly: laneOnly, Throttled: !laneOnly}
				}
				return connectors.Result{Outcome: connectors.Taken}
			}
			r.define(`{"tenants": ["*"], "fake": {}}`)
			var busy sync.WaitGroup
			busy.Go(func() { r.lane(nil, "acme", "busy") })
			synctest.Wait()
			if took := r.drain("beta", 1); took > 0 {
				t.Errorf("another tenant waited for %v", took)
			}
			if took := r.drain("acme", 1); laneOnly && took > 0 || !laneOnly && took < 10*time.Minute {
				t.Errorf("lane only %v: another lane of the tenant waited for %v", laneOnly, took)
			}
			busy.Wait()
			if time.Since(start) < 10*time.Minute {
				t.Errorf("the lane itself waited for %v", time.Since(start))
			}
		})
	}
}

func TestMailIsRepeatedAFewTimes(t *testing.T) {
	t.Parallel()
	mailer, err := mail.Open([]byte(`{"server": "127.0.0.1:25", "from": "a@example.com", "unknown": "repeat"}`), nil)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, format.Max)
		var sent []time.Time
		failures := 10 // these sent nothing, and do not count
		r.promise, r.send = mailer.Promise(), func(*connectors.Event) connectors.Result {
			failures--
			if failures >= 0 {
				return connectors.Trouble.Because("no connection")
			}
			sent = append(sent, time.Now())
			if len(sent) > 20 {
				return connectors.Result{Outcome: connectors.Taken}
			}
			return connectors.Unknown.Because("EOF")
		}
		r.define(`{"fake": {}}`)
		step := r.lane(nil, "default", "alice")
		step = r.lane(step.Ledger, "default", "alice") // a replay sends nothing
		if step.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT || len(sent) != 4 || sent[1].Sub(sent[0]) < 2*time.Minute {
			t.Fatalf("sent at %v, then %v", sent, step.Refusal)
		}
		call := step.Ledger.GetPending()[0]
		settled, err := settle(step.Ledger, &nodev1.SettleCallRequest{EventId: call.GetEventId(), Attempts: call.GetAttempts(), Verdict: sinkv1.Call_OPEN})
		r.lane(settled, "default", "alice")
		if err != nil || len(sent) != 8 {
			t.Errorf("sent %d times after --not-happened: %v", len(sent), err)
		}
	})
}

func TestReadyMeansWorking(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, format.Max)
		want := func(check bool, want string) {
			t.Helper()
			if got, _ := r.listed(check); got != want {
				t.Errorf("problems %q, want %q", got, want)
			}
		}
		r.down.Store(true)
		r.define(`{"fake": {}}`)
		want(false, "no such topic") // without a call, and before anyone has run "check"
		want(true, "no such topic")
		r.down.Store(false)
		want(true, "")
		want(false, "")

		r.down.Store(true)
		<-time.After(probeInterval)
		r.set.Probe()
		synctest.Wait()
		r.down.Store(false)
		want(false, "no such topic")
		<-time.After(probeInterval)
		want(false, "")

		// A check that passes does not hide what only a call can find.
		r.send = func(*connectors.Event) connectors.Result { return connectors.Refused.Because("404").Misconfigured() }
		r.lane(nil, "default", "alice")
		want(false, "calls fail: 404")
		want(true, "calls fail: 404")
		r.send = func(*connectors.Event) connectors.Result { return connectors.Result{Outcome: connectors.Taken} }
		r.lane(nil, "default", "alice")
		want(false, "")
		r.send = func(*connectors.Event) connectors.Result { return connectors.Unfit(errors.New("one bad event")) }
		r.lane(nil, "default", "alice")
		want(false, "")
	})
}

func TestOldDefinitionKeepsItsDefaults(t *testing.T) {
	t.Parallel()
	receiver := httptest.NewServer(http.NotFoundHandler())
	defer receiver.Close()
	definition := func(outer, inner string) string {
		return `{` + outer + `"http": {` + inner + `"url": "` + receiver.URL + `", "key_window": "1h"}}`
	}
	r := newRig(t, 1, format.Max)
	want := func(r *rig, kind nodev1.Refusal_Kind, warned bool) {
		t.Helper()
		_, warnings := r.listed(true)
		if got := r.lane(nil, "default", "alice").Refusal; got.GetKind() != kind || strings.Contains(warnings, `"declined"`) != warned {
			t.Errorf("a 404 gives %v, with the warnings %q", got, warnings)
		}
	}
	_ = r.update(func(s *nodev1.MetaState) error {
		s.Sinks = map[string]*nodev1.Definition{"a": {Json: definition("", "")}} // as formats 2 and 3 have stored it
		return nil
	})
	r.define(definition(`"rate": 1000,`, ""))
	want(r, nodev1.Refusal_REJECTED, true) // declined, as it was documented
	r.define(definition("", `"declined": [402],`))
	want(r, nodev1.Refusal_UNDELIVERABLE, false)

	fresh := newRig(t, 1, format.Max)
	fresh.define(definition("", ""))
	want(fresh, nodev1.Refusal_UNDELIVERABLE, false)
}

func TestConflictIsUnknownOnlyAfterAnAttemptInDoubt(t *testing.T) {
	t.Parallel()
	for _, statuses := range [][]int{{409}, {500, 409, 200}} {
		var requests atomic.Int32
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(append(statuses, 200)[requests.Add(1)-1])
		}))
		defer receiver.Close()
		r := newRig(t, 1, format.Max)
		r.define(`{"http": {"url": "` + receiver.URL + `", "key_window": "1h"}}`)
		if step := r.lane(nil, "default", "alice"); int(requests.Load()) != len(statuses) || (step.Refusal != nil) != (len(statuses) == 1) {
			t.Errorf("%v: %d requests, then %v", statuses, requests.Load(), step.Refusal)
		}
	}
}

// Receivers that hang can take all the slots for retries. A lane that then waits must not be reported as delayed.
func TestARetryThatWaitsForASlotIsItsReceiversFault(t *testing.T) {
	t.Parallel()
	for _, many := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, rows := newRig(t, 1, format.Max), posted("x")
			r.promise.ReceiverByID = many
			r.send = func(*connectors.Event) connectors.Result { return connectors.Trouble.Because("no answer") }
			r.define(`{"concurrency": 1, "fake": {}}`)
			first := r.set.begin(nil, rows).Attempt
			first.Send(t.Context())
			ledger := first.End(nil).Ledger
			first.Release()
			<-time.After(time.Minute)

			other := posted("y")
			other[0].Destination.Id = "other"
			defer r.set.begin(nil, other).Attempt.Release()
			turn := r.set.begin(ledger, rows).Turn
			turn.Wait(t.Context())
			step := r.set.Next(Lane{Ledger: ledger, Rows: rows, Turn: turn})
			if step.Trouble == nil || ProgressOf(step.Trouble).Postponed != many {
				t.Errorf("with many receivers: %t, the lane gets %+v: %v", many, ProgressOf(step.Trouble), step.Trouble)
			}
		})
	}
}
