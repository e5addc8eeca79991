package saga

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	appv1 "writ/proto/writ/app/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// TestTreeModel explores several sagas that call a vendor who remembers keys, under every order of deliveries,
// refusals and cancellations, and judges them by the vendor's books. With "restore", it also restores every state as
// a backup, against everything that the old cluster can have done afterwards, and follows the manual's procedure.
//
// A script's steps are separated by spaces, and a step's requests by commas:
//
//	$k  charges with the named key k, or a derived one without it, and refunds
//	%k  does the same with an undo that needs no answer
//	=k  charges with the named key k, and has no undo
//	!   ships
//	@n  requests script n as a child with its own undos; &n has a written undo instead
//	w   waits for a signal
func TestTreeModel(t *testing.T) {
	for name, s := range map[string]scenario{
		"one named key":         {scripts: []string{"$k !", "$k !"}, roots: 2},
		"a key without an undo": {scripts: []string{"=k $a", "$k !"}, roots: 2},
		"a repeated command":    {scripts: []string{"$ $ !", "$ $ !"}, roots: 2},
		"no answer needed":      {scripts: []string{"%a,=b,$c !"}, roots: 1},
		"siblings":              {scripts: []string{"@1,&2 !", "$a w", "$b"}, roots: 1},
		"grandchild":            {scripts: []string{"$a @1 !", "@2 $b", "$c w"}, roots: 1},
		"child that ships":      {scripts: []string{"$a &1", "$b w !"}, roots: 1},
		"own child that ships":  {scripts: []string{"$a @1 w", "$b !"}, roots: 1},
		"sibling that ships":    {scripts: []string{"$a @1,@2", "!", "$b"}, roots: 1},
		"given-up sibling":      {scripts: []string{"@1,=a,%b", "!"}, roots: 1},
		"grandchild that ships": {scripts: []string{"$a @1 w", "@2 $b", "!"}, roots: 1},
		"former format":         {scripts: []string{"$a @1 $c", "@2 $b", "!"}, roots: 1, unreported: true},
		"restore, own undos":    {scripts: []string{"@1 $a", "@2", "$b w"}, roots: 1, restore: true},
		"restore, written undo": {scripts: []string{"&1 $a", "@2 w", "$b"}, roots: 1, restore: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := &treeExplorer{t: t, scenario: s, futures: map[string]map[books]bool{}}
			x.explore(&forest{claims: map[string]*recordv1.KeyClaim{}, cancels: 1, declines: 1})
			t.Logf("%d states", len(x.futures))
			if !x.ended[recordv1.Saga_COMPLETED] || !x.ended[recordv1.Saga_UNDONE] {
				t.Errorf("the first saga has ended only as %v", x.ended)
			}
		})
	}
}

type scenario struct {
	// The first scripts are those of the roots, which share an entity and a command.
	scripts []string
	roots   int
	restore bool
	// unreported means that children answer as they did before format 9.
	unreported bool
}

const modelSagas = 3

// books is a vendor's record, with an entry for each key. It is comparable.
type books [8]struct {
	key string
	// refunds holds the keys of the refunds that have taken effect. Any of them also blocks a late charge.
	charged bool
	refunds string
}

func (b *books) entry(key string) int {
	for i := range b {
		if b[i].key == key || b[i].key == "" {
			b[i].key = key
			return i
		}
	}
	panic("the books are full")
}

// message is a request or a control in a lane, or an answer on its way.
type message struct {
	from, to int // "to" is -1 for the vendor
	request  *recordv1.Request
	key      string // of a charge, or of the one to refund
	undoKey  string
	answer   recordv1.SagaCall_State
	shipped  bool // the report in a child's answer
	epoch    uint64
}

type forest struct {
	sagas    [modelSagas]*recordv1.Saga
	claims   map[string]*recordv1.KeyClaim
	messages []message
	books    books
	// cancels and declines are what is left of the bounds.
	cancels, declines int
	epoch             uint64
}

func (f *forest) clone() *forest {
	next := *f
	next.claims, next.messages = maps.Clone(f.claims), slices.Clone(f.messages)
	for i, s := range f.sagas {
		if s != nil {
			next.sagas[i] = proto.CloneOf(s)
		}
	}
	return &next
}

