package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	"writ/test/helpers/virtual"
)

// callRig is a cluster whose kind "buyer" passes each deposit to the sink "vendor". The amount is the request's
// deadline in seconds, or 0 for none.
type callRig struct {
	*nodetest.Cluster
	t   *testing.T
	url string
	// inSagas makes the buyers entities of the kind "shopper", which make their calls in sagas.
	inSagas bool

	mu       sync.Mutex
	attempts map[string][]time.Time // by buyer
	answers  map[string]callAnswer
	running  int
}

type callAnswer = entity.Answer[*accountv1.Deposit, *accountv1.Posted]

// newCallRig starts a cluster and a vendor, which answers with the status that respond returns for a buyer.
func newCallRig(t *testing.T, nodes int, respond func(buyer string) int) *callRig {
	t.Helper()
	r := &callRig{t: t, attempts: map[string][]time.Time{}, answers: map[string]callAnswer{}}
	server := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if buyer := req.Header.Get("Idempotency-Key"); buyer != "" {
			r.locked(func() { r.attempts[buyer], r.running = append(r.attempts[buyer], time.Now()), r.running+1 })
			w.WriteHeader(respond(buyer))
			r.locked(func() { r.running-- })
		}
	}))
	t.Cleanup(server.Close)
	secureIfSeveral(t, nodes)
	r.url, r.Cluster = server.URL, startCluster(t, nodes, func() []entity.Definer {
		const buyers entity.Name[*accountv1.Deposit] = "buyer"
		k, vendor := buyers.Kind(), entity.NewSink[*accountv1.Deposit, *accountv1.Posted](buyers, "vendor", "")
		entity.Handle(k, func(c *entity.Context, _, cmd *accountv1.Deposit) (*accountv1.Deposit, error) {
			options := entity.EmitOptions{Key: c.ID()}
			if cmd.GetAmountMinor() != 0 {
				options.Deadline = c.Time().Add(time.Duration(cmd.GetAmountMinor()) * time.Second)
			}
			vendor.EmitWith(c, c.ID(), cmd, options)
			return cmd, nil
		})
		vendor.OnAnswer(k, func(c *entity.Context, _ *accountv1.Deposit, a callAnswer) error {
			r.locked(func() { r.answers[c.ID()] = a })
			return nil
		})
		return []entity.Definer{k, r.shoppers()}
	})
	return r
}

func (r *callRig) shoppers() entity.Definer {
	const shoppers entity.Name[*accountv1.Deposit] = "shopper"
	k, vendor := shoppers.Kind(), entity.NewSink[*accountv1.Deposit, *accountv1.Posted](shoppers, "vendor", "")
	vendor.ForSagas(k)
	buy := entity.NewCommand[*accountv1.Deposit, *accountv1.Deposit](shoppers).Saga(k, time.Hour)
	bought := entity.NewStep[*accountv1.Posted](buy, "bought")
	buy.Start(func(c *entity.Context, _, cmd *accountv1.Deposit) (*entity.Next, error) {
		return buy.Reply(cmd, vendor.Request(c.ID(), cmd).Key(c.ID()).Irreversible().Then(bought)), nil
	})
	bought.Handle(func(c *entity.Context, state *accountv1.Deposit, reply *accountv1.Posted) (*entity.Next, error) {
		r.locked(func() { r.answers[c.ID()] = callAnswer{ID: c.ID(), Reply: reply} })
		return buy.Finish(state), nil
	})
	return k
}

func (r *callRig) locked(do func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	do()
}

func (r *callRig) define(limits, settings string) {
	r.DefineSinks(credentialsOf(r.t).Sinks(r.t, fmt.Sprintf(`{"vendor": {%s "http": {"url": %q, %s}}}`, limits, r.url, settings)))
}

func (r *callRig) writ(line string, want ...string) string {
	r.t.Helper()
	got := towards("--addr", r.Addresses("n1").GRPC)(r.t, strings.Fields(line)...).String()
	for _, part := range want {
		if !strings.Contains(got, part) {
			r.t.Fatalf("%s: want %q, got %s", line, part, got)
		}
	}
	return got
}

