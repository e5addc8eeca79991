package actors_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors"
	"writ/actors/apps/definitions"
	"writ/actors/apps/saga"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/format"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/workerproto"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const (
	flows  entity.Name[*num] = "flow"
	depots entity.Name[*num] = "depot"

	flowDeadline = time.Minute
	flowWindow   = 10 * time.Minute
)

type told = testingv1.Told

var (
	runFlow  = entity.NewCommand[*told, *told](flows)
	useDepot = entity.NewCommand[*told, *told](depots)
	askDepot = entity.NewQuery[*told, *told](depots)
	theFlow  = ref("flow", "1")
)

// sagaWorld runs sagas in virtual time. A saga's command is its script, whose steps are separated by spaces:
//
//	a,b   requests "+a" of depot a and "+b" of depot b, which "-a" and "-b" undo; a1 and a2 share depot a
//	$a    requests "+$a" of a sink, and undoes it with the help of the reply
//	a! a? a~  is irreversible; skips to the next step if refused; has a timeout of 10 s
//	a^    has a large undo
//	$a= $a. $a% $a*  has a named key; is harmless; is undone without an answer; is given up at its timeout
//	^a    asks depot a
//	@a/b  runs the script "a b" as a harmless child; "|" separates the steps of a grandchild
//	&a :a is a child that "-child" undoes; is one that has its own undos
//
// The other steps are in sagaWorld.step.
type sagaWorld struct {
	*world
	meta  atomic.Pointer[nodev1.MetaState]
	sinks *sink.Set
	jump  atomic.Pointer[time.Time] // when the clock has jumped an hour forward

	mu      sync.Mutex
	effects []string
	keys    map[string]bool
	answers []string
	polls   int // how often the step "poll" repeats itself
	// behaviors says how a request such as "+a", or the step "code", is treated if it does not simply succeed.
	behaviors map[string]string
}

// withSagas runs a test with direct calls, and again with all calls in lanes.
func withSagas(t *testing.T, test func(w *sagaWorld)) {
	t.Helper()
	t.Parallel()
	t.Run("direct", func(t *testing.T) { inSagaWorld(t, true, test) })
	t.Run("lanes", func(t *testing.T) { inSagaWorld(t, false, test) })
}

// inSagaWorld runs a test. The settings are those of sagaWorld.behave, and also apply to the declarations.
func inSagaWorld(t *testing.T, direct bool, test func(w *sagaWorld), settings ...string) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { <-time.After(time.Minute) }) // the actor system's log of dead letters leaves a goroutine for a while
		w := &sagaWorld{behaviors: map[string]string{}, keys: map[string]bool{}}
		w.behave(strings.Join(settings, " "))
		w.meta.Store(&nodev1.MetaState{ClusterId: "test", ActiveFormat: format.Max})
		w.world = newWorld(t, worldConfig{kinds: []entity.Definer{w.flows(), w.depots()}, generation: time.Minute, change: func(c *actors.Config) {
			c.Clock = func() time.Time { return time.Now().Add(w.lag(time.Time{})) }
			w.sinks = sink.NewSet(sink.Config{
				Node: "n1", Registry: c.Registry, State: w.meta.Load, Clock: c.Clock, Count: func(string, connectors.Outcome, bool) {},
				Connectors: map[string]connectors.Open{"vendor": func([]byte, connectors.Secrets) (connectors.Connector, error) { return sagaVendor{w}, nil }},
			})
			t.Cleanup(w.sinks.Close)
			c.Sinks, c.SendTimeout, c.ClockLag, c.Retry.Most = w.sinks, time.Hour, w.lag, time.Second
			c.Registry.History, c.Registry.CatchUp = removals{}, func() error { return nil }
			c.UpgradePatience, c.DirectCalls = flowDeadline, direct
			c.HoldBack = func(lane *nodev1.DeliverRequest) error {
				if lane.GetRows()[0].GetDestination().GetKind() == w.behavior("paused") {
					return entity.Errorf(entity.NotExecuted, "paused")
				}
				return nil
			}
			c.Restore = func() *nodev1.Restore { return metastate.LatestRestore(w.meta.Load()) }
		}})
		w.define(`{"tenants": ["t"], "vendor": {}}`)
		test(w)
	})
}