func (f *forest) identity() string {
	var b []byte
	add := func(m proto.Message) { b, _ = proto.MarshalOptions{}.MarshalAppend(append(b, '|'), m) }
	for _, s := range f.sagas {
		add(s)
	}
	for _, id := range slices.Sorted(maps.Keys(f.claims)) {
		add(f.claims[id])
	}
	for _, m := range f.messages {
		b = fmt.Append(b, m.from, m.to, m.answer, m.shipped, m.epoch)
		add(m.request)
	}
	return fmt.Sprint(string(b), f.books, f.cancels, f.declines, f.epoch)
}

func (f *forest) machine(i int) *Machine {
	return &Machine{Saga: f.sagas[i], Now: 1, Held: IsHeld(f.sagas[i], &nodev1.Restore{Epoch: f.epoch, CutAt: 1})}
}

// modelClaims gives a saga the claims of its entity.
type modelClaims struct {
	*forest
	entity string
}

func keyOf(entity string, at Place) string {
	if key := at.Call.GetKey(); key != "" {
		return key
	}
	return fmt.Sprintf("%s.%d.%d", entity, at.Step, at.Position)
}

func (c modelClaims) ID(at Place) []byte                        { return []byte(c.entity + keyOf(c.entity, at)) }
func (modelClaims) Window(string) time.Duration                 { return time.Hour }
func (c modelClaims) Get(id []byte) (*recordv1.KeyClaim, error) { return c.claims[string(id)], nil }
func (c modelClaims) Put(id []byte, claim *recordv1.KeyClaim, _ int64) {
	if c.claims[string(id)] = claim; claim == nil {
		delete(c.claims, string(id))
	}
}

type treeExplorer struct {
	scenario
	t *testing.T
	// futures holds the books that can follow from each state.
	futures map[string]map[books]bool
	path    []string
	ended   [recordv1.Saga_ABANDONED + 1]bool
}

func (x *treeExplorer) require(ok bool, f *forest, rule string) {
	if !ok {
		x.t.Fatalf("%s\nafter %q\n%v\n%v", rule, x.path, f.books, f.sagas)
	}
}

func (x *treeExplorer) entity(i int) string { return fmt.Sprint("e", max(i, x.roots-1)) }

func childOf(call *recordv1.SagaCall) int { return int(call.GetId()[0] - '0') }

// step runs the next step of a saga's script.
func (x *treeExplorer) step(m *Machine, i int) {
	what := append(strings.Fields(x.scripts[i]), "")[len(m.Steps)]
	step := &recordv1.SagaStep{Then: "next"}
	for request := range strings.SplitSeq(what, ",") {
		r := &recordv1.SagaRequest{Call: &recordv1.SagaCall{Kind: "vendor", Sink: true}}
		refund := &recordv1.SagaCall{Kind: "vendor", Sink: true}
		switch {
		case request == "":
			step.Action = recordv1.SagaStep_FINISH
			continue
		case request == "w":
			step.Action = recordv1.SagaStep_WAIT
			continue
		case request == "!":
			r.Irreversible = true
		case request[0] == '@':
			r.Call, r.Undo, r.OwnUndos = &recordv1.SagaCall{Kind: "k", Id: request[1:]}, &recordv1.SagaCall{Kind: "k", Id: request[1:]}, true
		case request[0] == '&':
			r.Call, r.Undo = &recordv1.SagaCall{Kind: "k", Id: request[1:]}, refund
		case request[0] == '=':
			r.Call.Key = request[1:]
		default:
			r.Call.Key, r.Undo, r.UndoAnyway = request[1:], refund, request[0] == '%'
		}
		step.Requests = append(step.Requests, r)
	}
	m.Stepped(step, 0)
}

// charges returns the keys of the charges that a request has made or would make, including those of descendants.
func (x *treeExplorer) charges(f *forest, i int, at Place) (keys []string) {
	if at.Call.GetSink() {
		return []string{keyOf(x.entity(i), at)}
	}
	for inner, r := range requests(f.sagas[childOf(at.Call)]) {
		if hasUndo(r) {
			keys = append(keys, x.charges(f, childOf(at.Call), inner)...)
		}
	}
	return keys
}

