package saga

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/testutil"
	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// TestModel explores every small saga under every order of answers, signals, time and operators' actions, and compares
// the machine's decisions with what has really happened.
func TestModel(t *testing.T) {
	bounds := []truth{{steps: 2, troubles: 2}, {steps: 1, troubles: 3}}
	if os.Getenv("WRIT_LONG") != "" {
		bounds = []truth{{steps: 2, troubles: 3}, {steps: 3, troubles: 2}, {steps: 1, troubles: 5}}
	}
	shapes := []string{"U,H", "N,U?", "I", "S", "W", "W?"}
	x := &explorer{t: t, seen: map[node]bool{}, reached: map[string]int{}}
	x.design = design{shapes: [][]string{shapes, shapes, shapes}, undone: "undone", timeLimit: timeLimit}
	for _, start := range bounds {
		x.begin(start)
	}
	t.Logf("%d states: %v", len(x.seen), x.reached)
	for _, want := range []string{Completed, Undone, Abandoned, Held, Waiting, UndoRejected, RefusedLate, UnknownOutcome, UnreadableReply} {
		if x.reached[want] == 0 {
			t.Errorf("no saga was %s", want)
		}
	}
}

// TestModelWithOptions explores sagas whose optional handlers and options are drawn independently of each other.
func TestModelWithOptions(t *testing.T) {
	seeds := testutil.Seeds(120)
	if os.Getenv("WRIT_LONG") != "" {
		seeds = testutil.InTurn(t, testutil.Seeds(20_000))
	}
	for _, seed := range seeds {
		x := &explorer{t: t, seen: map[node]bool{}, reached: map[string]int{}, design: drawDesign(rand.New(rand.NewPCG(seed, 0)))}
		x.path = []string{fmt.Sprintf("seed %d: %+v", seed, x.design)}
		x.begin(truth{steps: len(x.shapes), troubles: 3 - len(x.shapes)})
	}
}

const (
	timeLimit = 1e12
	maxPath   = 200
)

// design is what an application has declared.
type design struct {
	// shapes holds the choices for each step. See explorer.runStep.
	shapes            [][]string
	undone, abandoned string
	timeLimit         int64
}

func drawDesign(r *rand.Rand) design {
	maybe := func(text string) string { return []string{"", text}[r.IntN(2)] }
	d := design{undone: maybe("undone"), abandoned: maybe("abandoned"), timeLimit: timeLimit * r.Int64N(2)}
	request := func(kinds string) string {
		kind := string(kinds[r.IntN(len(kinds))])
		timeout := maybe("t")
		if timeout != "" && strings.Contains("NQ", kind) {
			timeout += maybe("g")
		}
		return kind + timeout + maybe("k")
	}
	for range 1 + r.IntN(2) {
		shapes := []string{request("UHANQI"), request("UHANQ") + "," + request("UHANQ"), request("UHA") + ",Q", "S", "W"}
		d.shapes = append(d.shapes, []string{shapes[r.IntN(len(shapes))] + maybe("?")})
	}
	return d
}

// usedKeys stands for an entity in which an earlier saga has used every named key.
type usedKeys struct{}

func (usedKeys) ID(at Place) []byte                    { return []byte("/" + at.Call.GetKey()) }
func (usedKeys) Window(string) time.Duration           { return time.Hour }
func (usedKeys) Put([]byte, *recordv1.KeyClaim, int64) {}
func (usedKeys) Get(id []byte) (*recordv1.KeyClaim, error) {
	if len(id) == 1 {
		return nil, nil
	}
	return &recordv1.KeyClaim{Saga: "earlier", Exclusive: true}, nil
}

// fact is what has really become of one request. The model keeps it apart from what the saga believes.
type fact struct {
	undoable, happened, undone, skipped bool
	// doubtful is set from the sending of the request or its undo until the saga is told the outcome.
	doubtful bool
}

