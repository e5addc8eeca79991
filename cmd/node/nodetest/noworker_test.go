package nodetest_test

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/problem"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

func TestABacklogKeepsItsOrderWithoutAWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const old, all = 30, 40
		started := make(chan string, 2*all)
		m := startMarket(t, 1, parks, func(call worker.SinkCall, request string) (string, error) {
			if call.Attempt != 1 || call.InDoubt {
				t.Errorf("a call that has only waited is %+v", call)
			}
			started <- call.ID
			return sleeps(call, request)
		})
		m.app.Functions[0] = m.app.Functions[0].Limit(1)
		stop := m.startWorker("old")
		for i := range all {
			if i == old {
				stop()
				<-time.After(40 * time.Second)
				m.wantStatus(problem.SinkFailing, true)
				m.wantStatus(problem.EventsDelayed, true)
				before := len(started)
				m.startWorker("new")
				if len(started) == before {
					t.Error("the backlog has not started with its worker")
				}
			}
			m.buy(fmt.Sprintf("%02d", i), "500ms")
			<-time.After(time.Millisecond)
		}
		<-time.After(25 * time.Second)
		var order []string
		for len(started) > 0 {
			order = append(order, <-started)
		}
		if len(order) != all || !slices.IsSorted(order) {
			t.Errorf("the calls ran in the order %v", order)
		}
		m.wantStatus(`"code"`, false)
	})
}

// addNeighbor deploys and starts another app with a function for the sink "pay". Its result makes a call, and returns
// a channel that gets a value when that runs.
func (m *market) addNeighbor() (call func(id string) <-chan struct{}) {
	const gift entity.Name[*v1.Told] = "gift"
	k, ran := gift.Kind(), make(chan struct{}, 16)
	pay := entity.NewSink[*v1.Told, *v1.Told](gift, "pay", `{"worker": {`+parks+`}}`)
	pay.ForSagas(k)
	saga := entity.NewCommand[*v1.Told, *v1.Told](gift).Saga(k, 0)
	paid := entity.NewStep[*v1.Told](saga, "paid")
	saga.Start(func(c *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
		return saga.Reply(state, pay.Request(c.ID(), cmd).Harmless().Then(paid)), nil
	})
	paid.Handle(func(_ *entity.Context, state, _ *v1.Told) (*entity.Next, error) { return saga.Finish(state), nil })
	function := worker.Function(pay, func(_ context.Context, _ worker.SinkCall, request *v1.Told) (*v1.Told, error) {
		ran <- struct{}{}
		return request, nil
	})
	neighbor := &market{Cluster: m.Cluster, t: m.t, app: worker.App{Name: "gifts", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{function}}}
	neighbor.startWorker("neighbor")
	deployApp(m.t, m.Cluster, neighbor.app)
	return func(id string) <-chan struct{} {
		if _, err := m.Client().Submit(m.t.Context(), string(gift), id, "k", &v1.Told{}, client.SubmitOptions{}); err != nil {
			m.t.Fatal(err)
		}
		return ran
	}
}

func TestCallsWithoutAWorkerDelayNoOtherFunction(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const buyers = 50
		backlog := 300
		if os.Getenv("WRIT_LONG") != "" {
			backlog = 4000
		}
		m := startMarket(t, 1, parks, sleeps)
		give := m.addNeighbor()
		stop := m.startWorker("old")
		writ(t, m.Cluster, "sinks", "pause", "pay")
		var buying sync.WaitGroup
		for first := range buyers {
			buying.Go(func() {
				for i := first; i < backlog; i += buyers {
					m.buy(fmt.Sprint(i), "1ms")
				}
			})
		}
		buying.Wait()
		stop()
		writ(t, m.Cluster, "sinks", "resume", "pay")
		for i := range 6 {
			<-time.After(7 * time.Second)
			select {
			case <-give(fmt.Sprint("gift", i)):
			case <-time.After(time.Second):
				t.Fatalf("call %d of the other app waits", i)
			}
		}
		if lanes := writ(t, m.Cluster, "lanes", "list"); !strings.Contains(lanes, "no worker") {
			t.Errorf("the lanes do not say why they wait: %.500s", lanes)
		}
		m.startWorker("new")
		<-time.After(20 * time.Second)
		for i := range backlog {
			if runs := m.runs(fmt.Sprint(i)); len(runs) != 1 || runs[0].Attempt != 1 {
				t.Fatalf("call %d has the runs %+v", i, runs)
			}
		}
	})
}