// commit stores a saga as an activation does.
func (x *treeExplorer) commit(f *forest, m *Machine, i int) {
	_, err := m.Prepare(modelClaims{f, x.entity(i)})
	x.require(err == nil, f, "claims can be read")
	for _, at := range m.Sent {
		r := m.request(at)
		r.ChildReports = r.GetChildReports() && !x.unreported
		x.require(at.Undo || m.Failure == nil, f, "a saga that has stopped begins nothing")
		switch out := (message{from: i, to: -1, request: m.Describe(at), epoch: f.epoch}); {
		case !at.Call.GetSink():
			out.to = childOf(at.Call)
			f.messages = append(f.messages, out)
		case at.Undo:
			out.key = strings.Join(x.charges(f, i, Place{at.Step, at.Position, false, r.GetCall()}), " ")
			out.undoKey = "/" + keyOf(x.entity(i), at)
			f.messages = append(f.messages, out)
		default:
			out.key = keyOf(x.entity(i), at)
			f.messages = append(f.messages, out)
		}
	}
	for _, c := range m.Controls {
		control := &recordv1.Request{Saga: m.Id, Control: &recordv1.SagaControl{Action: c.Action, Call: c.To.Call.GetNumber()}}
		f.messages = append(f.messages, message{from: i, to: childOf(c.To.Call), request: control, epoch: f.epoch})
	}
	if question := m.TakeQuestion(); question != nil {
		f.answer(question.GetRequest(), recordv1.SagaCall_DONE)
		f.messages[len(f.messages)-1].shipped = m.Irreversible
	}
	switch by := m.RequestedBy.GetRequest(); {
	case by == nil:
	case m.Finished:
		f.answer(by, recordv1.SagaCall_DONE)
		f.messages[len(f.messages)-1].shipped = m.Irreversible && by.GetOwnUndos() && !x.unreported
	case m.State == recordv1.Saga_UNDONE && m.UndoneBy != nil:
		f.answer(m.UndoneBy.GetRequest(), recordv1.SagaCall_DONE)
	case m.State == recordv1.Saga_UNDONE:
		f.answer(by, recordv1.SagaCall_REFUSED)
	}
}

func (f *forest) answer(request *recordv1.Request, state recordv1.SagaCall_State) {
	f.messages = append(f.messages, message{from: -1, to: int(request.GetSaga()[0] - '0'), request: request, answer: state})
}

func (x *treeExplorer) begin(f *forest, i int, by *recordv1.Request) {
	f.sagas[i] = &recordv1.Saga{Id: fmt.Sprint(i), ReachesSink: true, Epoch: f.epoch}
	if by != nil {
		f.sagas[i].RequestedBy = &recordv1.Row{Request: proto.CloneOf(by)}
	}
	m := f.machine(i)
	m.Begins = true
	x.step(m, i)
	x.commit(f, m, i)
}

func (x *treeExplorer) deliver(f *forest, msg message, declines bool) {
	withdrawn := recordv1.Request_WANTED
	if msg.from >= 0 && msg.request.GetControl() == nil && IsOpen(f.sagas[msg.from]) {
		withdrawn = Withdrawal(f.sagas[msg.from], msg.request)
	}
	switch isOld := msg.epoch < f.epoch; {
	case msg.from < 0:
		if m := f.machine(msg.to); IsOpen(m.Saga) && m.Answered(msg.request.GetCall(), Answer{State: msg.answer, Refusal: Refuse("NO", ""), Irreversible: msg.shipped}) {
			x.commit(f, m, msg.to)
		}
	case msg.request.GetControl() != nil:
		control := &recordv1.Row{Request: msg.request, Epoch: msg.epoch}
		if m := f.machine(msg.to); IsOpen(m.Saga) && IsChild(m.Saga, control) && m.Obey(control, f.epoch) == nil {
			x.commit(f, m, msg.to)
		} else {
			x.require(msg.request.GetCall() == 0, f, "a child that has finished can be undone")
		}
	case msg.to >= 0 && withdrawn != recordv1.Request_WANTED:
		f.answer(msg.request, recordv1.SagaCall_WITHDRAWN)
	case msg.to >= 0 && isOld:
		f.answer(msg.request, recordv1.SagaCall_POSTPONED)
	case msg.to >= 0:
		x.begin(f, msg.to, msg.request)
	case msg.undoKey != "":
		for key := range strings.FieldsSeq(msg.key) {
			if e := &f.books[f.books.entry(key)]; !strings.Contains(e.refunds, msg.undoKey) {
				e.refunds += msg.undoKey
			}
		}
		f.answer(msg.request, recordv1.SagaCall_DONE)
	case declines && withdrawn != recordv1.Request_WANTED && !isOld: // otherwise the attempt has already begun
		f.answer(msg.request, recordv1.SagaCall_WITHDRAWN)
	default:
		e := &f.books[f.books.entry(msg.key)]
		if !e.charged && (declines || e.refunds != "") {
			f.declines--
			f.answer(msg.request, recordv1.SagaCall_REFUSED)
			return
		}
		e.charged = true
		f.answer(msg.request, recordv1.SagaCall_DONE)
	}
}

