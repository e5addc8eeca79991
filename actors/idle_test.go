package actors_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/format"
	"writ/base/format/former"
	"writ/base/model"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const (
	idleWindow = 2 * time.Second
	// idleTime is long enough for both ends of an idle lane to be removed.
	idleTime = 5 * idleWindow
	wallets  = 8
)

// newWalletWorld starts a world of wallets. A command n sends the amount n to wallet n % wallets, which
// rejects it if it is negative.
func newWalletWorld(t *testing.T, c worldConfig) *world {
	t.Helper()
	k := entity.NewKind[*num]("wallet", entity.Window(idleWindow))
	entity.Handle(k, func(c *entity.Context, s, n *num) (*num, error) {
		c.Emit(entity.To("wallet", wallet(n.GetValue()).ID), n)
		return s, nil
	})
	entity.On(k, func(_ *entity.Context, s, n *num) error {
		if n.GetValue() < 0 {
			return errors.New("the amount is negative")
		}
		s.Value += n.GetValue()
		return nil
	})
	c.kinds, c.generation = []entity.Definer{k}, idleWindow/8
	return newWorld(t, c)
}

func wallet(n int64) entity.Ref { return ref("wallet", fmt.Sprint(max(n, -n)%wallets)) }

func (w *world) wantLeftovers(lanes, marks int) {
	w.t.Helper()
	if _, l, m := w.leftovers(); l != lanes || m != marks {
		w.t.Fatalf("%d lanes and %d marks are left, want %d and %d", l, m, lanes, marks)
	}
}

func (w *world) wantBalance(of entity.Ref, want int64) {
	w.t.Helper()
	if got, _ := w.read(of); got != want {
		w.t.Errorf("%v has the balance %d, want %d", of, got, want)
	}
}

// Lanes are removed and opened again while leaders change, and while every request that was ever sent may
// arrive again. No command is refused, each event is applied once, and nothing is left after any round.
func TestIdleLanesUnderLateCopies(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				w, random := newWalletWorld(t, worldConfig{shards: 3}), rand.New(rand.NewPCG(seed, 0))
				network := &hostileNetwork{w: w, random: rand.New(rand.NewPCG(seed, 1)), events: map[string]int64{}}
				w.transport.set(network.carry)
				want, sent := map[entity.Ref]int64{}, uint64(0)
				for range 3 {
					for range 40 {
						from := wallet(random.Int64N(3))
						for range 1 + random.IntN(3) {
							sent++
							n := int64(sent)*wallets + random.Int64N(4)
							w.must(from, fmt.Sprint(n), &num{Value: n})
							want[wallet(n)] += n
						}
						if shard := random.IntN(20); shard < 3 {
							w.leaderships[shard].end(nil)
							w.lead(shard)
						}
						pause(time.Duration(random.Int64N(int64(idleWindow))))
						network.replay(60)
					}
					pause(4 * idleTime)
					network.replay(len(network.sent))
					for to, sum := range want {
						w.wantBalance(to, sum)
					}
					w.wantLeftovers(0, 0)
				}
				var numbered, applied uint64
				for _, store := range w.stores {
					audit, _ := store.Audit(t.Context()) // leftovers has checked the error
					numbered, applied = numbered+audit.Numbered, applied+audit.Applied
				}
				if numbered != sent || applied != sent {
					t.Errorf("the audit counts %d events emitted and %d applied, want %d", numbered, applied, sent)
				}
				if removed := w.metrics.get("idle_lanes_removed destination"); removed < 50 {
					t.Errorf("only %d marks were removed: too few lanes began again", removed)
				}
			})
		})
	}
}

// The source removes its end without the destination, and takes commands all the while.
func TestIdleLanesWhileTheDestinationIsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWalletWorld(t, worldConfig{})
		w.must(wallet(0), "first", &num{Value: 1})
		pause(idleWindow / 2)
		w.wantLeftovers(1, 1)
		w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
			return nil, errors.New("the network is down")
		})
		pause(idleTime)
		w.wantLeftovers(0, 1)
		w.must(wallet(0), "other", &num{Value: 2})
		w.must(wallet(0), "second", &num{Value: 9})
		pause(idleTime)
		w.wantLeftovers(2, 1)
		w.transport.set(nil)
		pause(idleTime)
		w.wantBalance(wallet(1), 10)
		w.wantLeftovers(0, 0)
	})
}

