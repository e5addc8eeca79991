package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/connectors"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
	"writ/test/servers"
)

// payerKinds has an entity for each payment. An Act names the payment in Text and its sink in
// ToKind, and lists the steps that lead to the call in What.
func payerKinds() []entity.Definer {
	step := func(c *entity.Context, _ *testingv1.Sum, a *testingv1.Act) error {
		first, rest, _ := strings.Cut(a.GetWhat(), " ")
		next := &testingv1.Act{What: rest, Text: a.GetText(), ToKind: a.GetToKind(), Bytes: a.GetBytes()}
		switch sink, payment := entity.To(a.GetToKind(), c.ID()), (&testingv1.Told{Text: a.GetText()}); first {
		case "event":
			c.Emit(entity.To("payer", c.ID()+"'"), next)
		case "timer":
			c.SetTimer("pay", entity.Timer{After: time.Duration(a.GetBytes()) * time.Millisecond, Command: next})
		case "named":
			c.EmitWithKey(sink, payment, "charge/"+a.GetText())
		default:
			c.Emit(sink, payment)
		}
		return nil
	}
	k := entity.NewKind[*testingv1.Sum]("payer")
	entity.On(k, step)
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
		return s, step(c, s, a)
	})
	return []entity.Definer{k}
}

// processor books the payments of the sink "card" once for each key, and those of "cash" at every
// call. It loses some of its answers to the former.
type processor struct {
	mu      sync.Mutex
	random  *rand.Rand
	keys    map[string]bool
	booked  map[string]int
	replays int
}

