package combined

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/model"
	"writ/base/problem"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/check"
	v1 "writ/test/proto/writ/combined/v1"
)

const agentKind entity.Name[*v1.Desk] = "agent"

const (
	modelSink    = "model"
	promptPrefix = "prompt"

	// longCall outlasts the timeout of a delivery.
	longCall = 45 * time.Second
	// listedAfter is when a call would be listed if it counted as delayed.
	listedAfter = 15 * time.Second
	// stopTime is how long a calm cluster may take to stop a function, and to clear its lane.
	stopTime = 5 * time.Second
	// largestPadding leaves room for the other fields of a message.
	largestPadding = model.MaxMessage - 32
)

// agents has sagas that call a function in the app's workers. The calls can be long and large, queue for one slot on each
// node, and are stopped by their users. Each prompt has its own entity, whose id is its cause.
type agents struct {
	defaults
	w *world

	mu      sync.Mutex
	prompts []*prompt
}

// prompt is one saga. The mutex of agents guards runs, overdue and stoppedAt.
type prompt struct {
	*request
	takes                  time.Duration
	requestSize, replySize int
	passedOn               bool          // set if it was begun for a change of leader, in a format with takeovers
	started                chan struct{} // closed by the first run
	runs                   []*functionRun
	overdue                bool      // set once its direct attempt has been passed on
	stoppedAt              time.Time // when its user or an operator began to stop it
}

type functionRun struct {
	attempt      int
	began, ended time.Time
}

// padding returns bytes in which a cut, or a mix-up with another prompt, shows.
func (p *prompt) padding(size int) []byte {
	return bytes.Repeat([]byte(p.cause), size/len(p.cause)+1)[:size]
}

func (g *agents) prompt(cause string) *prompt {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.prompts[slices.IndexFunc(g.prompts, func(p *prompt) bool { return p.cause == cause })]
}

// calmSince reports whether nothing has happened that may interrupt or delay a call.
func (g *agents) calmSince(t time.Time) bool {
	const disturbed = anyFault | restarting | linksSlow | workersDown | clockWrong | clockHeld | paused | rolledBack | splitting
	since := t.Add(-recoveryTime)
	return !g.w.was(disturbed, since, time.Now()) && !g.w.leaderChanged(since)
}

// onlyOperatedSince reports whether at most leaders have changed, in an orderly way and while the worker has stayed.
func (g *agents) onlyOperatedSince(t time.Time) bool {
	since := t.Add(-recoveryTime)
	return !g.w.was(anyFault|linksSlow|workersDown|paused|rolledBack, since, time.Now()) && len(g.w.deploysSince(since)) == 1
}

// handOverCalls begins several long calls, and changes leaders while they run.
func handOverCalls(w *world, r *rand.Rand) {
	g := w.application.agents
	upgraded := w.writ("cluster", "upgrade").status == 0
	for range len(w.nodes) + 1 {
		p := g.draw(r)
		p.takes = between(r, 3*time.Second, listedAfter)
		p.passedOn = upgraded
		w.operations.Go(func() { w.submit(p.request, stopTime) })
	}
	w.pass(between(r, 0, 3*time.Second))
	if len(w.nodes) == 1 {
		split(w, r)
	} else {
		pick(r, split, move, drain, restartNode)(w, r)
	}
}

func restartNode(w *world, r *rand.Rand) { w.restart(pick(r, w.nodes...)) }

// restart restarts one of several nodes, as the manual describes.
func (w *world) restart(m *machine) {
	w.describe("%s is restarted", m.name)
	w.awaitReady(w.nodes...)
	w.awaitSafeStop(m)
	w.stopNode(m)
	w.startNode(m)
	w.awaitReady(m)
}

func (*agents) kinds(release) []entity.Definer { return nil }

// addTo adds the kind and its function to an app.
func (g *agents) addTo(app *worker.App) {
	k := agentKind.Kind(entity.Window(deskWindow))
	model := entity.NewSink[*v1.Do, *v1.Mark](agentKind, modelSink, `{"worker": {"key_window": "24h", "timeout": "1m"}}`)
	model.ForSagas(k)
	expert := declareExpert()
	expert.ForSagas(k)
	saga := entity.NewCommand[*v1.Do, *v1.Mark](agentKind).Saga(k, 0)
	answered := entity.NewStep[*v1.Mark](saga, "answered")
	saga.Start(func(c *entity.Context, d *v1.Desk, cmd *v1.Do) (*entity.Next, error) {
		tally(&d.Requested, c.ID(), 1)
		to := model
		if isOpinion(c.ID()) {
			to = expert
		}
		return saga.Reply(&v1.Mark{}, to.Request(c.ID(), cmd).Harmless().Then(answered).Label(c.ID())), nil
	})
	answered.Handle(func(c *entity.Context, d *v1.Desk, reply *v1.Mark) (*entity.Next, error) {
		p := g.prompt(c.ID())
		if reply.GetCause() != p.cause {
			g.w.report(violated("a saga gets the reply to its own call", "%s has got that of %s", p.cause, reply.GetCause()))
		}
		g.checkWhole(p, "command", saga.Command(c).GetPadding(), p.requestSize)
		g.checkWhole(p, "reply", reply.GetPadding(), p.replySize)
		tally(&d.Approved, c.ID(), 1)
		return saga.Finish(&v1.Mark{}), nil
	})
	entity.Handle(k, func(c *entity.Context, _ *v1.Desk, cmd *v1.Close) (*v1.Close, error) {
		saga.Cancel(c, c.ID())
		return cmd, nil
	})
	app.Kinds = append(app.Kinds, k)
	app.Functions = append(app.Functions, g.function(model), worker.Function(expert, g.advise))
}