// A mark stays while its lane is stored, because the source may send an event again whose answer was lost.
func TestIdleMarkOutlivesItsLane(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWalletWorld(t, worldConfig{change: func(c *actors.Config) { c.Retry = actors.Retry{First: time.Second, Most: time.Second} }})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			answer, err := deliver()
			if req.GetPurge() == nil {
				return nil, errors.New("the answer is lost")
			}
			return answer, err
		})
		w.must(wallet(0), "first", &num{Value: 1})
		pause(2 * idleTime)
		w.wantBalance(wallet(1), 1)
		w.wantLeftovers(1, 1)
	})
}

// A shard answers only for its own entities, and only while it can confirm that it leads.
func TestIdleQuestionNeedsTheOwnersLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWalletWorld(t, worldConfig{shards: 2})
		own, foreign := wallet(0), wallet(1)
		for i := int64(2); w.shard(foreign) == w.shard(own); i++ {
			foreign = wallet(i)
		}
		req := &nodev1.DeliverRequest{
			Shard: w.shard(own),
			Rows:  []*recordv1.Row{{Source: model.RecordRef(foreign), Destination: model.RecordRef(own), LaneSequence: 1}},
			Purge: &recordv1.Purge{Step: recordv1.Purge_FIND_REMOVED_LANES, Lanes: []*recordv1.IdleLane{
				{Source: model.RecordRef(own), Destination: model.RecordRef(foreign), Position: 1},
				{Source: model.RecordRef(foreign), Destination: model.RecordRef(own), Position: 1},
			}},
		}
		answer, err := w.rt.Deliver(t.Context(), req)
		if lanes := answer.GetPurge().GetLanes(); err != nil || len(lanes) != 1 || model.RefOf(lanes[0].GetSource()) != own {
			t.Errorf("the shard reports %v as removed (%v), want its own lane alone", lanes, err)
		}
		leadership := w.leaderships[w.shard(own)]
		leadership.hold()
		time.AfterFunc(time.Second, func() { leadership.end(nil) })
		if answer, err := w.rt.Deliver(t.Context(), req); err == nil {
			t.Errorf("a deposed leader answered %v", answer)
		}
	})
}

// The first event of a lane that has begun again can be refused, park its lane, and be skipped.
func TestIdleLaneBeginsAgainWithARefusedEvent(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, from, to := newWalletWorld(t, worldConfig{}), wallet(0), wallet(1)
		w.must(from, "first", &num{Value: 1})
		w.must(from, "other", &num{Value: 2})
		pause(idleTime)
		w.wantLeftovers(0, 0)
		w.must(from, "refused", &num{Value: -1})
		w.must(from, "last", &num{Value: 9})
		pause(idleTime)
		if lane := w.lane(from, to); lane.GetStatus() != recordv1.Lane_PARKED || lane.GetBase() != 2 || lane.GetAttempts() == 0 {
			t.Fatalf("the lane is %v, want it parked after position 2", lane)
		}
		for _, update := range []*recordv1.LaneUpdate{
			{Change: &recordv1.LaneUpdate_Skip{Skip: 3}}, {Change: &recordv1.LaneUpdate_Resume{Resume: true}},
		} {
			update.Source, update.Destination = model.RecordRef(from), model.RecordRef(to)
			if err := w.rt.UpdateLane(t.Context(), 0, update); err != nil {
				t.Fatal(err)
			}
		}
		pause(idleTime)
		w.wantBalance(to, 10)
		w.wantLeftovers(0, 0)
	})
}

// An activation that remembers a lane's position goes on from there, although the lane has been removed.
func TestIdleLaneOfABusyEntity(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWalletWorld(t, worldConfig{})
		for round := range 3 {
			w.must(wallet(0), fmt.Sprint(round), &num{Value: 1})
			for i := range 40 {
				w.must(wallet(0), fmt.Sprint(round, "-", i), &num{Value: 2})
				pause(idleTime / 40)
			}
			w.wantLeftovers(1, 1)
		}
		w.wantBalance(wallet(1), 3)
	})
}

// staleLanes reports every lane as absent while it is set, as the store does after a removal.
type staleLanes struct {
	actors.Store
	removed *atomic.Bool
}

func (s staleLanes) Lane(source, destination entity.Ref) (*recordv1.Lane, error) {
	if s.removed.Load() {
		return nil, nil //nolint:nilnil // the store's answer for an absent lane
	}
	return s.Store.Lane(source, destination)
}