// explore returns the books that can follow from a state.
func (x *treeExplorer) explore(f *forest) map[books]bool {
	id := f.identity()
	if x.futures[id] != nil {
		return x.futures[id]
	}
	futures, moves := map[books]bool{f.books: true}, false
	x.futures[id] = futures
	do := func(name string, action func(*forest)) {
		next := f.clone()
		x.path = append(x.path, name)
		action(next)
		maps.Copy(futures, x.explore(next))
		x.path = x.path[:len(x.path)-1]
	}
	for n, msg := range f.messages {
		if msg.from >= 0 && msg.to >= 0 && slices.ContainsFunc(f.messages[:n], func(m message) bool { return m.from == msg.from && m.to == msg.to }) {
			continue // a lane keeps its order
		}
		for _, declines := range []bool{false, true} {
			if !declines || (msg.to < 0 && msg.undoKey == "" && f.declines > 0) {
				moves = true
				do(fmt.Sprint(msg.from, " to ", msg.to, " ", msg.request, " ", msg.answer, " ", declines), func(f *forest) {
					f.messages = slices.Delete(f.messages, n, n+1)
					x.deliver(f, msg, declines)
				})
			}
		}
	}
	for i := range x.scripts {
		moves = x.advance(f, i, do) || moves
	}
	x.judge(f, moves)
	if x.restore && f.epoch == 0 && f.sagas[0] != nil {
		for old := range futures {
			x.restoreAgainst(f, old)
		}
	}
	return futures
}

// advance tries what can happen to one saga apart from deliveries. It reports whether any of that must happen.
func (x *treeExplorer) advance(f *forest, i int, do func(string, func(*forest))) (moves bool) {
	change := func(name string, action func(*forest, *Machine)) {
		do(fmt.Sprint(i, " ", name), func(f *forest) {
			m := f.machine(i)
			action(f, m)
			x.commit(f, m, i)
		})
	}
	if f.sagas[i] == nil && i < x.roots {
		do(fmt.Sprint(i, " begins"), func(f *forest) { x.begin(f, i, nil) })
		return true
	}
	if !IsOpen(f.sagas[i]) {
		return false
	}
	m := f.clone().machine(i)
	if task := m.Advance(); task != nil && task.Role == appv1.Step_STEP {
		moves = true
		for _, r := range lastStep(m.Saga).GetRequests() {
			x.require(r.GetCall().GetState() == recordv1.SagaCall_DONE, f, "a step follows only successes")
		}
		change("steps", func(_ *forest, m *Machine) { x.step(m, i) })
	} else if !IsOpen(m.Saga) {
		change("ends", func(*forest, *Machine) {})
		return true
	}
	if i < x.roots && f.cancels > 0 && m.Failure == nil && !m.Irreversible {
		change("is cancelled", func(f *forest, m *Machine) { f.cancels--; m.Cancel("a handler") })
	}
	if Awaits(m.Saga, "next") && m.MayGoOn() && len(m.Signals) == 0 {
		change("is signalled", func(_ *forest, m *Machine) { m.Signal("next", nil) })
	}
	for _, at := range Pending(m.Saga) {
		verdict := nodev1.ChangeSagaRequest_SETTLE_FAILED
		switch {
		case m.Held:
		case at.Call.GetState() == recordv1.SagaCall_POSTPONED:
			moves = true
			change("repeats", func(_ *forest, m *Machine) { m.Steps[at.Step].GetRequests()[at.Position].Call.RetryAt = 0 })
		case IsHeldBack(at.Call):
			moves = true
			key := x.charges(f, i, Place{at.Step, at.Position, false, m.request(at).GetCall()})[0]
			if b := f.books; b[b.entry(key)].refunds != "" {
				verdict = nodev1.ChangeSagaRequest_SETTLE_HAPPENED
			}
			change("is settled", func(f *forest, m *Machine) {
				x.require(m.Change(Change{Action: verdict, Reply: func(Place) (*recordv1.Payload, error) { return nil, nil }}) == nil, f, "a verdict is taken")
			})
		}
	}
	return moves
}

