package actors_test

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const purgeWindow = 2 * time.Second

// purgeKinds are orders, which report each number that they get to the ledger, and are deleted by
// an odd one. The ledger adds up what it hears, and passes the numbers of its commands to orders.
func purgeKinds(options ...entity.KindOption) []entity.Definer {
	order, ledger := entity.NewKind[*num]("order", append(options, entity.Window(purgeWindow))...), entity.NewKind[*num]("ledger")
	report := func(c *entity.Context, s, n *num) error {
		s.Value++
		c.Emit(entity.To("ledger", "all"), n)
		if n.GetValue()%2 == 1 {
			c.Delete()
		}
		return nil
	}
	entity.Handle(order, func(c *entity.Context, s, n *num) (*num, error) { return s, report(c, s, n) })
	entity.Handle(order, func(c *entity.Context, s *num, _ *text) (*num, error) {
		c.SetTimer("reminder", entity.Timer{After: time.Hour, Command: &num{}})
		return s, nil
	})
	entity.On(order, report)
	entity.Handle(ledger, func(c *entity.Context, s, n *num) (*num, error) {
		c.Emit(entity.To("order", fmt.Sprint(n.GetValue()/2%purgeOrders)), n)
		return s, nil
	})
	entity.On(ledger, func(_ *entity.Context, s, n *num) error {
		s.Value += n.GetValue()
		return nil
	})
	return []entity.Definer{order, ledger}
}

const purgeOrders = 4

// insist retries a command as a client would: a purge may cost it an attempt.
func (w *world) insist(to entity.Ref, key string, n int64) {
	w.t.Helper()
	for range 1000 {
		if _, err := w.submit(submitted{ref: to, key: key, command: &num{Value: n}}); err == nil {
			return
		}
		pause(100 * time.Millisecond)
	}
	w.t.Fatalf("%v does not take %d", to, n)
}

// leftovers counts the records of all shards.
func (w *world) leftovers() (entities, lanes, marks int) {
	w.t.Helper()
	for _, store := range w.stores {
		audit, e1 := store.Audit(w.t.Context())
		l, e2 := store.LanesOf(persistence.EveryLane, persistence.LaneName{}, 1000)
		m, e3 := store.MarksAfter(persistence.LaneName{}, 1000)
		if err := errors.Join(e1, e2, e3); err != nil || len(audit.Findings) > 0 {
			w.t.Fatal(err, audit)
		}
		entities, lanes, marks = entities+int(audit.Entities), lanes+len(l), marks+len(m)
	}
	return entities, lanes, marks
}

// hostileNetwork loses requests and answers, and keeps every request to deliver it again at any time.
type hostileNetwork struct {
	w *world

	mu     sync.Mutex
	random *rand.Rand
	sent   []*nodev1.DeliverRequest
	events map[string]int64 // by id
}

func (n *hostileNetwork) carry(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
	n.mu.Lock()
	n.sent = append(n.sent, req)
	luck := n.random.IntN(8)
	for _, row := range req.GetRows() {
		if req.GetPurge() != nil || row.GetSource().GetKind() == outlet.Kind || sink.IsPoll(row) {
			break
		}
		id, value := fmt.Sprint(row.GetSource().GetKind(), row.GetSource().GetId(), "/", row.GetSequence()), numberOf(n.w.t, row.GetEvent().GetData())
		if before, seen := n.events[id]; seen && before != value {
			n.w.t.Errorf("the events %d and %d have the id %s", before, value, id)
		}
		n.events[id] = value
	}
	n.mu.Unlock()
	if luck == 0 {
		return nil, errors.New("the request is lost")
	}
	answer, err := deliver()
	if luck == 1 {
		return nil, errors.New("the answer is lost")
	}
	return answer, err
}

func numberOf(tb testing.TB, data []byte) int64 {
	tb.Helper()
	a := pack(tb, &num{})
	a.Value = data
	return unpack(tb, a)
}

// replay delivers all earlier requests again, from one on.
func (n *hostileNetwork) replay(last int) {
	n.mu.Lock()
	sent := n.sent[max(0, len(n.sent)-last):]
	n.mu.Unlock()
	for _, req := range sent {
		_, _ = n.w.rt.Deliver(n.w.t.Context(), req)
	}
}