func (w *sagaWorld) lag(since time.Time) time.Duration {
	if at := w.jump.Load(); at != nil && !since.After(*at) {
		return time.Hour
	}
	return 0
}

func (w *sagaWorld) define(text string) {
	next := proto.CloneOf(w.meta.Load())
	_, err := definitions.Change(next, w.sinks, &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Confirmed: true, Set: map[string]string{"out": text}})
	noError(w.t, err)
	next.Version++
	w.meta.Store(next)
}

// restore records a restore in the meta state, from a backup of this moment.
func (w *sagaWorld) restore() {
	w.restoreAs(&nodev1.Restore{Epoch: 2, CutAt: time.Now().UnixNano(), RestoredAt: time.Now().UnixNano(), RepeatCalls: true})
}

func (w *sagaWorld) restoreAs(r *nodev1.Restore) {
	next := proto.CloneOf(w.meta.Load())
	next.Restores = []*nodev1.Restore{r}
	next.Version++
	w.meta.Store(next)
}

// behave takes settings such as "+a=reject -b=".
func (w *sagaWorld) behave(settings string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for setting := range strings.FieldsSeq(settings) {
		what, how, _ := strings.Cut(setting, "=")
		w.behaviors[what] = how
	}
}

func (w *sagaWorld) behavior(what string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.behaviors[what]
}

func (w *sagaWorld) note(list *[]string, what string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	*list = append(*list, what)
}

// misbehave returns the error with which a handler is to end.
func (w *sagaWorld) misbehave(c *entity.Context, what string) error {
	switch w.behavior(what) {
	case "reject":
		return c.RejectWith(entity.Details{"what": what}, entity.OutOfRange, "NO", "not %s", what)
	case "invalid":
		return c.Invalid("text", "is wrong")
	case "wait":
		return c.NotYet(time.Second, "BUSY", "later")
	case "panic":
		panic("a bug")
	case "hangs":
		<-time.After(flowDeadline / 2)
	}
	return nil
}

func (w *sagaWorld) depots() entity.Definer {
	k := depots.Kind()
	useDepot.Handle(k, func(c *entity.Context, _ *num, cmd *told) (*told, error) {
		what := cmd.GetText()
		if err := w.misbehave(c, what); err != nil {
			return nil, err
		}
		if w.behavior(what) == "large" {
			return &told{Text: strings.Repeat("x", model.MaxMessage)}, nil
		}
		w.note(&w.effects, what)
		switch w.behavior(what) {
		case "late":
			c.SetTimer("reply", entity.Timer{After: flowDeadline + 10*time.Second, Command: &flag{}})
			return nil, c.ReplyLater(time.Hour)
		case "signals":
			c.SetTimer("signal", entity.Timer{After: 35 * time.Second, To: c.Caller().Entity, Event: &text{}})
		case "floods":
			for range saga.MaxSignals + 1 {
				c.Emit(c.Caller().Entity, &text{})
			}
		case "fills":
			return largestTold(), nil
		case "calls":
			c.Emit(entity.To("out", c.ID()), &told{Text: "-$" + c.ID()})
		case "calls-later":
			c.SetTimer("call", entity.Timer{After: time.Millisecond, To: entity.To("out", c.ID()), Event: &told{Text: "-$" + c.ID()}})
		case "deletes":
			c.Emit(c.Caller().Entity, &flag{})
		case "fallback", "overdue":
			return cmd, c.ReplyLater(time.Second)
		}
		return &told{Text: what + " for " + c.Caller().Entity.ID}, nil
	}, entity.RequestedBy("flow"))
	askDepot.Read(k, func(c *entity.Context, _ *num, q *told) (*told, error) {
		if err := w.misbehave(c, q.GetText()); err != nil {
			return nil, err
		}
		w.note(&w.effects, q.GetText())
		if w.behavior(q.GetText()) == "fills" {
			return largestTold(), nil
		}
		return &told{Text: "seen " + c.ID()}, nil
	})
	useDepot.OnDeadline(k, func(_ *entity.Context, _ *num, p *entity.Pending[*told, *told]) error {
		if w.behavior(p.Command().GetText()) == "overdue" {
			p.Reply(&told{})
		}
		return nil
	})
	entity.Handle(k, func(c *entity.Context, _ *num, _ *flag) (*told, error) {
		useDepot.Pending(c).Reply(&told{Text: "late"})
		return &told{}, nil
	}, entity.Private())
	return k
}

