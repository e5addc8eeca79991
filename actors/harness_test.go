package actors_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/format"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

// Short names for the messages of the kinds under test.
type (
	num  = wrapperspb.Int64Value  // state; command: add; event
	text = wrapperspb.StringValue // command: whatever the test makes of it
	flag = wrapperspb.BoolValue   // command without deduplication; query
)

// hooks are the handlers that a test wants to write itself.
type hooks struct {
	command func(c *entity.Context, s *num, what string) error
	event   func(c *entity.Context, s *num, n int64) error
}

// kind is a counter with hooks.
func kind(name string, h hooks) *entity.Kind[*num] {
	k := entity.NewKind[*num](name)
	entity.Handle(k, func(c *entity.Context, s *num, cmd *num) (*num, error) {
		if s.GetValue()+cmd.GetValue() < 0 {
			return nil, c.Reject(entity.OutOfRange, "NEGATIVE", "%d is not enough", s.GetValue())
		}
		s.Value += cmd.GetValue()
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *num, cmd *text) (*num, error) {
		if h.command == nil {
			return s, nil
		}
		if err := h.command(c, s, cmd.GetValue()); err != nil {
			return nil, err
		}
		return s, nil
	})
	entity.Handle(k, func(_ *entity.Context, s *num, cmd *flag) (*num, error) {
		if cmd.GetValue() {
			s.Value++
		}
		return s, nil
	}, entity.AtLeastOnce())
	entity.On(k, func(c *entity.Context, s *num, e *num) error {
		if h.event != nil {
			return h.event(c, s, e.GetValue())
		}
		s.Value += e.GetValue()
		return nil
	})
	entity.Read(k, func(s *num, q *flag) (*num, error) {
		if !q.GetValue() {
			return nil, errors.New("no")
		}
		s.Value *= 2 // a query gets a copy
		return s, nil
	})
	return k
}

// world is a node with its shards, stores and leaderships, without a log between them.
type world struct {
	t           testing.TB
	rt          *actors.Runtime
	shards      uint32
	stores      []*persistence.Store
	logs        []*log
	leaderships []*leadership
	transport   *transport
	metrics     *metrics
	cfg         actors.Config
	format      atomic.Uint32 // the active one
}

type worldConfig struct {
	shards uint32
	kinds  []entity.Definer
	change func(*actors.Config)
	wrap   func(actors.Store) actors.Store // comes between runtime and store
	// generation is the log time whose keys are forgotten together; 1 ms if 0. A
	// long run needs more: each has a filter of its own in memory.
	generation time.Duration
	format     uint32 // the active one at the start; the newest if 0
}

func newWorld(tb testing.TB, c worldConfig) *world {
	tb.Helper()
	if c.shards == 0 {
		c.shards = 1
	}
	if c.generation == 0 {
		c.generation = time.Millisecond
	}
	if c.kinds == nil {
		c.kinds = []entity.Definer{kind("counter", hooks{})}
	}
	registry, err := entity.NewRegistry(c.kinds...)
	noError(tb, err)
	w := &world{t: tb, shards: c.shards, metrics: newMetrics()}
	w.transport = &transport{world: w}
	cfg := actors.Config{
		Node: "n1", Registry: registry, Map: func() sharding.Map { return sharding.Unsplit(c.shards) }, Transport: w.transport, Metrics: w.metrics,
		Retry:  actors.Retry{First: time.Millisecond, Most: 4 * time.Millisecond},
		Logger: slog.New(slog.DiscardHandler), ConfirmInterval: time.Millisecond,
	}
	w.format.Store(cmp.Or(c.format, format.Max))
	cfg.Format = w.format.Load
	if c.change != nil {
		c.change(&cfg)
	}
	w.cfg = cfg
	if w.rt, err = actors.New(cfg); err != nil {
		tb.Fatal(err)
	}
	for i, r := range sharding.Split(c.shards) {
		store, err := persistence.Create(persistence.Config{
			Path: filepath.Join(tb.TempDir(), "shard"), ClusterID: "test", Shard: uint32(i), Range: r,
			Epoch: 1, Generation: 1, GenerationWidth: c.generation, Logger: slog.New(slog.DiscardHandler),
		})
		noError(tb, err)
		w.stores = append(w.stores, store)
		w.logs = append(w.logs, &log{t: tb, store: store, poke: w.metrics.poke, format: w.format.Load})
		w.leaderships = append(w.leaderships, nil)
		seen := actors.Store(store)
		if c.wrap != nil {
			seen = c.wrap(store)
		}
		noError(tb, w.rt.Open(uint32(i), seen))
		w.lead(i)
	}
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err := w.rt.Close(ctx); err != nil {
			tb.Error(err)
		}
		for i := range w.stores {
			w.leaderships[i].stop() // what it has in hand goes into the store before that is closed
			w.check(i)
			if err := w.stores[i].Close(); err != nil {
				tb.Error(err)
			}
		}
	})
	return w
}

