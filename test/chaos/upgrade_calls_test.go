package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/base/format"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/releases"
)

// storedStage is a call's stage in the form that both versions store.
type storedStage string

const (
	stageWaiting   storedStage = "OPEN"
	stageInDoubt   storedStage = "OPEN in doubt"
	stageSent      storedStage = "OPEN in doubt: no reply is recorded"
	stageOverdue   storedStage = "OPEN in doubt: the function has not returned"
	stageUnknown   storedStage = "UNKNOWN in doubt"
	stageConfirmed storedStage = "TAKEN in doubt"
	stageDenied    storedStage = "REFUSED in doubt"
	stageTaken     storedStage = "TAKEN"
	stageRefused   storedStage = "REFUSED"
)

func stageOf(call *sinkv1.Call) storedStage {
	stage := storedStage(call.GetState().String())
	if call.GetInDoubt() {
		stage += " in doubt"
	}
	reason, _, _ := strings.Cut(call.GetReason(), ":")
	if marked := stage + ": " + storedStage(reason); marked == stageSent || marked == stageOverdue {
		return marked
	}
	return stage
}

// conduct is how the vendor treats a call until it recovers.
type conduct int

const (
	accepts    conduct = iota
	isBusy             // without an effect
	refuses            // likewise
	losesReply         // after the effect
	hangs              // likewise, but it replies once it has recovered
)

// callCase is a call that stays in one stage while the nodes are replaced.
type callCase struct {
	name, command, sink string
	vendor              conduct
	// verdict is given once the call is unknown, but its lane is not replayed.
	verdict sinkv1.Call_State
	giveUp  bool
	// stays is the stage to which the call returns after every restart and repetition.
	stays, ends storedStage
	// effects is how often the vendor must have got it. If that is 0, it may be repeated, but only with its first key.
	effects int
}

func callCases() []callCase {
	return []callCase{
		{name: "taken", sink: "once", vendor: accepts, stays: stageTaken, ends: stageTaken, effects: 1},
		{name: "waiting", sink: "once", vendor: isBusy, stays: stageWaiting, ends: stageTaken, effects: 1},
		{name: "refused", sink: "once", vendor: refuses, stays: stageRefused, ends: stageTaken, effects: 1},
		{name: "doubted", sink: "keyed", vendor: losesReply, stays: stageInDoubt, ends: stageTaken},
		{name: "givenup", sink: "keyed", vendor: losesReply, giveUp: true, stays: stageUnknown, ends: stageTaken},
		{name: "unknown", sink: "once", vendor: losesReply, stays: stageUnknown, ends: stageTaken, effects: 1},
		{name: "unknownsaga", command: "Call", sink: "once", vendor: losesReply, stays: stageUnknown, ends: stageTaken, effects: 1},
		{name: "confirmed", sink: "once", vendor: losesReply, verdict: sinkv1.Call_TAKEN, stays: stageConfirmed, ends: stageTaken, effects: 1},
		{name: "denied", sink: "once", vendor: losesReply, verdict: sinkv1.Call_REFUSED, stays: stageDenied, ends: stageRefused, effects: 1},
		{name: "repeated", sink: "once", vendor: losesReply, verdict: sinkv1.Call_OPEN, stays: stageWaiting, ends: stageTaken, effects: 2},
		{name: "sent", sink: "slow", vendor: hangs, stays: stageSent, ends: stageTaken, effects: 1},
		{name: "direct", command: "Call", sink: "slow", vendor: hangs, stays: stageSent, ends: stageTaken, effects: 1},
		{name: "late", sink: "late", vendor: hangs, stays: stageUnknown, ends: stageTaken, effects: 1},
		{name: "overdue", sink: "latekeyed", vendor: hangs, stays: stageOverdue, ends: stageTaken},
	}
}

