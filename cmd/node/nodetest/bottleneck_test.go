package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/problem"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

// CPU time is free in virtual time, so these tests make one part of the shop slow. Each such part serves
// shopCapacity orders per second.
const (
	shopCapacity = 10
	orderLimit   = 10 * time.Second

	orders  entity.Name[*v1.Order] = "order"
	bundles entity.Name[*v1.Order] = "bundle"
	stock   entity.Name[*v1.Sum]   = "stock"
)

// shop has orders that reserve stock twice, and then call a vendor. A bundle requests one order.
type shop struct {
	*secured.Cluster
	t      *testing.T
	client *client.Client
	// items is the number of entities of the kind stock. reserve is the work of one reservation, and call that of the
	// vendor, which reports whether it is up.
	items   int
	reserve func()
	call    func() bool

	next, answered, undone, refused, completed atomic.Int64
	callers                                    sync.WaitGroup
}

func newShop(t *testing.T) *shop {
	t.Helper()
	return &shop{t: t, items: 1000, reserve: func() {}, call: func() bool { return true }}
}

func (s *shop) kinds() []entity.Definer {
	items, reserve := stock.Kind(), entity.NewCommand[*v1.Sum, *v1.Sum](stock)
	reserve.Handle(items, func(_ *entity.Context, _, cmd *v1.Sum) (*v1.Sum, error) {
		s.reserve()
		return cmd, nil
	})
	reservation := func(cmd *v1.Order) entity.Request[*v1.Sum] {
		item := fmt.Sprint(cmd.GetAmountMinor() % int64(s.items))
		return reserve.Request(item, &v1.Sum{}).Undo(reserve.Request(item, &v1.Sum{}))
	}

	k, vendor := orders.Kind(), entity.NewSink[*v1.Sum, *v1.Told](orders, "vendor", "")
	vendor.ForSagas(k)
	command := entity.NewCommand[*v1.Order, *v1.Order](orders)
	place := command.Saga(k, orderLimit)
	again, pay, done := entity.NewStep[*v1.Sum](place, "again"), entity.NewStep[*v1.Sum](place, "pay"), entity.NewStep[*v1.Told](place, "done")
	place.Start(func(_ *entity.Context, _, cmd *v1.Order) (*entity.Next, error) {
		return reservation(cmd).Then(again), nil
	})
	again.Handle(func(c *entity.Context, _ *v1.Order, _ *v1.Sum) (*entity.Next, error) {
		return reservation(place.Command(c)).Then(pay), nil
	})
	pay.Handle(func(c *entity.Context, _ *v1.Order, total *v1.Sum) (*entity.Next, error) {
		return vendor.Request(c.ID(), total).Harmless().Then(done), nil
	})
	done.Handle(func(_ *entity.Context, state *v1.Order, _ *v1.Told) (*entity.Next, error) {
		s.completed.Add(1)
		return place.Finish(state), nil
	})
	entity.Handle(k, func(c *entity.Context, _ *v1.Order, cmd *v1.Touch) (*v1.Touch, error) {
		c.SetTimer("place", entity.Timer{After: time.Second, Command: &v1.Order{}})
		return cmd, nil
	})

	parents := bundles.Kind()
	bundle := entity.NewCommand[*v1.Order, *v1.Order](bundles).Saga(parents, orderLimit)
	placed := entity.NewStep[*v1.Order](bundle, "placed")
	bundle.Start(func(c *entity.Context, _, cmd *v1.Order) (*entity.Next, error) {
		return command.Request(c.ID(), cmd).Irreversible().Then(placed), nil
	})
	placed.Handle(func(_ *entity.Context, state, _ *v1.Order) (*entity.Next, error) { return bundle.Finish(state), nil })
	return []entity.Definer{items, k, parents}
}

// start starts one node, and defines the sink with the given settings.
func (s *shop) start(settings string) {
	if s.Cluster == nil {
		s.Cluster = secured.Start(s.t, 1, s.kinds)
	}
	vendor := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost && !s.call() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, "{}")
	}))
	s.t.Cleanup(vendor.Close)
	s.DefineSinks(fmt.Sprintf(`{"vendor": {%s"http": {"url": %q, "key_window": "24h"}}}`, settings, vendor.URL))
	var err error
	s.client, err = client.New(client.Config{Addresses: []string{s.Addresses("n1").GRPC}, Troubled: func(e *client.Error) {
		if e.Details["limit"] != "" {
			s.refused.Add(1)
		}
	}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = s.client.Close() })
}

func (s *shop) order(kind entity.Name[*v1.Order]) {
	n := s.next.Add(1)
	s.callers.Go(func() {
		_, err := s.client.Submit(s.t.Context(), string(kind), fmt.Sprint(n), "k", &v1.Order{AmountMinor: n}, client.SubmitOptions{})
		if _, rejected := errors.AsType[*client.RejectedError](err); rejected {
			s.undone.Add(1)
		} else if err == nil {
			s.answered.Add(1)
		}
	})
}

// offer places orders at a rate. It returns how many per second were answered and undone meanwhile.
func (s *shop) offer(kind entity.Name[*v1.Order], rate float64, seconds int) (answered, undone float64) {
	s.answered.Store(0)
	s.undone.Store(0)
	for range int(rate * float64(seconds)) {
		s.order(kind)
		<-time.After(time.Duration(float64(time.Second) / rate))
	}
	return float64(s.answered.Load()) / float64(seconds), float64(s.undone.Load()) / float64(seconds)
}

func (s *shop) status() string { return writ(s.t, s.Cluster, "cluster", "status", "--json") }