// check has the store audited: every test ends with a sound store.
func (w *world) check(i int) {
	w.t.Helper()
	audit, err := w.stores[i].Audit(context.Background())
	if err != nil {
		w.t.Errorf("audit: %v", err)
		return
	}
	for _, finding := range audit.Findings {
		w.t.Errorf("shard %d: %s", i, finding)
	}
}

// lead begins a new term of a shard.
func (w *world) lead(i int) *leadership {
	w.leaderships[i] = w.logs[i].newLeadership()
	w.rt.Lead(uint32(i), w.leaderships[i])
	return w.leaderships[i]
}

// held waits until n records and barriers of a shard's leadership are held back.
func (w *world) held(i, n int) {
	w.t.Helper()
	w.metrics.until(w.t, func() bool { return w.leaderships[i].waiting() >= n })
}

func (w *world) shard(ref entity.Ref) uint32 { return sharding.Locate(w.shards, ref) }

func ref(kind, id string) entity.Ref { return entity.Ref{Tenant: "t", Kind: kind, ID: id} }

func pack(tb testing.TB, m proto.Message) *anypb.Any {
	tb.Helper()
	a, err := anypb.New(m)
	noError(tb, err)
	return a
}

// submitted is a command as tests write it.
type submitted struct {
	ref     entity.Ref
	key     string
	command proto.Message
	change  func(*writv1.SubmitRequest)
}

func (w *world) request(s submitted) *nodev1.ForwardRequest {
	req := &writv1.SubmitRequest{
		Entity:         &writv1.EntityRef{Kind: s.ref.Kind, Id: s.ref.ID},
		IdempotencyKey: s.key, Command: pack(w.t, s.command),
	}
	if s.change != nil {
		s.change(req)
	}
	return &nodev1.ForwardRequest{Shard: w.shard(s.ref), Tenant: s.ref.Tenant, Call: &nodev1.ForwardRequest_Submit{Submit: req}}
}

func (w *world) submit(s submitted) (*writv1.SubmitResponse, error) {
	answer, err := w.rt.Forward(w.t.Context(), w.request(s))
	return answer.GetSubmit(), err
}

// must submits a command that has to be executed.
func (w *world) must(ref entity.Ref, key string, command proto.Message) *writv1.SubmitResponse {
	w.t.Helper()
	answer, err := w.submit(submitted{ref: ref, key: key, command: command})
	if err != nil || answer.GetRejection() != nil {
		w.t.Fatalf("submit %v %q: %v, %v", ref, key, answer, err)
	}
	return answer
}

// later submits in the background.
func (w *world) later(s submitted) <-chan result {
	done := make(chan result, 1)
	go func() {
		answer, err := w.submit(s)
		done <- result{answer, err}
	}()
	return done
}

type result struct {
	answer *writv1.SubmitResponse
	err    error
}

func (w *world) read(ref entity.Ref) (int64, uint64) {
	w.t.Helper()
	answer, err := w.readWith(ref, nil)
	if err != nil {
		w.t.Fatalf("read %v: %v", ref, err)
	}
	return unpack(w.t, answer.GetState()), answer.GetVersion()
}

func (w *world) readWith(ref entity.Ref, change func(*writv1.ReadRequest)) (*writv1.ReadResponse, error) {
	req := &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}}
	if change != nil {
		change(req)
	}
	answer, err := w.rt.Forward(w.t.Context(), &nodev1.ForwardRequest{
		Shard: w.shard(ref), Tenant: ref.Tenant, Call: &nodev1.ForwardRequest_Read{Read: req},
	})
	return answer.GetRead(), err
}

func unpack(tb testing.TB, a *anypb.Any) int64 {
	tb.Helper()
	n := &num{}
	noError(tb, a.UnmarshalTo(n))
	return n.GetValue()
}

// stored is what the store holds of an entity's value.
func (w *world) stored(ref entity.Ref) (value int64, rec *recordv1.EntityRecord) {
	w.t.Helper()
	rec, err := w.stores[w.shard(ref)].Entity(ref)
	noError(w.t, err)
	n := &num{}
	noError(w.t, proto.Unmarshal(rec.GetState().GetData(), n))
	return n.GetValue(), rec
}

