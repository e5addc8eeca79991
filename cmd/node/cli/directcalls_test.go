package cli

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/services/backup/restore"
	"writ/sharding"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const payers entity.Name[*testingv1.Sum] = "payer"

// routeRig is a cluster whose sagas make one call to the sink "vendor". A saga's command is the id to call, or "delete"
// for one that also deletes its entity. The step after the call takes the time nextStep.
type routeRig struct {
	callRig
	// padding makes a request too large for a direct call.
	padding  string
	nextStep time.Duration
	// These are guarded by mu. peak is the highest number of calls that have run at once.
	calls     []time.Time
	peak      int
	completed map[string]bool
}

// onBothRoutes runs a test with direct calls, and with calls through the ledger.
func onBothRoutes(t *testing.T, test func(*routeRig)) {
	t.Helper()
	t.Parallel()
	for name, padding := range map[string]int{"direct": 0, "ledger": 17 << 10} {
		virtual.Run(t, name, func(t *testing.T) { test(&routeRig{t: t, padding: strings.Repeat("x", padding)}) })
	}
}

// start starts the nodes, and a vendor that does some work before each answer.
func (r *routeRig) start(nodes int, limits string, work func()) {
	server := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodPost {
			return
		}
		r.locked(func() {
			r.calls = append(r.calls, time.Now())
			r.running++
			r.peak = max(r.peak, r.running)
		})
		work()
		r.locked(func() { r.running-- })
		_, _ = io.WriteString(w, "{}")
	}))
	r.t.Cleanup(server.Close)
	r.url = server.URL
	r.completed = map[string]bool{}
	secureIfSeveral(r.t, nodes)
	r.Cluster = startCluster(r.t, nodes, r.kinds)
	r.define(limits, `"unknown": "park"`)
	if nodes > 1 {
		<-time.After(10 * time.Second) // the leaderships are balanced
	}
}

func (r *routeRig) kinds() []entity.Definer {
	k, vendor := payers.Kind(), entity.NewSink[*testingv1.Told, *testingv1.Sum](payers, "vendor", "")
	vendor.ForSagas(k)
	pay := entity.NewCommand[*testingv1.Told, *testingv1.Sum](payers).Saga(k, time.Hour)
	paid := entity.NewStep[*testingv1.Sum](pay, "paid")
	pay.Start(func(_ *entity.Context, state *testingv1.Sum, to *testingv1.Told) (*entity.Next, error) {
		return pay.Reply(state, vendor.Request(to.GetText(), &testingv1.Told{Text: r.padding}).Irreversible().Then(paid)), nil
	})
	paid.Handle(func(c *entity.Context, state, _ *testingv1.Sum) (*entity.Next, error) {
		<-time.After(r.nextStep)
		to := pay.Command(c).GetText()
		r.locked(func() { r.completed[c.ID()+" "+to] = true })
		if to == "delete" {
			c.Delete()
		}
		return pay.Finish(state), nil
	})
	entity.Handle(k, func(c *entity.Context, state, timers *testingv1.Sum) (*testingv1.Sum, error) {
		for i := range timers.GetAmountMinor() {
			c.SetTimer(fmt.Sprint(i), entity.Timer{At: c.Time(), Command: &testingv1.Touch{}})
		}
		return state, nil
	})
	entity.Handle(k, func(_ *entity.Context, state *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		<-time.After(r.nextStep)
		return state, nil
	})
	return []entity.Definer{k}
}

func (r *routeRig) pay(payer, to string) {
	_, err := r.Client().Submit(r.t.Context(), string(payers), payer, to, &testingv1.Told{Text: to}, client.SubmitOptions{})
	noError(r.t, err)
}

// The next steps, and the entity's other work, take longer than a stop waits.
func TestPlannedHandoversLoseNoReplyOfABusyEntity(t *testing.T) {
	const sagas = 40
	for name, handOver := range map[string]func(r *routeRig, leader string){
		"restart": func(r *routeRig, leader string) {
			noError(r.t, r.Node(leader).Stop(r.t.Context()))
			r.Kill(leader)
			r.Restart(leader)
		},
		"drain": func(r *routeRig, leader string) { r.writ("cluster drain "+leader, "exit 0") },
		"split": func(r *routeRig, _ string) {
			shard := sharding.Locate(4, entity.Ref{Tenant: secured.Tenant, Kind: string(payers), ID: "payouts"})
			r.writ(fmt.Sprint("cluster split ", shard), "exit 0")
		},
	} {
		t.Run(name, func(t *testing.T) {
			onBothRoutes(t, func(r *routeRig) {
				answer := make(chan struct{})
				r.nextStep = time.Second
				r.start(3, "", func() { <-answer })
				for i := range sagas {
					r.pay("payouts", fmt.Sprint(i))
				}
				r.await(time.Second, "all calls run", func() bool { return r.running == sagas })
				_, err := r.Client().Submit(r.t.Context(), string(payers), "payouts", "busy", &testingv1.Sum{AmountMinor: sagas}, client.SubmitOptions{})
				noError(r.t, err)
				time.AfterFunc(time.Second, func() { close(answer) })
				handOver(r, r.Leader(payers.To("payouts")))
				r.await(3*time.Minute, "all sagas complete", func() bool { return len(r.completed) == sagas })
				r.await(0, "each call is made once", func() bool { return len(r.calls) == sagas })
			})
		})
	}
}

func TestLimitedSinkServesOneIDFromOneNode(t *testing.T) {
	const sagas = 9
	for _, limit := range []string{"concurrency", "rate"} {
		t.Run(limit, func(t *testing.T) {
			onBothRoutes(t, func(r *routeRig) {
				// Each node's share is one call at a time, or one per second.
				r.start(3, fmt.Sprintf(`%q: 3,`, limit), func() { <-time.After(900 * time.Millisecond) })
				var callers sync.WaitGroup
				for i := range sagas {
					callers.Go(func() { r.pay(fmt.Sprint(i), "account") })
				}
				callers.Wait()
				r.await(time.Minute, "all sagas complete", func() bool { return len(r.completed) == sagas })
				if r.peak > 1 {
					r.t.Errorf("%d calls for one id have run at once", r.peak)
				}
			})
		})
	}
}

func TestExplainSaysThatDirectCallsLeaveNoRecord(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := &routeRig{t: t}
		r.start(1, "", func() { <-time.After(time.Second) })
		r.pay("a", "delete")
		r.writ("explain --entity payer/a --key delete", "it may have taken effect")
		r.await(time.Minute, "the saga completes", func() bool { return len(r.completed) == 1 })
		r.writ("explain --entity vendor/delete", "Nothing is stored", "direct calls leave no record at the sink")
		r.writ("explain --entity payer/a --key delete", "the only record of the saga's direct calls")
	})
}

func TestForcedRecoverySaysThatItCannotListDirectCalls(t *testing.T) {
	t.Parallel()
	for _, forced := range []bool{false, true} {
		var text strings.Builder
		printRestore(&text, &restore.Report{Forced: forced, Sinks: map[string]uint64{"vendor": 0}}, "")
		if strings.Contains(text.String(), "Direct calls of sagas") != forced {
			t.Errorf("forced is %v, and the report says:\n%s", forced, &text)
		}
	}
}