func (r *callRig) file(text string) string {
	path := filepath.Join(r.t.TempDir(), "lines")
	noError(r.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// buy makes the buyers PREFIX0, PREFIX1 and so on each send one request.
func (r *callRig) buy(prefix string, n, deadline int) {
	r.t.Helper()
	var lines strings.Builder
	kind := "buyer"
	if r.inSagas {
		kind = "shopper"
	}
	for i := range n {
		fmt.Fprintf(&lines, `{"kind": %q, "id": "%s%d", "key": "k", "command": {"@type": "writ.account.v1.Deposit", "amount_minor": %d}}`+"\n", kind, prefix, i, deadline)
	}
	r.writ("submit "+issuedNow()+" --file "+r.file(lines.String()), "exit 0")
}

// await waits for a condition, which runs with the lock held. The limit is in virtual time.
func (r *callRig) await(limit time.Duration, what string, condition func() bool) {
	r.t.Helper()
	for end, met := time.Now().Add(limit), false; !met; <-time.After(50 * time.Millisecond) {
		r.locked(func() {
			if met = condition(); !met && time.Now().After(end) {
				r.t.Fatalf("not within %v: %s; %d buyers were tried, and %d answered", limit, what, len(r.attempts), len(r.answers))
			}
		})
	}
}

func (r *callRig) answer(buyer string) (a callAnswer) {
	r.t.Helper()
	r.await(2*time.Second, "the answer of "+buyer, func() bool { a = r.answers[buyer]; return a.ID != "" })
	return a
}

// spreadLeaders gives each of three nodes a shard. Balancing would not, while long calls keep running. It takes the
// shards that balancing has chosen, because the cluster undoes a move that leaves it unbalanced.
func (r *callRig) spreadLeaders() {
	chosen := map[string]uint32{}
	eventually(r.t, func() bool {
		clear(chosen)
		shards := towards("--addr", r.Addresses("n1").GRPC).status(r.t).GetMeta().GetShards()
		for _, s := range slices.Backward(shards) { // the largest wins, since balancing may still move a split's halves
			chosen[s.GetPreferred()] = s.GetShard()
		}
		return len(chosen) == 3
	})
	for _, node := range slices.Sorted(maps.Keys(chosen)) {
		r.writ(fmt.Sprintf("cluster move %d --to %s", chosen[node], node), "exit 0")
	}
}

func TestBalancingHoldsNoCallBehindALongOne(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newCallRig(t, 3, func(buyer string) int {
			if strings.HasPrefix(buyer, "long") {
				<-time.After(time.Minute)
			}
			return http.StatusOK
		})
		r.define("", `"unknown": "park", "timeout": "1h"`)
		r.Kill("n2")
		const long, short = 20, 6
		r.buy("long", long, 0)
		r.await(20*time.Second, "the long calls run", func() bool { return r.running == long })
		r.Restart("n2")
		for i := range 10 {
			r.buy(fmt.Sprint("short", i), short, 0)
			<-time.After(3 * time.Second)
			r.await(time.Second, "the short calls end", func() bool { return len(r.answers) == short*(i+1) })
		}
		r.await(time.Minute, "the long calls end", func() bool { return len(r.answers) == long+10*short })
		<-time.After(15 * time.Second)
		r.writ("cluster status --json", `"leader": "n2"`)
	})
}

func TestPlannedHandoversParkNoCall(t *testing.T) {
	t.Parallel()
	virtual.Run(t, "events", func(t *testing.T) { testPlannedHandoversParkNoCall(t, false) })
	virtual.Run(t, "sagas", func(t *testing.T) { testPlannedHandoversParkNoCall(t, true) })
}