// Orders are deleted, purged and used again while leaders change, and while every request that was
// ever sent may arrive again. Each event is applied once, no two share an id, and nothing is left.
func TestPurgeUnderLateCopies(t *testing.T) {
	t.Parallel()
	for seed := range uint64(9) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				w := newWorld(t, worldConfig{shards: 3, kinds: purgeKinds(entity.PurgeDeleted()), generation: purgeWindow / 24, change: func(c *actors.Config) {
					c.Window = func(string) time.Duration { return purgeWindow }
				}})
				random := rand.New(rand.NewPCG(seed, 0))
				network := &hostileNetwork{w: w, random: rand.New(rand.NewPCG(seed, 1)), events: map[string]int64{}}
				w.transport.set(network.carry)
				ledger, sum := ref("ledger", "all"), int64(0)
				for step := range int64(80) {
					n := 2*step + int64(min(random.IntN(3), 1))
					to := ref("order", fmt.Sprint(random.IntN(purgeOrders)))
					if random.IntN(3) == 0 {
						to = ledger
					}
					w.insist(to, fmt.Sprint(step), n)
					sum += n
					if seed < 6 && to != ledger {
						w.queueLane(to, ledger)
					}
					pause(time.Duration(random.Int64N(int64(2 * purgeWindow))))
					if shard := random.IntN(15); shard < 3 {
						w.leaderships[shard].end(nil)
						w.lead(shard)
					}
					network.replay(40)
				}
				pause(time.Minute)
				for i := range purgeOrders {
					w.insist(ref("order", fmt.Sprint(i)), "last", 1)
					sum++
				}
				pause(2 * time.Minute)
				network.replay(len(network.sent))
				if got, _ := w.read(ledger); got != sum {
					t.Errorf("the ledger has %d, want %d", got, sum)
				}
				if entities, lanes, marks := w.leftovers(); entities != 1 || lanes+marks != 0 {
					t.Errorf("%d entities, %d lanes and %d marks are left; want the ledger alone", entities, lanes, marks)
				}
				if removed := w.metrics.get("purge_steps REMOVE_LANE") + w.metrics.get("idle_lanes_removed source"); removed < 4*purgeOrders {
					t.Errorf("only %d lanes were removed: too few began again", removed)
				}
			})
		})
	}
}

func TestPurgeWaitsForTheWindowAndTheEvents(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.PurgeDeleted())})
		order := ref("order", "1")
		w.must(order, "first", &num{Value: 1})
		pause(purgeWindow - time.Millisecond)
		if _, rec := w.stored(order); !rec.GetDeleted() {
			t.Errorf("within the window the record is %v", rec)
		}
		w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
			return nil, errors.New("down")
		})
		w.must(order, "second", &num{Value: 3})
		pause(10 * purgeWindow)
		if _, rec := w.stored(order); rec.GetVersion() != 2 || w.lane(order, ref("ledger", "all")).GetNumbered() != 2 {
			t.Errorf("while an event waits the record is %v", rec)
		}
		w.transport.set(nil)
		pause(10 * purgeWindow)
		if got, _ := w.read(ref("ledger", "all")); got != 4 {
			t.Errorf("the ledger has %d", got)
		}
		w.insist(order, "third", 2)
		if _, version := w.read(order); version != 1 {
			t.Errorf("after the purge the id begins at version %d", version)
		}
	})
}

func TestDeletedEntitiesStayWithoutTheOption(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWorld(t, worldConfig{kinds: purgeKinds()})
		w.must(ref("order", "1"), "k", &num{Value: 1})
		pause(10 * purgeWindow)
		if entities, lanes, marks := w.leftovers(); entities != 2 || lanes+marks != 0 {
			t.Errorf("%d entities, %d lanes and %d marks are left", entities, lanes, marks)
		}
	})
}