type truth struct {
	facts [6]fact
	// steps and troubles are what is left of the bounds.
	steps, troubles int
	now             int64
	// stopped is set once the saga is cancelled, and troubled once anything could justify undoing it.
	stopped, troubled, irreversible, restored bool
	// replyPending is set by the first commit. Only a later one can answer the caller.
	replyPending bool
}

type situation struct {
	Machine
	truth
}

func (m *situation) fact(at Place) *fact { return &m.facts[2*at.Step+at.Position] }

func (m *situation) restore() *nodev1.Restore {
	if m.restored {
		return &nodev1.Restore{Epoch: 1, CutAt: 1}
	}
	return nil
}

type node struct {
	saga string
	truth
}

type explorer struct {
	design
	t       *testing.T
	seen    map[node]bool
	path    []string
	reached map[string]int
}

func (x *explorer) require(ok bool, m *situation, rule string) {
	if !ok {
		x.t.Fatalf("%s\nafter %q\n%+v\n%v", rule, x.path, m.truth, m.Saga)
	}
}

func (x *explorer) begin(start truth) {
	start.now = 1
	x.runStep(&situation{Machine{Saga: &recordv1.Saga{ReachesSink: true, Deadline: later(1, x.timeLimit), TimeLimit: x.timeLimit}}, start})
}

// try applies an action to a copy of the model, and explores on unless the action reports that it is not possible.
func (x *explorer) try(from *situation, name string, troubles int, action func(*situation) bool) bool {
	if troubles > from.troubles {
		return false
	}
	m := &situation{Machine{Saga: proto.CloneOf(from.Saga), Now: from.now, Held: from.Held, Undone: x.undone, Abandoned: x.abandoned}, from.truth}
	m.Begins = !from.replyPending
	m.troubles -= troubles
	if !action(m) {
		return false
	}
	x.path = append(x.path, name)
	x.require(len(x.path) < maxPath, m, "a saga with few troubles comes to an end")
	m.now, m.Held = m.Now, IsHeld(m.Saga, m.restore())
	due, err := m.Prepare(usedKeys{})
	x.require(err == nil, m, "claims can be read")
	x.require(IsOpen(m.Saga) || m.replyPending, m, "a saga that ends can answer its caller")
	m.replyPending = true
	task := m.Advance()
	x.check(m, task)
	data, _ := proto.Marshal(m.Saga) // it has no invalid text
	if at := (node{string(data), m.truth}); !x.seen[at] {
		x.seen[at] = true
		x.expand(m, task, due)
	}
	x.path = x.path[:len(x.path)-1]
	return true
}

func (x *explorer) do(from *situation, name string, troubles int, action func(*situation)) {
	x.try(from, name, troubles, func(m *situation) bool { action(m); return true })
}