func testPlannedHandoversParkNoCall(t *testing.T, inSagas bool) {
	const calls, slots = 150, 3
	var duration atomic.Int64
	duration.Store(int64(7 * time.Second))
	r := newCallRig(t, 3, func(string) int { <-time.After(time.Duration(duration.Load())); return http.StatusOK })
	r.inSagas = inSagas
	r.define(fmt.Sprintf(`"concurrency": %d,`, 3*slots), `"unknown": "park"`)
	r.buy("b", calls, 0)
	for _, operate := range []func(){
		func() { noError(t, r.Node("n2").Stop(t.Context())); r.Kill("n2"); r.Restart("n2") },
		func() { r.writ("cluster drain n3", "exit 0"); r.writ("cluster drain --undo n3", "exit 0") },
		func() { r.writ("cluster split 0", "exit 0") },
		func() { r.writ("sinks pause vendor", "exit 0", "running calls to finish") },
	} {
		r.spreadLeaders()
		r.await(time.Minute, "all nodes make calls", func() bool { return r.running == 3*slots })
		operate()
	}
	r.await(0, "the pause has waited for all calls", func() bool { return r.running == 0 })
	r.writ("sinks resume vendor", "exit 0")
	r.await(time.Minute, "all nodes make calls", func() bool { return r.running == 3*slots })
	r.writ("sinks settle vendor", "no call of sink vendor is unknown")

	r.Kill("n2")
	duration.Store(0)
	r.await(time.Minute, "a crash parks only the calls that held a slot", func() bool { return len(r.answers) >= calls-slots })
	r.await(10*time.Second, "each call is sent once", func() bool {
		return len(r.attempts) == calls && len(slices.Concat(slices.Collect(maps.Values(r.attempts))...)) == calls
	})
}

func TestFailingLanesDelayNoOthers(t *testing.T) { virtual.Test(t, testFailingLanesDelayNoOthers) }

func testFailingLanesDelayNoOthers(t *testing.T) {
	r := newCallRig(t, 1, func(buyer string) int {
		if strings.HasPrefix(buyer, "good") {
			return http.StatusOK
		}
		return http.StatusRequestTimeout
	})
	r.define("", `"key_window": "24h"`)
	r.buy("bad", 2000, 0)
	total := func() (n int) {
		r.locked(func() { n = len(slices.Concat(slices.Collect(maps.Values(r.attempts))...)) })
		return n
	}
	<-time.After(5 * time.Second)
	before := total()
	<-time.After(5 * time.Second)
	if probes := total() - before; probes == 0 || probes > 53 {
		t.Errorf("a receiver that fails all calls has got %d in five seconds", probes)
	}
	r.buy("late", 1, 1)
	if a := r.answer("late0"); !a.Expired {
		t.Errorf("a request that waits on disk is answered with %+v", a)
	}
	for i := range 5 {
		r.buy(fmt.Sprint("good", i), 5, 0)
		r.await(2*time.Second, "healthy calls end", func() bool { return len(r.answers) == 1+5*(i+1) })
	}
}

func TestEndingCalls(t *testing.T) { virtual.Test(t, testEndingCalls) }

func testEndingCalls(t *testing.T) {
	r := newCallRig(t, 1, func(buyer string) int {
		return map[byte]int{'b': http.StatusRequestTimeout, 'd': http.StatusInternalServerError, 'm': http.StatusNotFound}[buyer[0]]
	})
	expires := func(buyer string) {
		t.Helper()
		r.buy(buyer, 1, 1)
		if a := r.answer(buyer + "0"); !a.Expired || a.Declined == nil || a.Settled {
			t.Errorf("%s: %+v", buyer, a)
		}
	}
	expires("undefined")
	r.define("", `"key_window": "24h"`)
	expires("misconfigured")
	r.writ("sinks pause vendor", "exit 0")
	expires("paused")
	r.buy("unsent", 1, 0)
	r.writ("sinks give-up vendor unsent0", "exit 0", "counts as declined")
	r.writ("sinks resume vendor", "exit 0")
	r.buy("doubt", 3, 1)
	expires("busy")
	awaitText(t, func() string { return getPage(t, r.Addresses("n1").HTTP+"/metrics") }, `writ_sink_expired_total{sink="vendor"} 4`)

	r.writ("sinks settle vendor doubt0 --failed", "exit 1", "give-up")
	r.writ("sinks give-up vendor doubt0 typo", "exit 1", "nothing was changed")
	r.writ("sinks give-up vendor --all", "exit 1", "--yes")
	r.writ("sinks give-up vendor doubt0 --dry-run", "exit 0", "would be given up", "because of --dry-run")
	r.writ("sinks give-up vendor", "doubt0", "doubt1", "doubt2")
	r.writ("sinks give-up vendor --all --yes", "exit 0", "parks")
	r.writ("sinks check vendor", "exit 0")

	const two = `{"event_id": "doubt0", "verdict": "happened", "reply": {"reference": "ch_1"}}` + "\r\n" + `{"eventId": "doubt1", "verdict": "failed"}` + "\n"
	r.writ("sinks settle vendor -f "+r.file(strings.Replace(two, "reference", "receipt", 1)), "line 1", "receipt")
	r.writ("sinks settle vendor -f "+r.file(two+`{"event_id": "typo", "verdict": "failed"}`), "exit 1", "line 3")
	r.writ("sinks settle vendor --dry-run -f "+r.file(two), "exit 0", "would be settled as failed")
	r.await(0, "calls in doubt are not answered", func() bool { return len(r.answers) == 5 })
	r.writ("sinks settle vendor -f "+r.file(two), "exit 0")
	r.writ("sinks settle vendor --not-happened --skip-missing -f "+r.file("doubt1\ndoubt2"), "exit 0", "line 1: skipped")
	if a := r.answer("doubt0"); a.Declined != nil || !a.Settled || a.Reply.GetReference() != "ch_1" {
		t.Errorf("with a supplied reply: %+v", a)
	}
	if r.answer("doubt1").Declined == nil || r.answer("unsent0").Declined == nil || !r.answer("doubt2").Expired {
		t.Errorf("answers: %+v", r.answers)
	}
	r.await(0, "only the calls to a running sink are sent", func() bool { return len(r.attempts) == 5 })
	r.writ("audit", "exit 0", "8 ÷ events marked 8")
}