// flowSteps are the handlers that run one position of a script.
type flowSteps struct {
	joined    entity.Step[*num, []*told]
	signalled entity.Step[*num, *text]
	slept     entity.Step[*num, *emptypb.Empty]
	recovered entity.Step[*num, *entity.Rejection]
}

type flowSaga struct {
	entity.Saga[*num, *told, *told]
	vendor entity.Sink[*num, *told, *told]
	refund entity.Undo[*num, *told]
	at     [6]flowSteps
}

func (w *sagaWorld) flows() entity.Definer {
	options := []entity.KindOption{entity.Window(flowWindow)}
	if idle, err := time.ParseDuration(w.behavior("idle")); err == nil {
		options = append(options, entity.ExpireIdle(idle))
	}
	k := flows.Kind(options...)
	f := &flowSaga{Saga: runFlow.Saga(k, flowDeadline), vendor: entity.NewSink[*told, *told](flows, "out", "")}
	f.vendor.ForSagas(k)
	f.Start(func(c *entity.Context, s *num, cmd *told) (*entity.Next, error) {
		if w.behavior("command") == "outdated" {
			cmd.ProtoReflect().SetUnknown([]byte("\x98\x06\x01"))
		}
		next, err := w.step(f, c, s, cmd, 0)
		if _, label, _ := strings.Cut(cmd.GetText(), "#"); err == nil {
			next.Label(label)
		}
		return next, err
	})
	for i := range f.at {
		run := func(c *entity.Context, s *num) (*entity.Next, error) {
			(*model.Run)(c).Env().Registry = nil // as in a worker
			return w.step(f, c, s, f.Command(c), i)
		}
		f.at[i] = flowSteps{
			entity.NewJoin[*told](f.Saga, fmt.Sprint("joined", i), fmt.Sprint("step", i)), entity.NewStep[*text](f.Saga, fmt.Sprint("signalled", i)),
			entity.NewStep[*emptypb.Empty](f.Saga, fmt.Sprint("slept", i)), entity.NewRecovery(f.Saga, fmt.Sprint("recovered", i)),
		}
		f.at[i].joined.Handle(func(c *entity.Context, s *num, _ []*told) (*entity.Next, error) { return run(c, s) })
		f.at[i].signalled.Handle(func(c *entity.Context, s *num, _ *text) (*entity.Next, error) { return run(c, s) })
		f.at[i].slept.Handle(func(c *entity.Context, s *num, _ *emptypb.Empty) (*entity.Next, error) { return run(c, s) })
		f.at[i].recovered.Handle(func(c *entity.Context, s *num, why *entity.Rejection) (*entity.Next, error) {
			w.note(&w.effects, c.Source().ID+":"+why.Reason+why.Details()["refused"])
			if w.behavior("results") == "note" {
				w.note(&w.effects, describeResults(f.Results(c)))
			}
			return run(c, s)
		})
	}
	f.refund = entity.NewUndo[*told](f.Saga, "refund")
	f.refund.Handle(func(c *entity.Context, _ *num, receipt *told) (entity.AnyRequest, error) {
		return f.vendor.Request(c.Source().ID, &told{Text: "-" + receipt.GetText()}), w.misbehave(c, "refund")
	})
	w.addControls(k, f)
	if w.behavior("handlers") == "none" {
		return k
	}
	f.OnUndone(func(_ *entity.Context, s *num, _ *entity.Rejection) error {
		s.Value = -s.GetValue()
		return nil
	})
	f.OnAbandoned(func(c *entity.Context, s *num, why *entity.Rejection) error {
		if w.behavior("abandoned") == "note" {
			w.note(&w.effects, fmt.Sprint(why.Reason, ":", s.GetValue()))
		}
		return w.misbehave(c, "abandoned")
	})
	return k
}

