package combined

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	testingv1 "writ/proto/writ/testing/v1"
)

const (
	noteKind   entity.Name[*testingv1.Sum] = "note"
	noteWindow                             = time.Hour
	// draftState is the key in a release that selects the state of the kind "draft". It is not an option,
	// because only deployBreaking may change it.
	draftState = "state of drafts"
)

var commandMoved = option[bool]{name: "the command of notes has moved", values: []bool{false, true}}

// notes has entities that each get one command, whose name changes with deploys. Operators repair them. Its
// second kind, "draft", has no entities, so accepting a breaking change to it loses nothing.
type notes struct {
	defaults
	mu       sync.Mutex
	requests []*request
}

func (*notes) options() []setting { return []setting{commandMoved.setting()} }

func countNote[C proto.Message](_ *entity.Context, s *testingv1.Sum, _ C) (*v1.Approve, error) {
	s.Orders++
	return &v1.Approve{}, nil
}

func (*notes) kinds(r release) []entity.Definer {
	k := noteKind.Kind(entity.Window(noteWindow))
	if commandMoved.of(r) {
		entity.Handle(k, countNote[*testingv1.Touch], entity.FormerName(string(proto.MessageName(&v1.Approve{}))))
	} else {
		entity.Handle(k, countNote[*v1.Approve])
	}
	if r[draftState] == 1 {
		return []entity.Definer{k, withState[*testingv1.Told]("draft")}
	}
	return []entity.Definer{k, withState[*testingv1.Sum]("draft")}
}

func newNote(w *world) *request {
	cause := w.newCause("note")
	return newRequest(entity.Ref{Tenant: "default", Kind: string(noteKind), ID: cause}, cause, &v1.Approve{}, noteWindow)
}

func (n *notes) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		q := newNote(w)
		n.mu.Lock()
		n.requests = append(n.requests, q)
		n.mu.Unlock()
		w.submit(q, callTimeout)
		u.wait(between(u.Rand, 5*time.Second, 30*time.Second))
		w.submit(q, callTimeout) // a deploy or a repair may have come between
	}}
}

func (n *notes) check(w *world) error {
	for _, q := range n.requests {
		note, _, err := get(w, noteKind, q.Tenant, q.ID)
		if err != nil {
			return err
		}
		w.checkEffects(q, int64(note.GetOrders()))
	}
	return nil
}

// repairNote changes one field of the latest note. The version check must keep the note's count of commands.
func repairNote(w *world, r *rand.Rand) {
	var q *request
	for _, f := range w.features {
		if n, ok := f.(*notes); ok {
			n.mu.Lock()
			if len(n.requests) > 0 {
				q = n.requests[len(n.requests)-1]
			}
			n.mu.Unlock()
		}
	}
	if q == nil {
		return
	}
	amount, began := 1+r.Int64N(1<<40), time.Now()
	before, version, err := get(w, noteKind, q.Tenant, q.ID)
	if err != nil {
		return
	}
	w.describe("repair %s at version %d", q.ID, version)
	state := fmt.Sprintf(`{"amount_minor": %d, "orders": %d}`, amount, before.GetOrders())
	out := w.writ("entities", "repair", "--kind", q.Kind, "--id", q.ID, "--state", state, "--if-version", fmt.Sprint(version))
	after, now, err := get(w, noteKind, q.Tenant, q.ID)
	switch {
	case err != nil:
	case out.status == 0 && after.GetAmountMinor() != amount:
		w.report(violated("a repair commits like a command", "%v, but the state is {%v}", out, after))
	case out.status != 0 && now == version && w.healthySince(began.Add(-recoveryTime)) && len(w.deploysSince(began.Add(-recoveryTime))) == 1:
		w.report(violated("an operation succeeds in a healthy cluster", "%v", out))
	}
}

func misreads(m *machine) bool {
	return strings.Contains(m.node.Readiness().Reasons["kinds"], "kind draft")
}

// deployBreaking starts one node with a binary that check would refuse, and then rolls it back or accepts it.
func deployBreaking(w *world, r *rand.Rand) {
	w.endFaults()
	w.awaitReady(w.nodes...)
	m, current := pick(r, w.nodes...), w.release()
	next, accept := current.with(draftState, 1-current[draftState]), r.IntN(2) == 0
	w.describe("%s starts with a binary that would misread drafts; accepted: %v", m.name, accept)
	if len(w.nodes) > 1 {
		w.awaitSafeStop(m)
	}
	end := w.begin(faulty)
	restart := func(with release) {
		w.stopNode(m)
		m.release = with
		w.startNode(m)
	}
	restart(next)
	w.must(w.eventually(100*time.Millisecond, func() error {
		if !misreads(m) {
			return violated("a node refuses to misread", "%+v", m.node.Readiness())
		}
		return nil
	}))
	for _, other := range w.nodes {
		if other == m {
			continue
		}
		if out := w.writ("cluster", "can-stop", other.name); out.status == 0 {
			w.report(violated("a rolling restart stops at a node that refuses", "%v", out))
		}
	}
	if len(w.nodes) > 1 { // the other nodes serve every shard
		w.must(w.eventually(time.Second, func() error { return w.writ("entities", "count", "--kind", "draft").err() }))
	}
	w.pass(faultDuration(r))
	if accept {
		w.must(w.eventually(time.Second, func() error { return w.writ("cluster", "accept", m.name, "--yes").err() }))
	} else {
		restart(current)
	}
	w.awaitReady(m)
	end()
	if accept {
		w.rollOut(r, next)
	}
}

// acceptAfterRestore accepts a change again if a restored backup is older than its first acceptance.
func (w *world) acceptAfterRestore(m *machine) {
	if w.generation > 0 && misreads(m) {
		w.writ("cluster", "accept", m.name, "--yes") // the caller repeats it until the node is ready
	}
}

// withState returns a kind that has the state S, and a command that does nothing.
func withState[S proto.Message](name string) *entity.Kind[S] {
	k := entity.NewKind[S](name)
	entity.Handle(k, func(_ *entity.Context, _ S, cmd *testingv1.Touch) (*testingv1.Touch, error) { return cmd, nil })
	return k
}