func FuzzVerdicts(f *testing.F) {
	path := filepath.Join(f.TempDir(), "verdicts")
	parseVerdicts := func(text string, flag sinkv1.Call_State) ([]callVerdict, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return nil, err
		}
		return readVerdicts(path, flag)
	}
	for _, wrong := range []string{"", "a\na", "a,happened", `{"event_id": "a", "verdict": "happened"}`, `{"event_id": "a", "verdikt": "failed"}`, `{"verdict": "failed"}`, "{\n}"} {
		if _, err := parseVerdicts(wrong, sinkv1.Call_REFUSED); err == nil {
			f.Errorf("%q is accepted with --failed", wrong)
		}
		f.Add(wrong)
	}
	f.Add("\ufeffa\r\n\n" + `{"event_id": "b", "reply": {}}`)
	f.Fuzz(func(t *testing.T, file string) {
		verdicts, _ := parseVerdicts(file, sinkv1.Call_REFUSED)
		for _, v := range verdicts {
			if v.id == "" || v.Outcome != sinkv1.Call_REFUSED || v.Reply != nil && !json.Valid(v.Reply) {
				t.Errorf("%+v", v)
			}
		}
	})
}

// After two restores, a call can be unknown for the second time without any recorded attempt.
func TestVerdictCanNameZeroAttempts(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		field    string
		attempts uint32
		usedUp   bool
	}{
		{`, "attempts": 0`, 0, false},
		{`, "attempts": 0`, 1, true},
		{`, "attempts": null`, 0, true},
		{"", 0, true},
	} {
		v := callVerdict{place: "line 1: "}
		if err := v.decode([]byte(`{"event_id": "a", "verdict": "not-happened"` + test.field + "}")); err != nil {
			t.Fatal(err)
		}
		call := adminclient.UnknownCall{Call: &sinkv1.Call{Attempts: test.attempts}, Repeated: true}
		if got := v.mayBeUsedUp(call); got != test.usedUp {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}

func TestExpiredRequestNamesItsLastError(t *testing.T) {
	virtual.Test(t, testExpiredRequestNamesItsLastError)
}

func testExpiredRequestNamesItsLastError(t *testing.T) {
	r := newCallRig(t, 1, func(string) int { return http.StatusOK })
	down := virtual.NewServer(http.NotFoundHandler())
	down.Close()
	r.url = down.URL
	r.define("", `"key_window": "24h"`)
	r.buy("b", 1, 1)
	if a := r.answer("b0"); !a.Expired || !strings.Contains(a.Declined.Error(), "connection refused") {
		t.Errorf("%+v", a)
	}
	r.writ("explain --entity buyer/b0 --key k", "connection refused")
}