func TestIdleEntitiesExpire(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		const idle = time.Minute
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.ExpireIdle(idle))})
		unused, used, waiting := ref("order", "unused"), ref("order", "used"), ref("order", "waiting")
		w.must(unused, "k", &num{Value: 2})
		w.must(waiting, "k", &text{})
		for i := range 4 {
			w.must(used, fmt.Sprint(i), &num{Value: 2})
			if value, _ := w.read(unused); (value == 0) != (i >= 2) {
				t.Errorf("after %v the unused entity has %d", time.Duration(i)*idle*2/3, value)
			}
			pause(idle * 2 / 3)
		}
		for order, deleted := range map[entity.Ref]bool{unused: true, used: false, waiting: false} {
			if _, rec := w.stored(order); rec.GetDeleted() != deleted {
				t.Errorf("%v: %v", order, rec)
			}
		}
	})
}

func TestNothingExpiresWhileARestoreHoldsTimers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		var held atomic.Bool
		held.Store(true)
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.ExpireIdle(time.Minute)), change: func(c *actors.Config) {
			c.Restore = func() *nodev1.Restore { return &nodev1.Restore{Epoch: 1, CutAt: 1, TimersHeld: held.Load()} }
		}})
		order := ref("order", "1")
		w.must(order, "k", &num{Value: 2})
		for _, want := range []bool{false, true} {
			pause(2 * time.Minute)
			if _, rec := w.stored(order); rec.GetDeleted() != want {
				t.Errorf("held: %t, and the record is %v", held.Load(), rec)
			}
			held.Store(false)
		}
	})
}

// slowPlan calls a function when a purge pass has found entities that are due.
type slowPlan struct {
	actors.Store

	found func()
}

func (s slowPlan) QueuedLanes(source, destination entity.Ref, limit int, yield func(source, destination entity.Ref)) error {
	found := false
	err := s.Store.QueuedLanes(source, destination, limit, func(source, destination entity.Ref) {
		found = true
		yield(source, destination)
	})
	if found {
		s.found()
	}
	return err
}

// The fence also covers an event that is delivered after its lane's pass has begun.
func TestPurgeFencesADeliveryDuringThePass(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		var up atomic.Bool
		var delivered atomic.Pointer[nodev1.DeliverRequest]
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.PurgeDeleted()), wrap: func(s actors.Store) actors.Store {
			return slowPlan{s, func() {
				up.Store(true)
				pause(time.Second)
			}}
		}})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if !up.Load() {
				return nil, errors.New("down")
			}
			delivered.CompareAndSwap(nil, req)
			return deliver()
		})
		w.must(ref("order", "1"), "k", &num{Value: 1})
		w.queueLane(ref("order", "1"), ref("ledger", "all"))
		pause(10 * purgeWindow)
		if entities, lanes, marks := w.leftovers(); entities != 1 || lanes+marks != 0 {
			t.Fatalf("%d entities, %d lanes and %d marks are left; want the ledger alone", entities, lanes, marks)
		}
		_, _ = w.rt.Deliver(t.Context(), delivered.Load())
		if got, _ := w.read(ref("ledger", "all")); got != 1 {
			t.Errorf("after a late copy the ledger has %d, want 1", got)
		}
	})
}

// A late copy of the request to remove a mark is confirmed, and changes nothing.
func TestLatePurgeKeepsTheMarkOfANewLane(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		order, ledger := ref("order", "1"), ref("ledger", "all")
		var removal, delivery atomic.Pointer[nodev1.DeliverRequest]
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.PurgeDeleted())})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			switch {
			case req.GetPurge().GetStep() == recordv1.Purge_REMOVE_MARK:
				removal.Store(req)
			case req.GetPurge() == nil:
				delivery.Store(req)
			}
			return deliver()
		})
		w.must(order, "old", &num{Value: 1})
		pause(time.Second)
		w.queueLane(order, ledger)
		pause(10 * purgeWindow)
		w.must(order, "new", &num{Value: 2})
		pause(time.Second)
		_, err := w.rt.Deliver(t.Context(), removal.Load())
		noError(t, err)
		_, _ = w.rt.Deliver(t.Context(), delivery.Load())
		if got, _ := w.read(ledger); got != 3 {
			t.Errorf("after late copies the ledger has %d, want 3", got)
		}
	})
}