func (w *world) lane(from, to entity.Ref) *recordv1.Lane {
	w.t.Helper()
	lane, err := w.stores[w.shard(from)].Lane(from, to)
	noError(w.t, err)
	return lane
}

// drained waits until a lane has n confirmed rows.
func (w *world) drained(from, to entity.Ref, n uint64) {
	w.t.Helper()
	w.metrics.until(w.t, func() bool { return w.lane(from, to).GetConfirmed() >= n })
}

func (w *world) wantValue(ref entity.Ref, want int64) {
	w.t.Helper()
	if value, _ := w.read(ref); value != want {
		w.t.Errorf("%v has the value %d, want %d", ref, value, want)
	}
}

func (w *world) wantState(ref entity.Ref, wantValue int64, wantVersion uint64) {
	w.t.Helper()
	if value, version := w.read(ref); value != wantValue || version != wantVersion {
		w.t.Errorf("%v has the value %d at version %d, want %d at %d", ref, value, version, wantValue, wantVersion)
	}
}

func wantExecuted(tb testing.TB, calls ...<-chan result) {
	tb.Helper()
	for _, call := range calls {
		if r := <-call; r.err != nil {
			tb.Error(r.err)
		}
	}
}

func noError(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func wantReason(tb testing.TB, err error, want entity.Reason) {
	tb.Helper()
	if got := entity.ReasonOf(err); got != want {
		tb.Errorf("error is %v, want %s", err, want)
	}
}

// wantGone checks how a call ends whose caller has left or whose time is over. The
// refusal of what nobody waits for may be there at the same moment: then either goes.
func wantGone(tb testing.TB, err, want error) {
	tb.Helper()
	if !errors.Is(err, want) && entity.ReasonOf(err) != entity.NotExecuted {
		tb.Errorf("error is %v, want %v or %s", err, want, entity.NotExecuted)
	}
}

// metrics counts, and wakes tests that wait for something to happen.
type metrics struct {
	mu     sync.Mutex
	counts map[string]int
	woken  chan struct{}
}

func newMetrics() *metrics { return &metrics{counts: map[string]int{}, woken: make(chan struct{})} }

func (m *metrics) Add(c actors.Counter, label string, n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.counts[string(c)] += n
	if label != "" {
		m.counts[string(c)+" "+label] += n
	}
	m.wake()
}

// poke wakes tests that wait for something that is not counted.
func (m *metrics) poke() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wake()
}

func (m *metrics) wake() {
	close(m.woken)
	m.woken = make(chan struct{})
}

func (m *metrics) get(name string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counts[name]
}

// until waits for a condition, which is looked at whenever something is counted.
func (m *metrics) until(tb testing.TB, condition func() bool) {
	tb.Helper()
	timeout := time.After(2 * time.Minute) // for what hangs: the race detector and a busy machine take long
	for {
		m.mu.Lock()
		woken := m.woken
		m.mu.Unlock()
		if condition() {
			return
		}
		select {
		case <-woken:
		case <-timeout:
			tb.Fatalf("waited in vain; counts: %v", m.counts)
		}
	}
}

// transport delivers within the world; a test can come in between, lane by lane.
type transport struct {
	world *world
	mu    sync.Mutex
	via   func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error)
}

type deliverFunc func() (*nodev1.DeliverResponse, error)

func (c *transport) set(via func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.via = via
}

// cut makes every delivery fail.
func (c *transport) cut() {
	c.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
		return nil, errors.New("no way")
	})
}

func (c *transport) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
	to := req.GetLanes()[0].GetRows()[0].GetDestination()
	req.Shard = c.world.shard(entity.Ref{Tenant: to.GetTenant(), Kind: to.GetKind(), ID: to.GetId()})
	c.mu.Lock()
	via := c.via
	c.mu.Unlock()
	if via == nil {
		return c.world.rt.DeliverBatch(ctx, req, answered)
	}
	var lanes sync.WaitGroup
	var mu sync.Mutex
	for i, lane := range proto.CloneOf(req).GetLanes() {
		lane.Shard = req.GetShard()
		lanes.Go(func() {
			answer, err := via(lane, func() (*nodev1.DeliverResponse, error) { return c.world.rt.Deliver(ctx, lane) })
			mu.Lock()
			defer mu.Unlock()
			answered(i, answer, err)
		})
	}
	lanes.Wait()
	return nil
}

type answerFunc = func(lane int, answer *nodev1.DeliverResponse, err error)