func (x *explorer) check(m *situation, task *Task) {
	for at, r := range requests(m.Saga) {
		if at.Call.GetState() == recordv1.SagaCall_GIVEN_UP {
			x.require(r.GetUndoAnyway() || !m.fact(at).undoable && !r.GetIrreversible(), m, "only a dispensable request is given up")
			m.fact(at).doubtful, m.fact(at).happened = false, true
		}
		// These refusals are Writ's own.
		m.troubled = m.troubled || isRefused(at.Call) && (at.Call.GetKey() != "" || at.Call.GetTimeout() != 0)
		if at.Call.GetQuery() || r.GetGiveUp() && isDefinite(at.Call) {
			m.fact(at).doubtful = !isDefinite(at.Call) && !isUnsent(at.Call)
		}
	}
	left := func(f fact) bool { return f.undoable && f.happened && !f.undone && !f.skipped }
	certain := !slices.ContainsFunc(m.facts[:], func(f fact) bool { return f.doubtful })
	x.require(!m.Held || task == nil && len(m.Sent) == 0, m, "a held saga does nothing")
	x.require(certain || task == nil && m.State < recordv1.Saga_COMPLETED, m, "a saga never guesses an outcome")
	for _, at := range m.Sent {
		if f := m.fact(at); at.Undo {
			x.require(certain, m, "no undo starts while a request is open")
			x.require(left(*f), m, "only what has taken effect is undone, and only once")
			x.require(!slices.ContainsFunc(m.facts[2*at.Step+at.Position+1:], left), m, "the newest request is undone first")
			x.require(at.Call.GetDeadline() == 0, m, "an undo has no deadline")
		} else {
			x.require(!f.happened && !f.doubtful || at.Call.GetQuery() || at.Call.GetRetries() > 0 && !f.undoable, m, "a request takes effect once")
			x.require(at.Call.GetKey() == "", m, "a used key is not sent")
			x.require(m.irreversible || !m.stopped && !m.reached(m.Deadline), m, "a stopped saga starts nothing new")
			x.require(!m.irreversible || at.Call.GetDeadline() == 0 || at.Call.GetTimeout() != 0, m, "an irreversible saga has no deadline")
		}
		m.fact(at).doubtful = true
	}
	switch skipped := slices.ContainsFunc(m.facts[:], func(f fact) bool { return f.skipped }); m.State {
	case recordv1.Saga_RUNNING:
	case recordv1.Saga_COMPLETED:
		x.require(m.irreversible || !m.stopped, m, "a cancelled saga does not complete")
	case recordv1.Saga_UNDOING:
		x.require(!m.irreversible, m, "an irreversible saga goes only forward")
		x.require(m.troubled || m.stopped, m, "neither a bug nor a restore undoes a saga")
	case recordv1.Saga_UNDONE, recordv1.Saga_ABANDONED:
		x.require(!slices.ContainsFunc(m.facts[:], left) && skipped == (m.State == recordv1.Saga_ABANDONED), m, "a rejection means that nothing is left to undo")
	}
	if steps, _ := Needs(m.Saga); task != nil && task.Role < appv1.Step_UNDONE {
		x.require(slices.Contains(steps, task.Step), m, "a deploy must keep every handler that can run")
	}
}

func (x *explorer) expand(m *situation, task *Task, due int64) {
	status := StatusOf(&recordv1.Timer{Saga: m.Saga, Next: due}, m.restore(), func(_, _ string) *recordv1.Lane { return nil })
	x.reached[status.State]++
	x.reached[status.Problem]++
	if !IsOpen(m.Saga) {
		return
	}
	moves := due != Never
	x.require(task != nil || due > m.Now || m.Begins, m, "a saga that has nothing to do is not due")
	x.require(task == nil || due == m.Now, m, "a saga that has a handler to run is due")
	// A query is asked again for ever.
	asksAgain := slices.ContainsFunc(Pending(m.Saga), func(at Place) bool { return isOpenQuery(at.Call) && due > at.Call.GetSentAt()+int64(firstRequery) })
	if task != nil {
		x.runHandler(m, task)
	} else if moves && due != m.Deadline && !asksAgain {
		x.do(m, "it is due", 0, func(m *situation) { m.troubled, m.Now = m.troubled || Awaits(m.Saga, "next"), due })
	}
	for _, at := range Pending(m.Saga) {
		if at.Call.GetState() == recordv1.SagaCall_OPEN {
			moves = true
			x.answer(m, at)
		}
		x.require(m.Held || at.Call.GetState() != recordv1.SagaCall_PLANNED, m, "no call stays planned")
	}
	listed := status.State == Stuck || status.State == Held
	x.require(moves || listed || status.State == Waiting && m.Failure == nil, m, "a saga moves, waits or is listed")
	x.require(x.operate(m) || !listed, m, "an operator can resolve a listed saga without abandoning it")
	x.disturb(m)
}

func (x *explorer) disturb(m *situation) {
	if m.Failure == nil && m.Deadline > m.Now {
		x.do(m, "the deadline passes", 1, func(m *situation) { m.Now, m.troubled = m.Deadline, m.troubled || m.FailingSince == 0 && !m.Held })
	}
	if !m.restored {
		x.do(m, "restore", 1, func(m *situation) { m.restored = true })
	}
	if signal := func(m *situation) { m.Signal("next", nil) }; len(m.Signals) == 0 && m.MayGoOn() {
		if Awaits(m.Saga, "next") {
			x.do(m, "signal", 0, signal)
		} else if m.steps > 0 {
			x.do(m, "early signal", 1, signal)
		}
	}
}