// The source has seen the old lane, and begins the new one with more rows than the old one had.
func TestPurgedLaneBeginsAgainWithSeveralRows(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		shop, order := ref("shop", "1"), ref("order", "1")
		shops := entity.NewKind[*num](shop.Kind)
		entity.Handle(shops, func(c *entity.Context, s, n *num) (*num, error) {
			for range n.GetValue() {
				c.Emit(entity.To(order.Kind, order.ID), &num{Value: 1})
			}
			return s, nil
		})
		w := newWorld(t, worldConfig{kinds: append(purgeKinds(entity.PurgeDeleted()), shops)})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetPurge().GetStep() == recordv1.Purge_REMOVE_MARK {
				return nil, errors.New("down")
			}
			return deliver()
		})
		w.must(shop, "first", &num{Value: 1})
		pause(time.Second)
		w.queueLane(shop, order)
		pause(5 * purgeWindow)
		w.leaderships[0].end(nil)
		w.lead(0)
		if _, err := w.submit(submitted{ref: shop, key: "second", command: &num{Value: 2}}); err == nil {
			t.Fatal("a closed lane has taken rows")
		}
		w.transport.set(nil)
		w.insist(shop, "second", 2)
		pause(10 * purgeWindow)
		if got, _ := w.read(ref("ledger", "all")); got != 3 {
			t.Errorf("the ledger has %d, want 3; the lane is %v", got, w.lane(shop, order))
		}
	})
}

// A pass saw a mark of a sink's entity, which is removed before the pass commits its step.
func TestSinkEntityStaysDueAfterItsLastMark(t *testing.T) {
	t.Parallel()
	w := newSinkWorld(t, keyedSink, func(int, http.ResponseWriter, *http.Request) int { return http.StatusCreated })
	w.must(teller, "k", &text{Value: "out/1"})
	w.drained(teller, outlet, 1)
	before, _ := w.stores[0].Entity(outlet)
	for _, step := range []*recordv1.Purge{
		{Step: recordv1.Purge_REMOVE_MARK, Other: model.RecordRef(teller), Number: 1, Fence: []byte{1}, SourceLast: math.MaxUint64, Due: math.MaxInt64},
		{Step: recordv1.Purge_RESCHEDULE, Number: before.GetVersion()},
	} {
		step.Entity = model.RecordRef(outlet)
		done := make(chan error, 1)
		w.leaderships[0].Propose(&recordv1.Record{Body: &recordv1.Record_Purge{Purge: step}}, func(err error) { done <- err })
		noError(t, <-done)
	}
	if rec, err := w.stores[0].Entity(outlet); rec.GetDue() == 0 {
		t.Errorf("the entity has left the queue, and would stay forever: %v, %v", rec, err)
	}
}

// vanishingClaim lists a claim that is gone by the next read.
type vanishingClaim struct{ actors.Store }

func (s vanishingClaim) TimersNamed(of entity.Ref, prefix string, length int) ([]string, error) {
	if prefix == model.ClaimPrefix {
		return []string{prefix}, nil
	}
	return s.Store.TimersNamed(of, prefix, length)
}

func TestTimerPreventsExpiryWhileAClaimIsRemoved(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: purgeKinds(entity.ExpireIdle(time.Minute)), wrap: func(s actors.Store) actors.Store { return vanishingClaim{s} }})
		order := ref("order", "1")
		w.must(order, "k", &text{})
		pause(3 * time.Minute)
		if _, rec := w.stored(order); rec == nil || rec.GetDeleted() {
			t.Errorf("the record is %v", rec)
		}
	})
}

// queueLane queues a lane for closing, as the data of formats 4 and 5 can hold it.
func (w *world) queueLane(source, destination entity.Ref) {
	step := &recordv1.Purge{Step: recordv1.Purge_QUEUE_LANE, Entity: model.RecordRef(source), Other: model.RecordRef(destination)}
	done := make(chan error, 1)
	w.leaderships[w.shard(source)].Propose(&recordv1.Record{Body: &recordv1.Record_Purge{Purge: step}}, func(err error) { done <- err })
	noError(w.t, <-done)
}