// inTurn returns work that takes the given time, and of which only one piece runs at once.
func inTurn(d time.Duration) func() {
	turn := make(chan struct{}, 1)
	return func() {
		turn <- struct{}{}
		<-time.After(d)
		<-turn
	}
}

func TestSagasCompleteUnderOverload(t *testing.T) {
	const half = time.Second / shopCapacity / 2
	hotEntity := func(s *shop) {
		s.items, s.reserve = 1, inTurn(half)
		s.start("")
	}
	for name, test := range map[string]struct {
		kind       entity.Name[*v1.Order]
		bottleneck string
		start      func(*shop)
	}{
		"entity": {orders, "stock", hotEntity},
		"child":  {bundles, "order", hotEntity},
		"worker": {orders, "stock", func(s *shop) {
			s.reserve = inTurn(half)
			s.Cluster = startApp(s.t, 1, worker.App{Name: "shop", Kinds: s.kinds()})
			s.start("")
		}},
		"sink": {orders, "vendor", func(s *shop) {
			s.call = func() bool {
				<-time.After(2 * time.Second / shopCapacity)
				return true
			}
			s.start(`"concurrency": 2, `)
		}},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			s := newShop(t)
			test.start(s)
			s.offer(test.kind, 3*shopCapacity, 25)
			// The open orders end in waves, and are two seconds of work. So count for much longer than that.
			answered, undone := s.offer(test.kind, 3*shopCapacity, 45)
			t.Logf("per second, %.1f orders are answered and %.1f undone", answered, undone)
			if answered < 0.8*shopCapacity || undone > 0.05*answered {
				t.Error("too few orders complete")
			}
			status := s.status()
			if !strings.Contains(status, problem.SagasRefused) || !strings.Contains(status, `longest for \"`+test.bottleneck) {
				t.Errorf("the problems do not name %s: %s", test.bottleneck, status)
			}
			s.offer(test.kind, shopCapacity/2, 15)
			if answered, _ := s.offer(test.kind, shopCapacity/2, 20); answered < 0.9*shopCapacity/2 {
				t.Errorf("at half of the capacity, %.1f orders per second are answered", answered)
			}
		})
	}
}

func TestSagasThatCanCompleteAreNotRefused(t *testing.T) {
	for name, load := range map[string]func(*shop){
		"a burst": func(s *shop) {
			s.items, s.reserve = 1, inTurn(time.Second/shopCapacity/2)
			s.offer(orders, 4*shopCapacity, 2)
		},
		"slow handlers": func(s *shop) {
			s.reserve = func() { <-time.After(time.Second) }
			s.offer(orders, 1, 5)
			s.offer(orders, 100, 2)
		},
		"a slow vendor": func(s *shop) {
			s.offer(orders, shopCapacity, 2)
			s.call = func() bool {
				<-time.After(8 * time.Second)
				return true
			}
			s.offer(orders, shopCapacity, 12)
		},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			s := newShop(t)
			s.start("")
			load(s)
			s.callers.Wait()
			if refused := s.refused.Load(); refused > 0 || s.completed.Load() != s.next.Load() {
				t.Errorf("%d refusals, and %d of %d orders have completed", refused, s.completed.Load(), s.next.Load())
			}
		})
	}
}

func TestAVendorsOutageIsNoOverload(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.start("")
		s.offer(orders, shopCapacity, 2)
		s.call = func() bool { return false }
		s.offer(orders, shopCapacity, 25)
		if refused := s.refused.Load(); refused > 0 {
			t.Errorf("%d refusals", refused)
		}
	})
}

func TestSagasOfTimersAreDelayed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const timers = 3 * shopCapacity * 10
		s := newShop(t)
		s.items, s.reserve = 1, inTurn(time.Second/shopCapacity/2)
		s.start("")
		for i := range timers {
			if _, err := s.Client().Submit(t.Context(), string(orders), fmt.Sprint(i), "k", &v1.Touch{}, client.SubmitOptions{}); err != nil {
				t.Fatal(err)
			}
			<-time.After(10 * time.Millisecond)
		}
		<-time.After(timers / shopCapacity * time.Second * 5 / 4)
		if s.completed.Load() != timers {
			t.Errorf("%d of %d orders have completed", s.completed.Load(), timers)
		}
	})
}

func TestAFixedPoolOfCallersStarvesNoCall(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const callers, calls, work = 64, 420, 200 * time.Millisecond
		s := newShop(t)
		s.reserve = inTurn(work)
		s.Cluster = startApp(t, 3, worker.App{Name: "shop", Kinds: s.kinds()})
		// The worker serves the nodes in turns. If one node got more of the calls, all callers would end up waiting there.
		<-time.After(10 * time.Second) // the leaderships are balanced
		var ids []string
		for i := 0; len(ids) < calls; i++ {
			if id := fmt.Sprint(i); s.Leader(stock.To(id)) == fmt.Sprint("n", 1+len(ids)%3) {
				ids = append(ids, id)
			}
		}
		for range callers {
			s.callers.Go(func() {
				for n := s.next.Add(1); n <= calls; n = s.next.Add(1) {
					// In order of arrival, a call would wait for callers*work. The oldest call also loses a few random
					// backoffs, which can add as much again. Without seniority, some calls wait longer still.
					ctx, cancel := context.WithTimeout(t.Context(), 3*callers*work)
					if _, err := s.Client().Submit(ctx, string(stock), ids[n-1], "k", &v1.Sum{}, client.SubmitOptions{}); err != nil {
						t.Errorf("call %d: %v", n, err)
					}
					cancel()
				}
			})
		}
		s.callers.Wait()
	})
}