func (x *explorer) runHandler(m *situation, task *Task) {
	x.do(m, "bug", 1, func(m *situation) { m.Failed() })
	x.do(m, "not yet", 1, func(m *situation) { m.Postpone(1) })
	if task.Role >= appv1.Step_UNDONE {
		x.do(m, "undone", 0, func(m *situation) { m.End() })
		return
	}
	x.do(m, "reject", 1, func(m *situation) { m.Rejected(task, Refuse("NO", "")); m.troubled = true })
	if task.Role == appv1.Step_UNDO {
		x.do(m, "undo", 0, func(m *situation) { m.PlannedUndo(&recordv1.SagaCall{Kind: "k"}) })
	} else {
		x.runStep(m)
	}
}

// runStep tries each shape of a step, which is Sleep, Wait, or a list of requests. "?" adds a recovery.
func (x *explorer) runStep(m *situation) {
	if m.steps == 0 {
		x.do(m, "finish", 0, func(m *situation) { m.Stepped(&recordv1.SagaStep{Action: recordv1.SagaStep_FINISH}, 0) })
		return
	}
	for _, shape := range x.shapes[m.steps-1] {
		x.do(m, shape, 0, func(m *situation) {
			step := &recordv1.SagaStep{Then: "next"}
			shape, recovers := strings.CutSuffix(shape, "?")
			if recovers {
				step.Otherwise = "recover"
			}
			switch shape {
			case "S":
				step.Action, step.Duration = recordv1.SagaStep_SLEEP, 1
			case "W":
				step.Action, step.Duration = recordv1.SagaStep_WAIT, 1
			default:
				for i, letters := range strings.Split(shape, ",") {
					step.Requests = append(step.Requests, requestOf(letters))
					m.facts[2*len(m.Steps)+i].undoable = hasUndo(step.Requests[i])
				}
			}
			m.steps--
			m.Stepped(step, 0)
		})
	}
}

// requestOf returns a request with a fixed Undo, with a Handler for it, with one that is sent Anyway, with None, or one
// that is Irreversible or a Query. It can have a timeout, be given up then, and name a key that has been used.
func requestOf(letters string) *recordv1.SagaRequest {
	has := func(options string) bool { return strings.ContainsAny(letters, options) }
	call := &recordv1.SagaCall{Kind: "k", Query: has("Q")}
	r := &recordv1.SagaRequest{Call: call, Irreversible: has("I"), UndoAnyway: has("A"), GiveUp: has("g")}
	if has("UA") {
		r.Undo = &recordv1.SagaCall{Kind: "k"}
	}
	if has("H") {
		r.UndoStep = "undo"
	}
	if has("t") {
		call.Timeout = int64(firstRequery) / 2
	}
	if has("k") && !has("Q") {
		call.Sink, call.Key = true, "used"
	}
	return r
}

// tell records that the saga learns the true outcome of a call.
func (m *situation) tell(at Place, happened bool) {
	f := m.fact(at)
	f.doubtful, f.happened, f.undone = false, happened || at.Undo, happened && at.Undo
	m.irreversible = m.irreversible || happened && m.Steps[at.Step].GetRequests()[at.Position].GetIrreversible()
}