// Calls in every stage roll from the last release to this version and back, under the last release's worker. Each version
// begins one set of them. None is repeated unless that is safe, and each ends as it must.
func TestProcessUpgradeOfCalls(t *testing.T) {
	beside(t)
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("SKIP: python3 is not installed")
	}
	last := releases.Last()
	old, err := last.Binary()
	must(t, err)
	next, err := buildNode()
	must(t, err)
	u := startCalls(t, last, old)
	roll := func(binary string, reads uint32) {
		t.Helper()
		for _, node := range u.cluster.Nodes() {
			u.stop(node)
			u.process.SetBinary(node, binary)
			u.up(node)
			u.awaitRegistered(within(t, time.Minute), node, reads)
			for id, c := range u.vendor.cases() {
				u.await(id, c, c.stays)
			}
		}
	}
	u.begin("old")
	roll(next, format.Max)
	u.begin("new")
	roll(old, last.Format)

	close(u.vendor.recovered)
	u.define(`, "rate": 1000`) // a new definition ends the backoffs
	for id, c := range u.vendor.cases() {
		if c.vendor == losesReply && c.stays == stageUnknown {
			u.decide(id, c, &nodev1.SettleCallRequest{Verdict: sinkv1.Call_TAKEN, Reply: []byte("{}")})
		}
	}
	for _, sink := range []string{"once", "keyed"} { // the late replies must wake their lanes by themselves
		u.writ(0, "", "lanes", "replay", "--destination", sink, "--yes")
	}
	for id, c := range u.vendor.cases() {
		u.await(id, c, c.ends)
		keys := u.vendor.keysOf(id)
		if c.effects > 0 && len(keys) != c.effects || len(slices.Compact(slices.Clone(keys))) != 1 {
			t.Errorf("the vendor has booked %s under the keys %q, want %d times with one key", id, keys, c.effects)
		}
	}
	u.audit()
}

// callsRig is a cluster with the app of testdata/calls.py.
type callsRig struct {
	*rig
	vendor *moodyVendor
	url    string
}

func startCalls(t *testing.T, last releases.Release, binary string) *callsRig {
	t.Helper()
	source := t.TempDir()
	must(t, last.Extract(source))
	v := &moodyVendor{all: map[string]callCase{}, booked: map[string][]string{}, recovered: make(chan struct{})}
	server := httptest.NewServer(v)
	t.Cleanup(server.Close)
	u := &callsRig{start(t, ProcessConfig{Binary: binary, Args: []string{"--http-api=on"}}), v, server.URL}
	app := []string{"env", "PYTHONDONTWRITEBYTECODE=1", "PYTHONPATH=" + source + "/sdk/python", "python3", "testdata/calls.py"}
	processtest.Start(t, process.Command{Args: app, Env: []string{"VENDOR=" + server.URL, "WRIT_URL=http://" + u.cluster.Addrs("n1").HTTP}})
	processtest.Run(t, process.Command{Args: append([]string{binary, "deploy", "--"}, app...), Env: []string{"WRIT_ADDR=" + u.addr()}})
	u.define("")
	return u
}

// define sets the sinks, with further settings for those that call the vendor themselves.
func (u *callsRig) define(settings string) {
	u.t.Helper()
	direct := fmt.Sprintf(`{"http": {"url": %q}%s}`, u.url, settings)
	file := filepath.Join(u.t.TempDir(), "sinks.json")
	must(u.t, os.WriteFile(file, fmt.Appendf(nil, `{"once": %s, "keyed": %[1]s, "slow": {}, "late": {}, "latekeyed": {}}`, direct), 0o600))
	u.writ(0, "", "sinks", "set", "--yes", "-f", file)
}

// begin brings one call into each stage.
func (u *callsRig) begin(version string) {
	u.t.Helper()
	for _, c := range callCases() {
		id, command := version+"-"+c.name, cmp.Or(c.command, "Emit")
		u.vendor.add(id, c)
		must(u.t, eventually(within(u.t, time.Minute), "the command for "+id, func(context.Context) error {
			got := u.web("n1", http.MethodPost, "/v1/order/"+id+"/"+command, fmt.Sprintf(`{"sink": %q}`, c.sink), http.Header{"Idempotency-Key": {id}})
			if !strings.HasPrefix(got, "200 ") {
				return fmt.Errorf("got %s", got)
			}
			return nil
		}))
		if c.giveUp {
			u.writ(0, "", "sinks", "give-up", c.sink, u.await(id, c, stageInDoubt).GetEventId())
		} else if c.verdict != sinkv1.Call_STATE_UNSPECIFIED {
			u.decide(id, c, &nodev1.SettleCallRequest{Verdict: c.verdict})
		}
		u.await(id, c, c.stays)
	}
}