func (p *processor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var payment struct{ Text string }
	if json.NewDecoder(r.Body).Decode(&payment) != nil {
		return // its sender was killed
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	key, card := r.Header.Get("Idempotency-Key"), strings.HasPrefix(payment.Text, "card")
	if card && p.keys[key] {
		p.replays++
		w.Header().Set("Idempotent-Replayed", "true")
		return
	}
	p.keys[key] = true
	p.booked[payment.Text]++
	if card && p.random.IntN(20) == 0 {
		panic(http.ErrAbortHandler)
	}
}

// fork serves a copy that has this processor's history, for the cluster that is given its result.
func (p *processor) fork(t *testing.T, seed uint64) (*processor, func(*node.Config)) {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	own := &processor{random: rand.New(rand.NewPCG(seed, 1)), keys: maps.Clone(p.keys), booked: maps.Clone(p.booked)}
	server, secrets := virtual.NewServer(own), t.TempDir()
	t.Cleanup(server.Close)
	noError(t, os.WriteFile(filepath.Join(secrets, "processor"), []byte(server.URL), 0o600))
	return own, func(cfg *node.Config) { cfg.Secrets = secrets }
}

// payment is a client's command, or a record of the topic if it was never issued.
type payment struct {
	*testingv1.Act
	issued time.Time
}

// lostCluster is what is left of a cluster that took payments under faults.
type lostCluster struct {
	archive   string
	backups   []string
	payments  []payment
	processor *processor
}

func payUnderFaults(t *testing.T, seed uint64, backups int) *lostCluster {
	t.Helper()
	random, topic, l := rand.New(rand.NewPCG(seed, 0)), servers.Kafka(t, 2, "in"), &lostCluster{archive: t.TempDir()}
	var secrets func(*node.Config)
	l.processor, secrets = (&processor{keys: map[string]bool{}, booked: map[string]int{}}).fork(t, seed)
	secure(t)
	old := operate(t, 3, payerKinds, secrets)
	old.define("sinks", `{"card": {"http": {"url": "secret:processor", "key_window": "24h"}}, "cash": {"http": {"url": "secret:processor", "unknown": "park"}}}`)
	old.define("sources", fmt.Sprintf(`{"in": {"kafka": {"brokers": [%q], "topic": "in"}, "routes": {"*": {"kind": "payer", "command": "writ.testing.v1.Act"}}}}`, topic.ListenAddrs()[0]))
	ways := []string{"pay", "named", "event pay", "timer pay", "event timer pay", "timer event named", "timer timer pay"}
	pay := func() {
		for range 8 {
			sink := []string{"card", "card", "cash"}[random.IntN(3)]
			p := payment{Act: &testingv1.Act{What: ways[random.IntN(len(ways))], Text: fmt.Sprint(sink, len(l.payments)), ToKind: sink, Bytes: random.Uint32N(600)}}
			if random.IntN(3) == 0 {
				body := fmt.Appendf(nil, `{"what": %q, "text": %q, "to_kind": %q, "bytes": %d}`, p.What, p.Text, sink, p.Bytes)
				servers.Produce(t, topic, "in", connectors.Record{Key: p.Text, Body: body})
			} else {
				p.issued = time.Now()
				_, err := old.Client().Submit(t.Context(), "payer", p.Text, p.Text, p.Act, client.SubmitOptions{IssuedAt: p.issued})
				noError(t, err)
			}
			l.payments = append(l.payments, p)
		}
	}
	down := ""
	for range backups {
		pay()
		if down == "" {
			down = fmt.Sprint("n", 2+random.IntN(2))
			old.Kill(down)
		} else if random.IntN(2) == 0 {
			old.Restart(down)
			down = ""
		}
		pay()
		l.backups = append(l.backups, old.backUp(l.archive))
	}
	pay()
	if down != "" {
		old.Restart(down)
	}
	old.awaitRest() // the more it has done, the more can be done twice
	for _, name := range []string{"n1", "n2", "n3"} {
		old.Kill(name)
	}
	return l
}

// awaitRest waits until no timer is left and all lanes with events are parked, and counts those by destination.
func (o operated) awaitRest() (parked map[string]int) {
	o.t.Helper()
	admin, calm := clusterAt(o.t, o.Addresses("n1").GRPC).Admin(), 0
	return testutil.WaitFor(o.t, func(ctx context.Context) (map[string]int, error) {
		parked := map[string]int{}
		err := adminclient.EachLane(ctx, admin, &nodev1.ListLanesRequest{}, func(l adminclient.Lane) error {
			parked[l.Info.GetDestination().GetKind()]++
			if l.Info.GetLane().GetStatus() != recordv1.Lane_PARKED {
				return fmt.Errorf("events wait: %v", l.Info)
			}
			return nil
		})
		err = cmp.Or(err, adminclient.EachShard(ctx, admin, func(shard uint32) error {
			timers, err := admin.ListTimers(ctx, &nodev1.ListTimersRequest{Shard: shard})
			return adminclient.Drain(timers, err, func(timer *nodev1.TimerInfo) error { return fmt.Errorf("a timer waits: %v", timer) })
		}))
		calm++
		if err != nil {
			calm = 0
		} else if calm < 3 {
			err = errors.New("work may have moved between the shards")
		}
		return parked, err
	})
}

// restore restores one backup, has the clients send all their commands again, and checks the books.
func (l *lostCluster) restore(t *testing.T, seed uint64, backup string) (replays, parked int) {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 2))
	books, secrets := l.processor.fork(t, seed)
	dir, _ := restoreBackup(t, l.archive, "--backup", backup)
	secure(t)
	r := operate(t, 1, payerKinds, on(dir), secrets)
	r.writ("cluster", "resume", "--wait", "0s")
	fresh := payment{&testingv1.Act{What: "timer pay", Text: "card-new", ToKind: "card"}, time.Now()}
	killAt := random.IntN(len(l.payments))
	for i, p := range append([]payment{fresh}, l.payments...) {
		if i == killAt {
			r.Kill("n1")
			r.Restart("n1")
		}
		if p.issued.IsZero() {
			continue
		}
		if p.ToKind == "card" { // as from a client that has forgotten its first attempt, or whose clock is ahead
			p.issued = time.Now().Add(time.Duration(random.IntN(2)) * 50 * time.Second)
		}
		_, err := r.Client().Submit(t.Context(), "payer", p.Text, p.Text, p.Act, client.SubmitOptions{IssuedAt: p.issued})
		if e, ok := errors.AsType[*client.Error](err); err != nil && (!ok || e.Reason != client.ReasonExpired || p.ToKind == "card") {
			t.Fatalf("%s: %v", p.Text, err)
		}
	}
	r.writ("cluster", "resume").says(t, 0, "timers are running")
	lanes := r.awaitRest()
	if listed := strings.Count(r.writ("sinks", "settle", "cash", "--json").out, "\n"); listed != lanes["cash"] || lanes["card"]+lanes["payer"] > 0 {
		t.Errorf("%d unknown calls are listed; parked lanes: %v", listed, lanes)
	}
	books.mu.Lock()
	defer books.mu.Unlock()
	for _, p := range append([]payment{fresh}, l.payments...) {
		if n := books.booked[p.Text]; n > 1 || n == 0 && p.ToKind == "card" {
			t.Errorf("payment %v, issued at %v, is booked %d times", p.Act, p.issued, n)
		}
	}
	return books.replays, lanes["cash"]
}