func TestFunctionsOfOneSinkShareItsOrder(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, sleeps)
		give := m.addNeighbor()
		m.DefineSinks(`{"pay": {"concurrency": 1}}`)
		m.startWorker("w1")
		for i := range 5 {
			m.buy(fmt.Sprint(i), "1s")
			<-time.After(time.Millisecond)
		}
		<-give("gift")
		if len(m.runs("4")) == 0 {
			t.Error("a new call has passed older ones")
		}
	})
}

func TestExplainNamesAMissingWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, sleeps)
		stop := m.startWorker("only")
		m.buy("a", "1ms")
		for _, missing := range []bool{false, true} {
			told := writ(t, m.Cluster, "explain", "--entity", "purchase/a")
			if strings.Contains(told, "No worker of app market is connected to n1") != missing {
				t.Errorf("the worker is missing: %t, but explain says: %s", missing, told)
			}
			stop()
		}
	})
}

func TestFailuresNameTheirWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := startMarket(t, 1, parks, sleeps)
		m.startWorker("canary-7")
		m.buy("a", "not a duration")
		<-time.After(time.Second)
		if told := writ(t, m.Cluster, "explain", "--entity", "purchase/a"); !strings.Contains(told, "in worker canary-7") {
			t.Errorf("explain says: %s", told)
		}
		_, row, _ := strings.Cut(writ(t, m.Cluster, "apps", "list"), "canary-7")
		if cells := strings.Fields(row); len(cells) != 5 || !slices.Equal(cells[2:], []string{"1", "2", "1"}) {
			t.Errorf("the worker is listed with %q, want one node, two tasks and one failure", row)
		}
	})
}

func TestAnInvalidResultIsAFailureOfItsWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const note entity.Name[*v1.Told] = "note"
		m := startMarket(t, 1, parks, sleeps)
		for name, id := range map[string]string{"healthy": "a", "canary-1": "", "canary-2": ""} {
			k := note.Kind()
			mail := entity.NewSink[*v1.Told, *v1.Told](note, "mail", "{}")
			mail.ForSagas(k)
			saga := entity.NewCommand[*v1.Told, *v1.Told](note).Saga(k, 0)
			sent := entity.NewStep[*v1.Told](saga, "sent")
			saga.Start(func(_ *entity.Context, state, cmd *v1.Told) (*entity.Next, error) {
				return saga.Reply(state, mail.Request(id, cmd).Harmless().Then(sent)), nil
			})
			sent.Handle(func(_ *entity.Context, state, _ *v1.Told) (*entity.Next, error) { return saga.Finish(state), nil })
			m = &market{Cluster: m.Cluster, t: t, app: worker.App{Name: "notes", Kinds: []entity.Definer{k}}}
			m.startWorker(name)
		}
		deployApp(t, m.Cluster, m.app)
		// By turns alone, each of these commands would always meet the same worker.
		succeeded, failures := map[int]bool{}, 0
		for n := range 9 {
			if _, err := m.Client().Submit(t.Context(), string(note), fmt.Sprint(n%3), fmt.Sprint(n), &v1.Told{}, client.SubmitOptions{}); err != nil {
				failures++
			} else {
				succeeded[n%3] = true
			}
		}
		listed := 0
		for row := range strings.Lines(writ(t, m.Cluster, "apps", "list")) {
			if cells := strings.Fields(row); strings.Contains(row, "canary-") {
				n, _ := strconv.Atoi(cells[len(cells)-1])
				listed += n
			}
		}
		if len(succeeded) != 3 || failures == 0 || listed != failures {
			t.Errorf("%d of 3 commands have succeeded, and %d of %d failures are listed", len(succeeded), listed, failures)
		}
	})
}