// restoreAgainst restores a state as a backup, and undoes its tree if the old cluster has made a refund.
func (x *treeExplorer) restoreAgainst(backup *forest, old books) {
	f, action := backup.clone(), nodev1.ChangeSagaRequest_CONTINUE
	f.books, f.epoch = old, 1
	f.cancels, f.declines = 0, 0
	for _, e := range old {
		if e.refunds != "" {
			action = nodev1.ChangeSagaRequest_UNDO
		}
	}
	x.path = append(x.path, fmt.Sprint("restore against ", old, " and ", action))
	if m := f.machine(0); m.Held {
		x.require(m.Change(Change{Action: action, Epoch: 1}) == nil, f, "a held root can be released")
		x.commit(f, m, 0)
	}
	x.explore(f)
	x.path = x.path[:len(x.path)-1]
}

// hasShipped reports whether a saga, or a descendant with its own undos, has made an irreversible request.
func (x *treeExplorer) hasShipped(f *forest, i int) bool {
	for at, r := range requests(f.sagas[i]) {
		if r.GetIrreversible() && at.Call.GetState() == recordv1.SagaCall_DONE || r.GetOwnUndos() && x.hasShipped(f, childOf(at.Call)) {
			return true
		}
	}
	return false
}

func (x *treeExplorer) judge(f *forest, moves bool) {
	kept, needed := map[string]bool{}, map[string]bool{}
	for i, s := range f.sagas[:x.roots] {
		for at, r := range requests(s) {
			if s.GetState() == recordv1.Saga_COMPLETED || !hasUndo(r) {
				for _, key := range x.charges(f, i, at) {
					kept[key], needed[key] = true, needed[key] || s.GetState() == recordv1.Saga_COMPLETED
				}
			}
		}
	}
	settled := !moves && !slices.ContainsFunc(f.sagas[:], IsOpen)
	x.ended[f.sagas[0].GetState()] = true
	for _, s := range f.sagas {
		for at, r := range requests(s) {
			shipped := r.GetOwnUndos() && x.hasShipped(f, childOf(at.Call))
			x.require(!shipped || s.GetState() == recordv1.Saga_RUNNING || s.GetState() == recordv1.Saga_COMPLETED, f, "a parent does not undo what its child has shipped")
		}
	}
	stuck := slices.ContainsFunc(f.sagas[:], func(s *recordv1.Saga) bool { return s != nil && isRefusedForGood(s) })
	x.require(moves || settled || stuck || f.sagas[0].GetFailure() == nil && IsOpen(f.sagas[0]), f, "a tree that has stopped or ended waits for nothing")
	for _, e := range f.books {
		shipped := e.key != "" && slices.ContainsFunc(f.sagas[x.roots:], (*recordv1.Saga).GetIrreversible) && strings.HasPrefix(e.key, "e")
		x.require(strings.Count(e.refunds, "/") <= 1, f, "a charge is refunded once")
		x.require(!needed[e.key] || e.refunds == "", f, "a completed saga has no refunded charge")
		// After a restore, the old cluster may have made calls that the sagas do not know.
		x.require(!settled || f.epoch > 0 || !e.charged || kept[e.key] || shipped || e.refunds != "", f, "an undone saga leaves no charge")
	}
}
