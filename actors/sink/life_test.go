package sink

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/entity"
	"writ/actors/sink/callstate"
	"writ/base/format"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// box is a state in the manual's diagram, which groups the stages by what may have happened.
type box string

const (
	waiting box = "Waiting"
	sending box = "Sending"
	inDoubt box = "InDoubt"
	unknown box = "Unknown"
	settled box = "Settled"
)

// boxOf returns the box of a call that has no attempt in progress.
func boxOf(call *callstate.Call, row *recordv1.Row, restores []*nodev1.Restore) box {
	switch {
	case call.HasVerdict():
		return settled
	case call.Stage() == callstate.Unknown:
		return unknown
	case hadNoEffect(call, row, restores):
		return waiting
	}
	return inDoubt
}

// life takes one call through random attempts, crashes, restores and operators' actions. It knows whether the call
// has really taken effect.
type life struct {
	*rig
	*rand.Rand
	row    *recordv1.Row
	ledger *sinkv1.Ledger
	effect bool
	at     box
	seen   map[string]bool // transitions
	// overdue holds the ends of the attempts that still run.
	overdue []func()
}

func (l *life) reach(next box) {
	if next != l.at {
		l.seen[fmt.Sprint(l.at, " --> ", next)], l.at = true, next
	}
	if l.effect && (next == waiting || next == "Expired" || next == "Declined") {
		l.t.Fatalf("a call that has taken effect is %s: %v", next, l.ledger)
	}
}

func (l *life) call() *callstate.Call { return pendingOf(l.ledger, l.state.Load(), nil, l.row) }

// commit reports whether the call has ended.
func (l *life) commit(step Step) bool {
	l.ledger = cmp.Or(step.Ledger, l.ledger)
	switch {
	case step.Attempt != nil:
		l.reach(sending)
	case len(step.Marks) == 0:
		l.reach(boxOf(l.call(), l.row, l.state.Load().GetRestores()))
	case step.Marks[0].Answer.GetTaken():
		l.reach("Taken")
	case step.Marks[0].Answer.GetExpired():
		l.reach("Expired")
	default:
		l.reach("Declined")
	}
	return len(step.Marks) > 0
}

// receive answers an attempt, sometimes only after its timeout.
func (l *life) receive(*connectors.Event) connectors.Result {
	result := l.respond()
	if l.IntN(3) > 0 {
		return result
	}
	late := make(chan connectors.Result, 1)
	l.overdue = append(l.overdue, func() { late <- result })
	return connectors.Result{Outcome: connectors.Unknown, Late: late}
}

func (l *life) respond() connectors.Result {
	switch n := l.IntN(12); {
	case n == 0:
		l.effect = true
		return connectors.Result{Outcome: connectors.Taken}
	case n == 1 && !l.effect:
		return connectors.Result{Outcome: connectors.Refused, Answer: &connectors.Answer{Status: http.StatusPaymentRequired}}
	case n == 2:
		return connectors.Refused.Because("404").Misconfigured()
	case n < 5:
		l.effect = l.effect || n == 3
		return connectors.Unknown.Because("timeout")
	}
	return connectors.Result{Outcome: connectors.Trouble, NotYet: l.IntN(2) == 0}
}

func (l *life) decide(req *nodev1.SettleCallRequest) {
	req.Entity, req.Event, req.EventId, req.Attempts = l.row.GetDestination(), l.row, l.call().EventID, l.call().Attempts
	ledger, _, err := l.set.Decide(l.ledger, req, l.at == sending)
	if err != nil {
		l.t.Fatalf("%v of a call that is %s: %v", req, l.at, err)
	}
	l.ledger = ledger
}

func (l *life) deliver() (ended bool) {
	barred := l.call().GivenUp() || l.at == waiting && time.Now().UnixNano() >= l.row.GetDeadline()
	step := l.set.begin(l.ledger, []*recordv1.Row{l.row})
	if ended := l.commit(step); step.Attempt == nil {
		if l.at == waiting && (barred || ProgressOf(step.Trouble).DueIn == 0) {
			l.t.Fatalf("a waiting call would not end on time: %+v", step)
		}
		return ended
	}
	defer step.Attempt.Release()
	if barred {
		l.t.Fatalf("a call is sent after it has expired or was given up: %v", l.ledger)
	}
	step.Attempt.Send(l.t.Context())
	switch l.IntN(10) {
	case 0: // a crash
		return l.commit(Step{})
	case 1:
		l.decide(&nodev1.SettleCallRequest{GiveUp: true})
		defer func() {
			if !ended && !l.call().GivenUp() {
				l.t.Fatal("the end of an attempt has undone the operator's decision")
			}
		}()
	}
	end := step.Attempt.End(l.ledger)
	if l.call().GivenUp() && end.Refusal != nil && end.Refusal.GetKind() != nodev1.Refusal_UNKNOWN_EFFECT {
		l.t.Fatalf("a call that was given up is parked where it cannot be settled: %v", end.Refusal)
	}
	return l.commit(end)
}