// A relay that has an event in memory does not send it if the store has no lane for it any more.
func TestIdleLaneIsNotSentFromMemory(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		var removed atomic.Bool
		w := newWalletWorld(t, worldConfig{wrap: func(s actors.Store) actors.Store { return staleLanes{s, &removed} }})
		for i := range 3 { // the relay of an entity that emits repeatedly stays
			w.must(wallet(0), fmt.Sprint(i), &num{Value: 1})
			pause(100 * time.Millisecond)
		}
		removed.Store(true)
		w.must(wallet(0), "last", &num{Value: 1})
		pause(100 * time.Millisecond)
		w.wantBalance(wallet(1), 3)
	})
}

func TestIdleLanesOfAnEarlierFormat(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w := newWalletWorld(t, worldConfig{format: former.IdleLanes - 1})
		w.must(wallet(0), "first", &num{Value: 1})
		pause(time.Second)
		w.wantLeftovers(1, 1)
		w.format.Store(format.Max)
		pause(idleTime)
		w.wantLeftovers(0, 0)
		w.must(wallet(0), "second", &num{Value: 9})
		pause(time.Second)
		w.wantBalance(wallet(1), 10)
	})
}

// bank is a receiver that recognizes no repetition, and takes the given time for each call.
type bank struct {
	t     *testing.T
	delay time.Duration
	mu    sync.Mutex
	seen  map[string]bool
	calls int
}

func (*bank) Promise() connectors.Promise { return connectors.Promise{Timeout: time.Hour} }
func (*bank) Check(context.Context) error { return nil }
func (*bank) Close()                      {}

func (b *bank) Send(_ context.Context, events []connectors.Event) (results []connectors.Result) {
	b.mu.Lock()
	for _, e := range events {
		for _, name := range []string{e.ID, e.IdempotencyKey, fmt.Sprint(e.SourceKind, e.SourceID, " at ", e.Sequence)} {
			if b.seen[name] {
				b.t.Errorf("the receiver gets %q twice", name)
			}
			b.seen[name] = true
		}
		b.calls, results = b.calls+1, append(results, connectors.Result{Outcome: connectors.Taken})
	}
	delay := b.delay
	b.mu.Unlock()
	pause(delay)
	return results
}

// newBankWorld has payers, buyers and carts. The command n calls the sink under the key n % 5, or asks a payer
// if n is negative. A payer counts the answers, a buyer is deleted and purged, and a cart expires.
// A crate expires while it has more lanes than a purge pass reads at once.
func newBankWorld(t *testing.T, c worldConfig) (*world, *bank) {
	t.Helper()
	for name, options := range map[string][]entity.KindOption{
		"payer": nil, "buyer": {entity.PurgeDeleted()}, "cart": {entity.ExpireIdle(time.Minute)},
		"crate": {entity.ExpireIdle(time.Minute)},
	} {
		k := entity.NewKind[*num](name, options...)
		entity.Handle(k, func(c *entity.Context, s, n *num) (*num, error) {
			to := outlet.Kind
			if n.GetValue() < 0 {
				to = "payer"
			}
			c.Emit(entity.To(to, fmt.Sprint(n.GetValue()%5)), n)
			for i := 0; name == "crate" && i < 300; i++ { // these lanes sort first, and bring no answer
				c.Emit(entity.To("buyer", fmt.Sprint(i)), &sinkv1.Answer{})
			}
			return s, nil
		})
		entity.On(k, func(c *entity.Context, _, _ *num) error {
			c.Emit(entity.To(c.Source().Kind, c.Source().ID), &sinkv1.Answer{})
			return nil
		})
		entity.On(k, func(c *entity.Context, s *num, _ *sinkv1.Answer) error {
			s.Value++
			if name == "buyer" {
				c.Delete()
			}
			return nil
		})
		c.kinds = append(c.kinds, k)
	}
	w, b := &sinkWorld{}, &bank{t: t, seen: map[string]bool{}}
	w.meta.Store(&nodev1.MetaState{ClusterId: "test", ActiveFormat: format.Max})
	c.generation, c.change = idleWindow/8, func(c *actors.Config) {
		open := func([]byte, connectors.Secrets) (connectors.Connector, error) { return b, nil }
		w.sinks = sink.NewSet(sink.Config{
			Node: "n1", Registry: c.Registry, State: w.meta.Load, Connectors: map[string]connectors.Open{"bank": open},
			Clock: time.Now, Count: func(string, connectors.Outcome, bool) {},
		})
		t.Cleanup(w.sinks.Close)
		c.Sinks, c.Window = w.sinks, func(kind string) time.Duration {
			if kind == "crate" {
				return 5 * time.Minute
			}
			return idleWindow
		}
	}
	w.world = newWorld(t, c)
	w.define(`{"bank": {}}`)
	return w.world, b
}

