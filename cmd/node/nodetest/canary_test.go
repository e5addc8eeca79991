package nodetest_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const memo entity.Name[*v1.Told] = "memo"

// startMemos starts a node, and the workers "healthy" and "canary" with the handlers that define gives them. Its last
// result stops the canary.
func startMemos(t *testing.T, define func(k *entity.Kind[*v1.Told], broken bool)) (m *market, stop func()) {
	t.Helper()
	cluster := startForWorkers(t, 1)
	for _, name := range []string{"healthy", "canary"} {
		k := memo.Kind()
		define(k, name == "canary")
		m = &market{Cluster: cluster, t: t, app: worker.App{Name: "memos", Kinds: []entity.Definer{k}}}
		stop = m.startWorker(name)
	}
	deployApp(t, cluster, m.app)
	return m, stop
}

func TestAnOversizedResultIsAFailureOfItsWorker(t *testing.T) {
	huge := strings.Repeat("x", 4<<20)
	for what, exceed := range map[string]func(state, reply *v1.Told){
		"state": func(state, _ *v1.Told) { state.Text = huge },
		"reply": func(_, reply *v1.Told) { reply.Text = huge },
		"query": func(_, reply *v1.Told) { reply.Text = huge },
	} {
		t.Run(what, func(t *testing.T) {
			virtual.Test(t, func(t *testing.T) {
				m, _ := startMemos(t, func(k *entity.Kind[*v1.Told], broken bool) {
					handler := func(_ *entity.Context, state *v1.Told, _ *v1.Touch) (*v1.Told, error) {
						reply := &v1.Told{}
						if broken {
							exceed(state, reply)
						}
						return reply, nil
					}
					entity.Handle(k, handler)
					entity.NewQuery[*v1.Sum, *v1.Told](memo).Read(k, func(c *entity.Context, state *v1.Told, _ *v1.Sum) (*v1.Told, error) {
						return handler(c, state, nil)
					})
				})
				send := func(id string, attempt int) (err error) {
					if what == "query" {
						_, err = m.Client().Read(t.Context(), string(memo), id, client.ReadOptions{Query: &v1.Sum{}})
					} else {
						_, err = m.Client().Submit(t.Context(), string(memo), id, fmt.Sprint(attempt), &v1.Touch{}, client.SubmitOptions{})
					}
					return err
				}
				var failed []string
				for _, id := range []string{"a", "b"} {
					if send(id, 1) != nil {
						failed = append(failed, id)
					}
				}
				if len(failed) != 1 {
					t.Fatalf("the messages for %q have failed, want one", failed)
				}
				if err := send(failed[0], 2); err != nil {
					t.Errorf("the retry: %v", err)
				}
				_, row, _ := strings.Cut(writ(t, m.Cluster, "apps", "list"), "canary")
				if cells := strings.Fields(row); len(cells) < 5 || cells[4] != "1" {
					t.Errorf("the worker is listed with %q, want one failure", row)
				}
				if told := writ(t, m.Cluster, "explain", "--entity", "memo/"+failed[0]); !strings.Contains(told, "in worker canary") {
					t.Errorf("explain says: %s", told)
				}
			})
		})
	}
}

func TestARejectedPrivateTimerTriesAnotherWorker(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		var accepted, refused atomic.Int32
		m, stopCanary := startMemos(t, func(k *entity.Kind[*v1.Told], broken bool) {
			entity.Handle(k, func(c *entity.Context, state *v1.Told, _ *v1.Touch) (*v1.Told, error) {
				c.SetTimer("due", entity.Timer{Command: &v1.Sum{}})
				return state, nil
			})
			entity.Handle(k, func(c *entity.Context, state *v1.Told, _ *v1.Sum) (*v1.Told, error) {
				isInvalid := strings.HasPrefix(c.ID(), "invalid")
				if isInvalid {
					refused.Add(1)
				}
				if broken || isInvalid {
					return nil, c.Reject(entity.FailedPrecondition, "NO_RATE", "there is no tax rate")
				}
				accepted.Add(1)
				return state, nil
			}, entity.Private())
		})
		fire := func(id string) {
			if _, err := m.Client().Submit(t.Context(), string(memo), id, "k", &v1.Touch{}, client.SubmitOptions{}); err != nil {
				t.Fatal(err)
			}
			<-time.After(10 * time.Second)
		}
		for n := range 4 {
			fire(fmt.Sprint(n))
		}
		if n := accepted.Load(); n != 4 {
			t.Errorf("%d of 4 timers have fired", n)
		}
		fire("invalid-1")
		if n := refused.Swap(0); n != 2 {
			t.Errorf("with two workers, a timer has parked after %d attempts", n)
		}
		stopCanary()
		fire("invalid-2")
		if n := refused.Load(); n != 1 {
			t.Errorf("with one worker, a timer has parked after %d attempts", n)
		}
	})
}