func (l *life) run() {
	for ended := false; !ended; <-time.After(time.Second) {
		if len(l.overdue) > 0 && l.IntN(3) == 0 {
			l.overdue[0]()
			l.overdue = l.overdue[1:]
			synctest.Wait()
		}
		switch n := l.IntN(20); {
		case n == 0 && l.at != settled:
			l.decide(&nodev1.SettleCallRequest{GiveUp: true})
		case n == 1 && l.at != settled:
			l.effect = l.effect || l.IntN(2) == 0                                                                // in the old cluster
			l.set.overdue.with(l.row, func(name callName, _ *overdueCall) { delete(l.set.overdue.calls, name) }) // it has other processes
			_ = l.update(func(s *nodev1.MetaState) error {
				s.Restores = append(s.Restores, &nodev1.Restore{Epoch: 100 + s.GetVersion(), CutAt: 1, RepeatCalls: l.IntN(2) == 0})
				return nil
			})
			l.commit(Step{})
		case n < 10 && l.at == unknown:
			verdict := []sinkv1.Call_State{sinkv1.Call_OPEN, sinkv1.Call_REFUSED}[n%2]
			if l.effect {
				verdict = sinkv1.Call_TAKEN
			}
			l.decide(&nodev1.SettleCallRequest{Verdict: verdict})
			l.commit(Step{})
		default:
			ended = l.deliver()
		}
	}
}

func TestLifeOfACallFollowsTheManual(t *testing.T) {
	t.Parallel()
	payer := entity.NewKind[*sinkv1.Counts]("account")
	entity.On(payer, func(*entity.Context, *sinkv1.Counts, *sinkv1.Answer) error { return nil })
	registry, err := entity.NewRegistry(payer)
	page, unread := os.ReadFile("../../docs/internals/lanes.md")
	if err := errors.Join(err, unread); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for seed := range uint64(1000) {
		synctest.Test(t, func(t *testing.T) {
			defer func() {
				if t.Failed() {
					t.Log("seed", seed)
				}
			}()
			l := &life{rig: newRig(t, 1, format.Max), Rand: rand.New(rand.NewPCG(seed, 0)), row: posted("alice")[0], at: waiting, seen: seen}
			l.set.cfg.Registry, l.send, l.row.Deadline = registry, l.receive, time.Now().Add(5*time.Second).UnixNano()
			l.promise = []connectors.Promise{{RetryFor: 3 * time.Second}, {OpenMark: true}, {OpenMark: true, KeyWindow: 10 * time.Second}}[seed%3]
			l.define(`{"fake": {}}`)
			l.run()
		})
	}
	_, diagram, _ := strings.Cut(string(page), "stateDiagram") // the page has other sorts of diagrams before it
	drawn := regexp.MustCompile(`\w+ --> \w+`).FindAllString(diagram, -1)
	slices.Sort(drawn)
	if made := slices.Sorted(maps.Keys(seen)); !slices.Equal(made, drawn) {
		t.Errorf("the code makes the transitions\n%q\nand the manual draws\n%q", made, drawn)
	}
}

func TestOnlyAnotherReceiverPreventsARepetition(t *testing.T) {
	t.Parallel()
	const first = `{"http": {"url": "http://a.invalid", "key_window": "1h"}}`
	for next, repeats := range map[string]bool{
		`{"http": {"timeout": "1m", "url": "http://a.invalid", "key_window": "2h", "declined": [402]}, "rate": 9}`: true,
		`{"http": {"url": "http://b.invalid", "key_window": "1h"}}`:                                                false,
		`{"http": {"url": "http://a.invalid", "key_window": "1h", "key_header": "Key"}}`:                           false,
		`{"http": {"url": "http://a.invalid", "key_window": "1h", "insecure": true}}`:                              true,
		`{"http": {"url": "http://a.invalid", "key_window": "1h", "bearer": "secret:other", "insecure": true}}`:    false,
	} {
		for _, restored := range []bool{false, true} {
			r := newRig(t, 1, format.Max)
			r.define(first)
			ledger := r.set.begin(nil, posted("alice")).Ledger
			if s := r.state.Load(); restored {
				sum := sha256.Sum256([]byte(s.GetSinks()["a"].GetJson()))
				ledger, s.Restores = nil, []*nodev1.Restore{{Epoch: 9, CutAt: time.Now().UnixNano(), Sinks: map[string][]byte{"a": sum[:]}}}
			}
			r.define(next)
			warned := strings.Contains(fmt.Sprint(r.set.Consequences("a", first, next)), "in doubt")
			if step := r.set.begin(ledger, posted("alice")); (step.Attempt != nil) != repeats || warned == repeats {
				t.Errorf("%s, restored %t: %+v, warned %t", next, restored, step, warned)
			}
		}
	}
}

func TestExposedDefinitionRunsUntilItIsSetAgain(t *testing.T) {
	t.Parallel()
	const exposed = `{"http": {"url": "http://a.invalid", "key_window": "1h", "bearer": "secret:token"}}`
	allowed := strings.Replace(exposed, `"url"`, `"insecure": true, "url"`, 1)
	r := newRig(t, 1, format.VerifiedCredentials-1)
	r.define(exposed)
	if err := r.try(allowed); err == nil {
		t.Error("a setting that older nodes would refuse was set")
	}
	_ = r.update(func(s *nodev1.MetaState) error { s.ActiveFormat = format.VerifiedCredentials; return nil })
	if step, status := r.set.begin(nil, posted("alice")), r.set.Statuses()[0]; step.Attempt == nil || status.GetExposure() == "" {
		t.Errorf("the stored definition must run, and be listed: %+v, %v", step, status)
	}
	if err := r.try(exposed); !strings.Contains(fmt.Sprint(err), "verified TLS") {
		t.Errorf("setting it again: %v", err)
	}
	r.define(allowed)
	if status := r.set.Statuses()[0]; status.GetExposure() != "" {
		t.Errorf("it is still listed: %v", status)
	}
}