// function returns the sink's function for one worker. With half of the seeds it has a limit, for which the nodes compete.
func (g *agents) function(model entity.Sink[*v1.Desk, *v1.Do, *v1.Mark]) worker.SinkFunction {
	limit := pick(random(g.w.seed, "limit"), 0, 0, 1, 2)
	if limit == 0 {
		return worker.Function(model, g.think)
	}
	var running atomic.Int32
	return worker.Function(model, func(ctx context.Context, call worker.SinkCall, request *v1.Do) (*v1.Mark, error) {
		defer running.Add(-1)
		if n := int(running.Add(1)); n > limit {
			g.w.report(violated("a worker keeps a function's limit", "%d calls run at once, and the limit is %d", n, limit))
		}
		return g.think(ctx, call, request)
	}).Limit(limit)
}

func (g *agents) checkWhole(p *prompt, what string, got []byte, size int) {
	if !bytes.Equal(got, p.padding(size)) {
		g.w.report(violated("a message arrives whole", "the %s of %s has %d bytes instead of %d, or other ones", what, p.cause, len(got), size))
	}
	if size == largestPadding {
		g.w.count(largeMessagePassed)
	}
}

func (*agents) setUp(w *world) {
	w.insist("sinks", "set", "-f", w.writeFile("model.json", fmt.Sprintf(`{%q: {"tenants": ["*"], "concurrency": 1}, %q: {"tenants": ["*"]}}`, modelSink, expertSink)))
}

// think is the sink's function.
func (g *agents) think(_ context.Context, call worker.SinkCall, request *v1.Do) (*v1.Mark, error) {
	p := g.prompt(request.GetCause())
	g.checkWhole(p, "request", request.GetPadding(), p.requestSize)
	run, unwanted := g.begin(p, call), false
	select {
	case <-time.After(p.takes):
	case <-call.Unwanted:
		unwanted = true
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	run.ended = time.Now()
	if !unwanted {
		return &v1.Mark{Cause: p.cause, Padding: p.padding(p.replySize)}, nil
	}
	if p.stoppedAt.IsZero() && g.calmSince(run.began) {
		g.w.report(violated("only an unwanted function is told so", "%s, after %v", p.cause, time.Since(run.began)))
	}
	return nil, errors.New("stopped")
}

// begin records a run of the function, and checks it against the earlier ones.
func (g *agents) begin(p *prompt, call worker.SinkCall) *functionRun {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.w.debugf("the model gets %s, attempt %d", p.cause, call.Attempt)
	switch {
	case len(p.runs) == 0:
		close(p.started)
	case g.calmSince(p.runs[0].began):
		g.w.report(violated("a long or large call runs once", "%s takes %v, replies with %d bytes, and has attempt %d", p.cause, p.takes, p.replySize, call.Attempt))
	case p.passedOn && g.onlyOperatedSince(p.issuedAt):
		g.w.report(violated("a new leader takes a function over", "%s has attempt %d", p.cause, call.Attempt))
	case !call.InDoubt && call.Attempt >= p.runs[0].attempt && !g.w.was(rolledBack, p.issuedAt, time.Now()):
		g.w.report(violated("a function that was interrupted has an unknown outcome", "attempt %d at %s is not in doubt", call.Attempt, p.cause))
	}
	run := &functionRun{attempt: call.Attempt, began: time.Now()}
	p.runs = append(p.runs, run)
	return run
}

// newPrompt returns a prompt without padding.
func (g *agents) newPrompt(prefix string) *prompt { return g.promptFor(g.w.newCause(prefix)) }

func (g *agents) promptFor(cause string) *prompt {
	p := &prompt{
		request: newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(agentKind), ID: cause}, cause, &v1.Do{Cause: cause}),
		started: make(chan struct{}),
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.prompts = append(g.prompts, p)
	return p
}

func (g *agents) draw(r *rand.Rand) *prompt {
	p := g.newPrompt(promptPrefix)
	sizes := []int{0, 0, 0, 100, 5000, 5000, 5000, 70_000}
	p.takes = pick(r, 0, time.Second, 5*time.Second, listedAfter+time.Second, longCall)
	p.requestSize = pick(r, sizes...)
	p.replySize = pick(r, sizes...)
	switch r.IntN(40) { // the largest messages are rare, because they take much CPU time
	case 0:
		p.requestSize = largestPadding
	case 1:
		p.replySize = largestPadding
	case 2:
		p.replySize = model.MaxMessage
	}
	p.command = &v1.Do{Cause: p.cause, Padding: p.padding(p.requestSize)}
	return p
}