// One request waits in the backup, and another is made after it. The old cluster and two restored ones call both.
func TestASinkFunctionKeepsItsKeysAcrossRestores(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const payer entity.Name[*testingv1.Sum] = "payer"
		k, card := payer.Kind(), entity.NewSink[*testingv1.Told, *testingv1.Told](payer, "card", `{"worker": {"key_window": "24h"}}`)
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, cmd *testingv1.Told) (*testingv1.Sum, error) {
			card.Emit(c, c.ID(), cmd)
			return s, nil
		})
		card.OnAnswer(k, func(_ *entity.Context, s *testingv1.Sum, _ entity.Answer[*testingv1.Told, *testingv1.Told]) error {
			s.Orders++
			return nil
		})
		calls := make(chan worker.SinkCall, 100)
		app := worker.App{Name: "payers", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{
			worker.Function(card, func(_ context.Context, call worker.SinkCall, request *testingv1.Told) (*testingv1.Told, error) {
				calls <- call
				return request, nil
			}),
		}}
		keys, archive := map[string]string{}, t.TempDir()
		for restores := range 3 {
			dir := t.TempDir()
			if restores > 0 {
				dir, _ = restoreBackup(t, archive)
			}
			c := operate(t, 1, ownKinds, on(dir), withAPI)
			stop := runWorker(t, c.Addresses("n1").HTTP, app)
			pay := func(id string) {
				c.writ("submit", "--kind", "payer", "--id", id, "--key", "k", "--command", "Told", "--data", "{}")
			}
			if restores == 0 {
				c.writ("deploy", "--file", manifestFileOf(t, app), "--wait", "1m")
				c.define("sinks", `{"card": {}}`)
				c.writ("sinks", "pause", "card")
				pay("waiting")
			}
			archive = t.TempDir() // the second restore is from a backup of the first
			c.backUp(archive)
			if restores > 0 {
				c.writ("cluster", "stage")
			}
			pay("later")
			if restores > 0 {
				c.writ("cluster", "resume", "--wait", "0s")
			}
			c.writ("sinks", "resume", "card")
			if n := c.Audit(); len(calls) != 2 {
				t.Fatalf("after %d restores, there are %d calls: %+v", restores, len(calls), n)
			}
			for range 2 {
				call := <-calls
				keys[call.ID] = cmp.Or(keys[call.ID], call.Key)
				state, _, err := client.Get(t.Context(), c.Client(), payer, call.ID)
				if call.Key != keys[call.ID] || call.InDoubt != (restores > 0) || state.GetOrders() != 1 {
					t.Errorf("after %d restores, the call is %+v, and the keys are %v; the state is %v, %v", restores, call, keys, state, err)
				}
			}
			stop()
			c.Kill("n1")
		}
		if keys["waiting"] == keys["later"] {
			t.Errorf("two requests share a key: %v", keys)
		}
	})
}