// Lanes to a sink and its ledgers are removed and begin again, also during slow calls, while every request
// that was ever sent may arrive again. The receiver gets no id, key or position twice, and the counts stay.
func TestIdleLanesToASink(t *testing.T) {
	t.Parallel()
	for seed := range uint64(3) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				t.Helper()
				w, b := newBankWorld(t, worldConfig{shards: 3})
				random := rand.New(rand.NewPCG(seed, 0))
				network := &hostileNetwork{w: w, random: rand.New(rand.NewPCG(seed, 1)), events: map[string]int64{}}
				w.transport.set(network.carry)
				const calls = 120
				payments := int64(0)
				for n := range int64(calls) {
					from := ref("payer", "1")
					if random.IntN(2) == 0 {
						from = ref("buyer", fmt.Sprint(random.IntN(3)))
					} else {
						payments++
					}
					b.mu.Lock()
					b.delay = time.Duration(random.Int64N(int64(2 * idleWindow)))
					b.mu.Unlock()
					w.insist(from, fmt.Sprint(n), 5*n+random.Int64N(5))
					pause(time.Duration(random.Int64N(int64(2 * idleWindow))))
					network.replay(30)
				}
				pause(10 * idleTime)
				network.replay(len(network.sent))
				pause(idleTime)
				w.wantBalance(ref("payer", "1"), payments)
				if entities, lanes, marks := w.leftovers(); entities != 1 || lanes+marks != 0 {
					t.Errorf("%d entities, %d lanes and %d marks are left; want the payer alone", entities, lanes, marks)
				}
				var taken, marked uint64
				for _, store := range w.stores {
					totals, _ := store.SinkTotals(t.Context(), func(name string) bool { return name == outlet.Kind })
					taken, marked = taken+totals[outlet.Kind].Taken, marked+totals[outlet.Kind].Marked
				}
				if b.calls != calls || taken != marked || taken != calls {
					t.Errorf("%d calls were made, %d are counted and %d marked; want %d", b.calls, taken, marked, calls)
				}
				if removed := w.metrics.get("purge_steps REMOVE_ENTITY"); removed < 40 {
					t.Errorf("%d entities were removed", removed)
				}
			})
		})
	}
}

// A request and then its answer each wait for longer than the entity may be idle, and than a lane may be unused.
func TestAnEntityThatWaitsIsNotIdle(t *testing.T) {
	t.Run("sink", func(t *testing.T) { testWaitingIsNotIdle(t, "cart", outlet.Kind, 1) })
	t.Run("entity", func(t *testing.T) { testWaitingIsNotIdle(t, "cart", "payer", -1) })
	t.Run("many lanes", func(t *testing.T) { testWaitingIsNotIdle(t, "crate", "payer", -1) })
}

// A deploy can add ExpireIdle to the kind, which then needs the lane.
func TestLaneStaysUntilItsAnswerHasArrived(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, _ := newBankWorld(t, worldConfig{shards: 3})
		payer := ref("payer", "1")
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetPurge() == nil && req.GetRows()[0].GetDestination().GetKind() == payer.Kind {
				return nil, entity.Errorf(entity.NotExecuted, "held").Retry(time.Second)
			}
			return deliver()
		})
		w.must(payer, "k", &num{Value: 1})
		pause(2*time.Minute + idleTime)
		if w.lane(payer, ref(outlet.Kind, "1")).GetNumbered() == 0 {
			t.Error("the lane to the sink is gone")
		}
	})
}

func testWaitingIsNotIdle(t *testing.T, asking, asked string, command int64) {
	t.Helper()
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		w, _ := newBankWorld(t, worldConfig{shards: 3})
		var held atomic.Value
		held.Store(asked)
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetPurge() == nil && req.GetRows()[0].GetDestination().GetKind() == held.Load() {
				return nil, entity.Errorf(entity.NotExecuted, "held").Retry(time.Second)
			}
			return deliver()
		})
		cart := ref(asking, "1")
		w.must(cart, "k", &num{Value: command})
		for _, kind := range []string{asked, cart.Kind} {
			held.Store(kind)
			pause(2*time.Minute + idleTime)
			if _, rec := w.stored(cart); rec.GetDeleted() {
				t.Fatalf("the cart expired while an event to kind %s waited", kind)
			}
		}
		held.Store("")
		pause(30 * time.Second)
		w.wantBalance(cart, 1)
		pause(time.Minute + idleTime)
		if _, rec := w.stored(cart); !rec.GetDeleted() {
			t.Errorf("the cart has not expired after its answer: %v", rec)
		}
		pause(15 * time.Minute)
		w.wantLeftovers(0, 0)
	})
}