func describeResults(results []entity.Result) string {
	var parts []string
	for _, r := range results {
		if r.Refusal != nil {
			parts = append(parts, r.Refusal.Reason+" "+string(r.Body))
		} else {
			parts = append(parts, r.Reply.(*told).GetText())
		}
	}
	return strings.Join(parts, "|")
}

// addControls defines the commands "signal", "cancel", "delete", "panic", "emit" and "complete", which take a label after
// "#". Any other text is sent to depot a as a plain request.
func (w *sagaWorld) addControls(k *entity.Kind[*num], f *flowSaga) {
	plain := entity.NewRequester(flows, useDepot)
	entity.Handle(k, func(c *entity.Context, s *num, cmd *text) (*num, error) {
		switch what, label, _ := strings.Cut(cmd.GetValue(), "#"); strings.TrimSpace(what) {
		case "signal":
			f.at[2].signalled.Signal(c, label, cmd)
		case "cancel":
			f.Cancel(c, label)
		case "delete":
			c.Delete()
		case "panic":
			panic("a bug")
		case "emit":
			c.Emit(entity.To("out", label), &told{Text: "+event"})
		case "complete":
			for _, p := range runFlow.AllPending(c) {
				p.Reject(entity.NotFound, "FORGED", "")
			}
		default:
			plain.EmitWith(c, "a", &told{Text: what}, entity.EmitOptions{Deadline: c.Time().Add(flowDeadline)})
		}
		return s, nil
	})
	entity.On(k, func(c *entity.Context, _ *num, event *text) error {
		f.at[2].signalled.Signal(c, "", event)
		return nil
	})
	entity.On(k, func(c *entity.Context, _ *num, _ *flag) error {
		c.Delete()
		return nil
	})
	plain.OnAnswer(k, func(_ *entity.Context, _ *num, a entity.Answer[*told, *told]) error {
		reason, _, _ := strings.Cut(fmt.Sprint(a.Declined), ":")
		w.note(&w.answers, fmt.Sprintf("%s: %q %s expired=%v", a.Request.GetText(), a.Reply.GetText(), reason, a.Expired))
		return nil
	})
	plain.OnUnknown(k, func(_ *entity.Context, _ *num, a entity.UnknownAnswer[*told]) error {
		w.note(&w.answers, fmt.Sprintf("%s: unknown, %s", a.Request.GetText(), a.Reason))
		return nil
	})
}

func (w *sagaWorld) step(f *flowSaga, c *entity.Context, s *num, cmd *told, i int) (*entity.Next, error) {
	s.Value++
	script, _, _ := strings.Cut(cmd.GetText(), "#")
	what, recovers := strings.CutSuffix(append(strings.Fields(script), "finish")[i], "?")
	if what == "delete" {
		c.Delete()
	}
	if what == "finish" || what == "delete" {
		return f.Finish(&told{Text: "done"}), nil
	}
	then, requests := f.at[i+1], []entity.Request[*told]{}
	var next *entity.Next
	switch what {
	case "code":
		return entity.All(requests, then.joined), w.misbehave(c, what)
	case "reply":
		return f.Reply(&told{Text: "early"}, entity.All(requests, then.joined)), nil
	case "loop":
		return entity.All(append(requests, f.request(c, "$a")), f.at[i].joined), nil
	case "poll":
		if w.polls--; w.polls == 0 {
			return entity.All(append(requests, f.request(c, "$p.")), then.joined), nil
		}
		return entity.All(append(requests, f.request(c, "$p.")), f.at[i].joined), nil
	case "extend":
		return entity.All(requests, then.joined).Deadline(time.Hour), nil
	case "sleep":
		return entity.Sleep(40*time.Second, then.slept), nil
	case "wait":
		next = entity.Wait(30*time.Second, then.signalled)
	default:
		for one := range strings.SplitSeq(what, ",") {
			requests = append(requests, f.request(c, one))
		}
		next = entity.All(requests, then.joined)
	}
	if recovers {
		next.Otherwise(then.recovered)
	}
	return next, nil
}