func (g *agents) clients(*world) []func(*user) {
	return []func(*user){g.ask, g.ask, g.consult, g.consult}
}

// ask sends a prompt, and watches or stops its call.
func (g *agents) ask(u *user) {
	p := g.draw(u.Rand)
	g.w.submit(p.request, stopTime)
	select {
	case <-u.stop:
	case <-time.After(pick(u.Rand, stopTime, 2*longCall)):
		g.stop(u, p)
	case <-p.started:
		if u.IntN(3) == 0 && u.wait(between(u.Rand, 0, p.takes+time.Second)) {
			g.stop(u, p)
		} else if p.takes > listedAfter && u.wait(p.takes-time.Second) {
			g.checkNotListed(p)
		}
	}
	u.wait(between(u.Rand, time.Second, time.Minute))
}

func (g *agents) isRunning(p *prompt) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(p.runs, func(run *functionRun) bool { return run.ended.IsZero() })
}

func (g *agents) noteStop(p *prompt) {
	g.mu.Lock()
	defer g.mu.Unlock()
	p.stoppedAt = time.Now()
}

// stop cancels a saga, and requires that its function returns and its call leaves the lane.
func (g *agents) stop(u *user, p *prompt) {
	w, ran := g.w, g.isRunning(p)
	g.noteStop(p)
	q := newRequest(p.Ref, w.newCause("stop"), &v1.Close{})
	w.submit(q, stopTime)
	if q.verdict != check.Executed || !u.wait(stopTime) || !g.calmSince(p.issuedAt) {
		return
	}
	lanes, err := list[nodev1.LaneInfo](w, "lanes", "list", "--destination", modelSink)
	switch {
	case err != nil || !g.calmSince(p.issuedAt):
	case g.isRunning(p):
		w.report(violated("a function learns that its saga has given it up", "%s still runs", p.cause))
	case slices.ContainsFunc(lanes, func(l *nodev1.LaneInfo) bool { return l.GetSource().GetId() == p.ID }):
		w.report(violated("a lane continues once its unwanted call has stopped", "%s is in %v", p.cause, lanes))
	case ran:
		w.count(functionStopped)
	}
}

func (g *agents) checkNotListed(p *prompt) {
	if !g.calmSince(p.issuedAt) {
		return
	}
	problems, err := g.w.problems()
	if err != nil || !g.calmSince(p.issuedAt) {
		return
	}
	g.w.count(longCallChecked)
	for _, listed := range problems {
		if listed.GetCode() == problem.EventsDelayed && strings.Contains(listed.GetMessage(), p.ID+" to "+modelSink) {
			g.w.report(violated("a call within its timeout is no problem", "%v", listed))
		}
	}
}

// repair replays what the app's removal has parked, and settles unknown calls as failed, because they are harmless.
func (g *agents) repair(w *world, lanes []*nodev1.LaneInfo) {
	w.replayAfterRemoval(lanes, modelSink, expertSink, string(agentKind))
	g.settleOpinions(lanes)
	if stuckFor(lanes, "settle "+modelSink) {
		calls, _ := list[sinkv1.Call](w, "sinks", "settle", modelSink) // the next repair lists them again
		for _, call := range calls {
			g.noteStop(g.prompt(call.GetSourceId()))
			w.writ("sinks", "settle", modelSink, call.GetEventId(), "--failed")
		}
	}
}

// repairSaga ends a saga that is held after a restore, or whose reply is too large.
func (g *agents) repairSaga(listed listedSaga) {
	p, action := g.prompt(listed.Label), "cancel"
	switch {
	case listed.State == "held":
		action = "undo"
	case listed.Problem == "unreadable_reply" && p.replySize > largestPadding:
		g.w.count(replyTooLarge)
	default:
		return
	}
	g.noteStop(p)
	g.w.writ("sagas", action, "--tenant", p.Tenant, "--entity", p.Kind+"/"+p.ID, "--saga", listed.Saga, "--yes")
}

func (g *agents) unfinished(*world, []*nodev1.LaneInfo) error {
	if i := slices.IndexFunc(g.prompts, g.isRunning); i >= 0 {
		return violated("every call ends", "the function of %s runs", g.prompts[i].cause)
	}
	return nil
}

func (g *agents) check(w *world) error {
	for _, p := range g.prompts {
		desk, _, err := get(w, agentKind, p.Tenant, p.ID)
		if err != nil {
			return err
		}
		begun, answered := desk.GetRequested()[p.cause], desk.GetApproved()[p.cause]
		w.checkEffects(p.request, begun)
		if answered > begun || answered < begun && p.stoppedAt.IsZero() {
			w.report(violated("a saga that nobody stops gets its reply once", "%v has %d replies of %d bytes", p.request, answered, p.replySize))
		}
	}
	return nil
}