func refTo(kind, id string) *recordv1.Ref {
	return &recordv1.Ref{Tenant: "default", Kind: kind, Id: id}
}

// await waits until a call has had an attempt, and is in a stage.
func (u *callsRig) await(id string, c callCase, want storedStage) (call *sinkv1.Call) {
	u.t.Helper()
	must(u.t, eventually(within(u.t, 2*time.Minute), "the stage of "+id, func(ctx context.Context) (err error) {
		if call, err = u.read(ctx, id, c); err == nil && (call.GetAttempts() == 0 || stageOf(call) != want) {
			err = fmt.Errorf("it is %v, want %v: {%v}", stageOf(call), want, call)
		}
		return err
	}))
	return call
}

// read returns a call from its ledger, or else from the event of its direct attempt.
func (u *callsRig) read(ctx context.Context, id string, c callCase) (*sinkv1.Call, error) {
	admin := u.links.Admin("n1")
	seen, err := admin.Inspect(ctx, &nodev1.InspectRequest{Entity: refTo(c.sink, id)})
	switch ledger := seen.GetLedger(); {
	case err != nil:
		return nil, err
	case len(ledger.GetPending()) > 0:
		return ledger.GetPending()[0], nil
	case len(ledger.GetEnded()) > 0:
		return ledger.GetEnded()[0], nil
	}
	lane, err := admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: refTo("order", id), Destination: refTo(c.sink, id)}, Limit: 1})
	if len(lane.GetRows()) == 0 {
		return nil, err
	}
	return lane.GetRows()[0].GetDirect().GetCall(), nil
}

// decide records a verdict once its call's lane is parked. Unlike "writ sinks settle", it does not replay the lane.
func (u *callsRig) decide(id string, c callCase, req *nodev1.SettleCallRequest) {
	u.t.Helper()
	call, admin := u.await(id, c, stageUnknown), u.links.Admin("n1")
	req.Entity, req.EventId, req.Attempts = refTo(c.sink, id), call.GetEventId(), call.GetAttempts()
	must(u.t, eventually(within(u.t, time.Minute), "the verdict on "+id, func(ctx context.Context) error {
		lane, err := admin.ShowLane(ctx, &nodev1.ShowLaneRequest{Lane: &nodev1.LaneName{Source: refTo("order", id), Destination: req.GetEntity()}, Limit: 1})
		if lane.GetLane().GetLane().GetStatus() != recordv1.Lane_PARKED {
			return cmp.Or(err, errors.New("its lane is not parked"))
		}
		req.Event = lane.GetRows()[0]
		_, err = admin.SettleCall(ctx, req)
		return err
	}))
}

// moodyVendor treats each call as its case says, and accepts all once recovered is closed.
type moodyVendor struct {
	recovered chan struct{}

	mu     sync.Mutex
	all    map[string]callCase
	booked map[string][]string // the key of each request that has had an effect, by case
}

func (v *moodyVendor) add(id string, c callCase) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.all[id] = c
}

func (v *moodyVendor) cases() map[string]callCase {
	v.mu.Lock()
	defer v.mu.Unlock()
	return maps.Clone(v.all)
}

func (v *moodyVendor) keysOf(id string) []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.booked[id])
}

func (v *moodyVendor) ServeHTTP(res http.ResponseWriter, req *http.Request) {
	var payment struct{ Case string }
	body, _ := io.ReadAll(req.Body)
	if json.Unmarshal(body, &payment) != nil {
		return // a node checks the connection
	}
	how := v.cases()[payment.Case].vendor
	select {
	case <-v.recovered:
		how = accepts
	default:
	}
	if how != isBusy && how != refuses {
		v.mu.Lock()
		v.booked[payment.Case] = append(v.booked[payment.Case], req.Header.Get("Idempotency-Key"))
		v.mu.Unlock()
	}
	switch how {
	case isBusy:
		res.Header().Set("Retry-After", "1")
		res.WriteHeader(http.StatusTooEarly)
	case refuses:
		res.WriteHeader(http.StatusNotFound)
	case losesReply:
		res.WriteHeader(http.StatusInternalServerError)
	case hangs:
		select {
		case <-v.recovered:
		case <-req.Context().Done():
		}
	case accepts:
	}
	_, _ = io.WriteString(res, "{}") // the caller may have gone
}