func (f *flowSaga) request(c *entity.Context, what string) entity.Request[*told] {
	if strings.ContainsAny(what[:1], "@&:") {
		child := runFlow.Request(c.ID()+"c", &told{Text: strings.NewReplacer("/", " ", "|", "/").Replace(what[1:])}).Key("ignored")
		switch what[0] {
		case '&':
			return child.Undo(useDepot.Request("c", &told{Text: "-child"}))
		case ':':
			return child.OwnUndos()
		}
		return child.Harmless()
	}
	if what[0] == '^' {
		return askDepot.Request(what[1:], &told{Text: what})
	}
	name := strings.TrimRight(what, "!~^=.%*")
	has := func(option string) bool { return strings.Contains(what[len(name):], option) }
	r := useDepot.Request(name[:1], &told{Text: "+" + name})
	switch {
	case name == "bare":
		return r
	case name == "private":
		return entity.NewCommand[*flag, *told](depots).Request("a", &flag{}).Harmless()
	case name == "nowhere":
		return r.Undo(entity.NewCommand[*num, *num](depots).Request("a", &num{}))
	case name[0] == '$':
		r = f.vendor.Request(name[:2], &told{Text: "+" + name})
	}
	if has("=") {
		r = r.Key(name)
	}
	if has("~") {
		r = r.Timeout(10 * time.Second)
	}
	if has("*") {
		r = r.GiveUp()
	}
	switch {
	case has("!"):
		return r.Irreversible()
	case has("."):
		return r.Harmless()
	case has("%"):
		return r.UndoAnyway(f.vendor.Request(name[:2], &told{Text: "-" + name}))
	case has("^"):
		return r.Undo(useDepot.Request(name[:1], &told{Text: strings.Repeat("x", model.MaxMessage-8)}))
	case name[0] == '$':
		return r.UndoWith(f.refund)
	}
	return r.Undo(useDepot.Request(name[:1], &told{Text: "-" + name}))
}

// sagaVendor is a connector whose calls cannot be repeated, unless it "remembers" keys. Otherwise it fails the test if
// two of them share a key.
type sagaVendor struct{ w *sagaWorld }

func (v sagaVendor) Promise() connectors.Promise {
	if v.w.behavior("vendor") == "remembers" {
		return connectors.Promise{OpenMark: true, SendsKey: true, KeyWindow: vendorKeyWindow, Timeout: time.Hour}
	}
	return connectors.Promise{OpenMark: v.w.behavior("vendor") != "repeats", SendsKey: true, Timeout: time.Hour}
}
func (sagaVendor) Check(context.Context) error { return nil }
func (sagaVendor) Close()                      {}