func (x *explorer) answer(m *situation, at Place) {
	answers := []Answer{
		{State: recordv1.SagaCall_DONE},
		{State: recordv1.SagaCall_POSTPONED},
		{State: recordv1.SagaCall_UNKNOWN},
		{State: recordv1.SagaCall_REFUSED, Refusal: Refuse("NO", "")},
	}
	if at.Call.GetQuery() {
		answers = slices.Delete(answers, 2, 3)
	} else if !at.Undo {
		answers = append(answers, Answer{State: recordv1.SagaCall_UNREADABLE})
	}
	if at.Call.GetWithdrawing() {
		answers = append(answers, Answer{State: recordv1.SagaCall_WITHDRAWN})
	}
	if deadline := at.Call.GetDeadline(); deadline != 0 && deadline <= m.Now {
		answers = append(answers, Answer{State: recordv1.SagaCall_REFUSED, Refusal: Refuse("EXPIRED", ""), Expired: true})
	}
	for i, a := range answers {
		x.do(m, fmt.Sprint(at.Call.GetNumber(), " is ", a.State), min(i, 1), func(m *situation) {
			x.require(m.Answered(at.Call.GetNumber(), a) && !m.Answered(at.Call.GetNumber(), a), m, "a call takes one answer")
			m.tell(at, a.State == recordv1.SagaCall_DONE || a.State == recordv1.SagaCall_UNREADABLE)
			m.fact(at).doubtful = a.State == recordv1.SagaCall_UNKNOWN || a.State == recordv1.SagaCall_UNREADABLE
			m.troubled = m.troubled || a.State == recordv1.SagaCall_REFUSED && !a.Expired || a.State == recordv1.SagaCall_UNKNOWN && m.request(at).GetUndoAnyway()
		})
	}
}

// operate tries all actions of an operator, whose verdicts are true. It reports whether one other than a cancellation
// is possible.
func (x *explorer) operate(m *situation) (possible bool) {
	change := func(action nodev1.ChangeSagaRequest_Action, at Place, troubles int, then func(*situation)) bool {
		return x.try(m, action.String(), troubles, func(m *situation) bool {
			err := m.Change(Change{action, at.Call.GetNumber(), 1, nil, func(*recordv1.SagaCall) bool { return false }, func(at Place) (*recordv1.Payload, error) {
				m.tell(at, true)
				return nil, nil
			}})
			then(m)
			return err == nil
		})
	}
	nothing, stop := func(*situation) {}, func(m *situation) { m.stopped = true }
	if m.Failure == nil {
		change(nodev1.ChangeSagaRequest_CANCEL, Place{}, 1, stop)
	}
	if m.Held {
		change(nodev1.ChangeSagaRequest_UNDO, Place{}, 0, stop)
		possible = change(nodev1.ChangeSagaRequest_CONTINUE, Place{}, 0, func(m *situation) {
			m.stopped = m.stopped && (m.State != recordv1.Saga_RUNNING || !slices.ContainsFunc(lastStep(m.Saga).GetRequests(), (*recordv1.SagaRequest).GetIrreversible))
		})
	}
	if step := lastStep(m.Saga); step.GetAction() == recordv1.SagaStep_WAIT && isRefusedForGood(m.Saga) { // it could time out for ever
		return change(nodev1.ChangeSagaRequest_RETRY, Place{}, 1, nothing) || m.troubles == 0 || possible
	}
	// Writ itself can refuse a used key, or give a request up, after every retry. Another action must then be possible.
	mayRecur := func(at Place) bool {
		return blocks(m.Saga, at) && (at.Call.GetKey() != "" || at.Call.GetState() == recordv1.SagaCall_GIVEN_UP)
	}
	if slices.ContainsFunc(Pending(m.Saga), mayRecur) {
		change(nodev1.ChangeSagaRequest_RETRY, Place{}, 1, nothing)
	} else {
		possible = change(nodev1.ChangeSagaRequest_RETRY, Place{}, 0, nothing) || possible
	}
	_, undo := nextUndo(m.Saga)
	change(nodev1.ChangeSagaRequest_SKIP, Place{}, 0, func(m *situation) { m.fact(undo).skipped = true })
	for _, at := range Pending(m.Saga) {
		if at.Call.GetState() != recordv1.SagaCall_DONE && at.Call.GetState() != recordv1.SagaCall_WITHDRAWN {
			possible = change(nodev1.ChangeSagaRequest_SETTLE_HAPPENED, at, 0, nothing) || possible
			change(nodev1.ChangeSagaRequest_SETTLE_FAILED, at, 0, func(m *situation) { m.fact(at).doubtful, m.troubled = false, true })
		}
	}
	return possible
}