// The backup holds a webhook that the old cluster goes on to execute. The restored one executes it too, by itself.
func TestAHeldWebhookIsNotPaidTwiceAfterARestore(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		var open atomic.Bool
		kinds := func() []entity.Definer {
			k := entity.NewKind[*testingv1.Sum]("payer")
			entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, told *testingv1.Told) (*testingv1.Sum, error) {
				if !open.Load() {
					return nil, c.NotYet(time.Second, "CLOSED", "the shop is closed")
				}
				c.Emit(entity.To("cash", c.ID()), told)
				return s, nil
			})
			return []entity.Definer{k}
		}
		books, secrets := (&processor{keys: map[string]bool{}, booked: map[string]int{}}).fork(t, 0)
		awaitBookings := func(id string) {
			testutil.WaitFor(t, func(context.Context) (_ any, err error) {
				books.mu.Lock()
				defer books.mu.Unlock()
				if books.booked[id] == 0 {
					err = errors.New("it is not booked")
				}
				return nil, err
			})
		}
		const definition = `{"webhook": {"secret": "secret:hub", "signature": "github", "retry_horizon": "1h"},
			"routes": {"*": {"kind": "payer", "command": "writ.testing.v1.Told", "id": "/id", "fields": {"text": "/id"}}}}`
		send := func(to operated, id string) {
			to.SetSecret("hub", hubSecret)
			_, _, err := (&hub{t: t, definition: definition}).send(to.Addresses("n1").HTTP, id, "")
			noError(t, err)
		}
		old, archive := operate(t, 1, kinds, secrets), t.TempDir()
		old.SetSecret("hub", hubSecret)
		old.define("sinks", `{"cash": {"http": {"url": "secret:processor", "unknown": "park"}}}`)
		old.define("sources", `{"hub": `+definition+`}`)
		send(old, "held")
		old.backUp(archive)
		open.Store(true)
		awaitBookings("held")
		old.Kill("n1")

		dir, _ := restoreBackup(t, archive)
		restored := operate(t, 1, kinds, on(dir), secrets)
		restored.writ("cluster", "resume", "--wait", "0s")
		send(restored, "new")
		awaitBookings("new")
		if parked := restored.awaitRest(); parked["cash"] != 1 || books.booked["held"] != 1 {
			t.Errorf("parked lanes: %v; bookings: %v", parked, books.booked)
		}
	})
}

// Commands, timers and a source lead to payments. CHAOS_SEED repeats the payments and faults of a run.
func TestRandomRestoresBookNoPaymentTwice(t *testing.T) {
	skipIfShort(t)
	restores := 3
	if os.Getenv("WRIT_LONG") != "" {
		restores = 20
	}
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("CHAOS_SEED"), fmt.Sprint(rand.Uint32())), 10, 64)
	noError(t, err)
	t.Log("seed", seed)
	const backupsOfOneCluster, clustersAtOnce = 10, 2
	var replays, parked atomic.Int64
	var rounds sync.WaitGroup
	slots := make(chan struct{}, clustersAtOnce)
	for first := 0; first < restores; first += backupsOfOneCluster {
		slots <- struct{}{}
		rounds.Go(func() {
			defer func() { <-slots }()
			t.Run(fmt.Sprint("from-", first), func(t *testing.T) {
				lost := payUnderFaults(t, seed+uint64(first), min(backupsOfOneCluster, restores-first))
				var all sync.WaitGroup // they wait more than they work, whatever -parallel says
				defer all.Wait()
				for i, backup := range lost.backups {
					all.Go(func() {
						t.Run(fmt.Sprint(first+i), func(t *testing.T) {
							r, p := lost.restore(t, seed+uint64(first+i), backup)
							replays.Add(int64(r))
							parked.Add(int64(p))
						})
					})
				}
			})
		})
	}
	rounds.Wait()
	t.Logf("%d restores: the processor recognized %d repeated calls, and %d calls were parked", restores, replays.Load(), parked.Load())
	if replays.Load() == 0 {
		t.Error("no call was repeated, so nothing was tested")
	}
}