func (v sagaVendor) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	w, request := v.w, &told{}
	noError(w.t, proto.Unmarshal(events[0].Data, request))
	what, key := request.GetText(), events[0].IdempotencyKey
	result := connectors.Result{Outcome: connectors.Taken, Answer: &connectors.Answer{Status: 200, Body: fmt.Appendf(nil, `{"text": %q}`, what[1:])}}
	switch w.behavior(what) {
	case "wait":
		return []connectors.Result{{Outcome: connectors.Trouble, NotYet: true, RetryAfter: time.Second}}
	case "sleeps":
		return []connectors.Result{{Outcome: connectors.Trouble, NotYet: true, RetryAfter: time.Hour}}
	case "fails", "parks":
		return []connectors.Result{{Outcome: connectors.Unknown, Park: w.behavior(what) == "parks"}}
	case "slowly-rejects":
		<-time.After(time.Second)
		fallthrough
	case "reject":
		result.Outcome, result.Answer.Status = connectors.Refused, 402
	case "lost":
		result = connectors.Result{Outcome: connectors.Unknown}
	case "empty":
		result.Answer.Body = nil
	case "replayed":
		result.Answer.Replayed = true
	case "fills", "overflows":
		size := map[string]int{"fills": model.MaxMessage, "overflows": 2 * model.MaxMessage}[w.behavior(what)]
		result.Answer.Body = fmt.Appendf(nil, `{"text":%q}`, strings.Repeat("x", size-len(`{"text":""}`)))
	case "stops":
		select {
		case <-workerproto.UnwantedNotice(ctx):
			return []connectors.Result{{Outcome: connectors.Unknown, LaneOnly: true}}
		case <-ctx.Done():
		}
	case "garbled":
		result.Answer.Body = []byte("<html>")
	case "late":
		select {
		case <-time.After(flowDeadline + 10*time.Second):
		case <-ctx.Done():
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	remembers := w.behaviors["vendor"] == "remembers"
	if w.keys[key] && !remembers {
		w.t.Errorf("%s has the key of an earlier call", what)
	}
	if result.Outcome != connectors.Refused && !w.keys[key] {
		w.effects = append(w.effects, what)
	}
	w.keys[key] = w.keys[key] || result.Outcome != connectors.Refused || !remembers
	return []connectors.Result{result}
}

func (w *sagaWorld) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// outcome begins a saga unless it has begun, and returns its reply, or the reason of its rejection or error.
func (w *sagaWorld) outcome(script string) string {
	res, err := w.submit(submitted{theFlow, script + ".", &told{Text: script}, func(r *writv1.SubmitRequest) { r.NoWait = true }})
	reply := &told{}
	noError(w.t, proto.Unmarshal(res.GetReply().GetValue(), reply))
	return cmp.Or(string(entity.ReasonOf(err)), rejectedFor(res), reply.GetText())
}

func (w *sagaWorld) start(script, behaviors string) {
	w.behave(behaviors)
	w.outcome(script)
	w.pass(5 * time.Second)
}

func (w *sagaWorld) control(what, wantReason string) {
	w.t.Helper()
	res, err := w.submit(submitted{ref: theFlow, key: time.Now().String(), command: &text{Value: what}})
	if got := cmp.Or(string(entity.ReasonOf(err)), rejectedFor(res)); got != wantReason {
		w.t.Fatalf("%s: %v, %v; want %q", what, res, err, wantReason)
	}
	w.pass(time.Second)
}

func (w *sagaWorld) want(script, outcome, effects string) {
	w.t.Helper()
	w.pass(5 * time.Second)
	got := w.outcome(script)
	w.mu.Lock()
	defer w.mu.Unlock()
	if had := strings.Join(w.effects, " "); got != outcome || had != effects {
		w.t.Fatalf("%q has the outcome %s after %q, want %s after %q; stored: %v", script, got, had, outcome, effects, w.sagas())
	}
}

func (w *sagaWorld) sagas() (timers []*recordv1.Timer) {
	noError(w.t, w.stores[0].TimersAfter(theFlow, "", 10_000, func(_ string, _ entity.Ref, _ string, t *recordv1.Timer) {
		if t.GetSaga() != nil {
			timers = append(timers, t)
		}
	}))
	return timers
}

// wantStatus takes the state, the step and the problem.
func (w *sagaWorld) wantStatus(want string) {
	w.t.Helper()
	s := saga.StatusOf(w.sagas()[0], metastate.LatestRestore(w.meta.Load()), func(kind, id string) *recordv1.Lane { return w.lane(theFlow, ref(kind, id)) })
	if got := strings.TrimSpace(s.State + " " + s.Step + " " + s.Problem); got != want {
		w.t.Fatalf("the saga is %+v, want %s", s, want)
	}
}

func (w *sagaWorld) operate(action nodev1.ChangeSagaRequest_Action, reply string) error {
	return w.rt.ChangeSaga(w.t.Context(), 0, &nodev1.ChangeSagaRequest{
		Entity: model.RecordRef(theFlow), Saga: w.sagas()[0].GetSaga().GetId(), Action: action, Reply: []byte(reply),
	})
}

func (w *sagaWorld) changeLane(from, to entity.Ref, u *recordv1.LaneUpdate) error {
	u.Source, u.Destination = model.RecordRef(from), model.RecordRef(to)
	return w.rt.UpdateLane(w.t.Context(), 0, u)
}

func (w *sagaWorld) skipFirst(from, to entity.Ref) error {
	return w.changeLane(from, to, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Skip{Skip: w.lane(from, to).GetConfirmed() + 1}})
}

func (w *sagaWorld) replay(from, to entity.Ref) {
	noError(w.t, w.changeLane(from, to, &recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}}))
}

// rejectedFor returns the reason of a response's rejection, or "".
func rejectedFor(res *writv1.SubmitResponse) string {
	info := &errdetails.ErrorInfo{}
	for _, detail := range res.GetRejection().GetDetails() {
		_ = detail.UnmarshalTo(info) // it may have another type
	}
	return info.GetReason()
}
