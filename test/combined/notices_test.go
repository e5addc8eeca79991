package combined

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	nodev1 "writ/proto/writ/node/v1"
	v1 "writ/test/proto/writ/combined/v1"
)

const noticeKind entity.Name[*v1.Desk] = "notifier"

const hookSink = "hooks"

// These are the answers that a notice can get.
const (
	noticeTaken   = "taken"
	noticeExpired = "expired"
	noticeUnknown = "unknown"
)

// notices sends requests to a sink with many receivers, which gives its calls up. Each notice has its own entity, whose
// id is its cause. Such a sink needs the current format, so a run that begins in the previous one has none.
type notices struct {
	defaults

	mu   sync.Mutex
	sent []*request
	// received holds the causes of the notices that have had an effect.
	received map[string]bool
}

func (*notices) kinds(release) []entity.Definer { return nil }

// addTo adds the kind and its function to an app.
func (n *notices) addTo(app *worker.App) {
	if firstFormat != 0 {
		return
	}
	k := noticeKind.Kind(entity.Window(deskWindow))
	hooks := entity.NewSink[*v1.Do, *v1.Mark](noticeKind, hookSink, `{"worker": {"key_window": "24h", "receivers": "by_id", "give_up_after": "3s"}}`)
	entity.Handle(k, func(c *entity.Context, d *v1.Desk, cmd *v1.Do) (*v1.Mark, error) {
		tally(&d.Requested, c.ID(), 1)
		hooks.Emit(c, pick(random(0, c.ID()), "fine", "busy", "broken"), cmd)
		return &v1.Mark{}, nil
	})
	hooks.OnAnswer(k, func(_ *entity.Context, d *v1.Desk, a entity.Answer[*v1.Do, *v1.Mark]) error {
		if a.Declined == nil {
			tally(&d.Approved, noticeTaken, 1)
		} else {
			tally(&d.Approved, noticeExpired, 1)
		}
		return nil
	})
	hooks.OnUnknown(k, func(_ *entity.Context, d *v1.Desk, _ entity.UnknownAnswer[*v1.Do]) error {
		tally(&d.Approved, noticeUnknown, 1)
		return nil
	})
	app.Kinds = append(app.Kinds, k)
	app.Functions = append(app.Functions, worker.Function(hooks, n.receive))
}

// receive is the sink's function. The receiver "broken" takes a notice, but does not say so.
func (n *notices) receive(_ context.Context, call worker.SinkCall, request *v1.Do) (*v1.Mark, error) {
	if call.ID == "busy" {
		return nil, worker.NotYet(time.Second, "BUSY", "")
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.received[request.GetCause()] = true
	if call.ID == "broken" {
		return nil, errors.New("status 500")
	}
	return &v1.Mark{}, nil
}

func (*notices) setUp(w *world) {
	if firstFormat == 0 {
		w.insist("sinks", "set", "-f", w.writeFile("hooks.json", fmt.Sprintf(`{%q: {"tenants": ["*"]}}`, hookSink)))
	}
}

func (n *notices) clients(w *world) []func(*user) {
	if firstFormat != 0 {
		return nil
	}
	return []func(*user){func(u *user) {
		cause := w.newCause("notice")
		q := newRequest(entity.Ref{Tenant: tenants()[0], Kind: string(noticeKind), ID: cause}, cause, &v1.Do{Cause: cause})
		n.sent = append(n.sent, q)
		w.submit(q, stopTime)
		u.wait(between(u.Rand, time.Second, 20*time.Second))
	}}
}

// repair replays what the app's removal has parked. No other call may wait for an operator.
func (*notices) repair(w *world, lanes []*nodev1.LaneInfo) {
	w.replayAfterRemoval(lanes, hookSink, string(noticeKind))
}

func (n *notices) check(w *world) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, q := range n.sent {
		desk, _, err := get(w, noticeKind, q.Tenant, q.ID)
		if err != nil {
			return err
		}
		begun, answers := desk.GetRequested()[q.cause], desk.GetApproved()
		w.checkEffects(q, begun)
		switch received := n.received[q.cause]; {
		case w.was(rolledBack, q.issuedAt, time.Now()): // an operator may have lost its call, or its answer
		case answers[noticeTaken]+answers[noticeExpired]+answers[noticeUnknown] != begun:
			w.report(violated("a call that can be given up gets exactly one answer", "%v has %v", q, answers))
		case answers[noticeExpired] > 0 && received, answers[noticeTaken] > 0 && !received:
			w.report(violated("the answer to a call is true", "%v has %v, and was received: %t", q, answers, received))
		case answers[noticeExpired]+answers[noticeUnknown] > 0:
			w.count(callGivenUp)
		}
	}
	return nil
}
