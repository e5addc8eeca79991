package gate

import (
	"cmp"
	"context"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// capacity is the number of calls that a machine can answer per second.
const capacity = 100

// machine is a gate before one simulated CPU, because real work takes no virtual time.
type machine struct {
	gate    *Gate
	running sync.WaitGroup

	mu   sync.Mutex
	free time.Time // when the CPU has done the work that it has so far
}

func onMachine(t *testing.T, test func(*machine)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		m := &machine{gate: ForClients(rpc.DefaultLimits(), auth.OpenCredentials())}
		m.gate.queue.yield = func() { m.compute(0) }
		test(m)
		m.running.Wait()
		<-time.After(time.Minute)
		if s := m.gate.Queue(); s.Waiting > 0 || s.Overload.Refused > 0 || m.gate.Saturated() || m.gate.queue.probing || m.gate.queue.window.held != 0 || m.gate.total != (inProgress{}) {
			t.Errorf("the gate has not come to rest: %+v", s)
		}
	})
}

// compute uses the CPU after all who came earlier, and returns how long that took.
func (m *machine) compute(cost time.Duration) time.Duration {
	m.mu.Lock()
	took := max(0, time.Until(m.free)) + cost
	m.free = time.Now().Add(took)
	m.mu.Unlock()
	<-time.After(took)
	return took
}

// callers make calls, and count their results under machine.mu.
type callers struct {
	ref     model.Ref // without an id, each call has its own
	timeout time.Duration
	hangUp  bool          // the gate does not learn the timeout
	cost    time.Duration // of a call, unless it is the usual one

	answered, wasted, refused int
	slowest                   time.Duration
}

// offer starts n calls, evenly over the given time.
func (m *machine) offer(c *callers, n int, over time.Duration) {
	for i := range n {
		ref := c.ref
		if ref.ID == "" {
			ref.ID = strconv.Itoa(i)
		}
		m.running.Go(func() { m.call(c, ref) })
		<-time.After(over / time.Duration(n))
	}
}

func (m *machine) call(c *callers, ref model.Ref) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	if c.hangUp {
		ctx = hiddenDeadline{ctx}
	}
	pass, err := m.gate.Await(ctx, ref, &writv1.SubmitRequest{IdempotencyKey: began.String()})
	if err == nil {
		m.compute(cmp.Or(c.cost, time.Second/capacity))
		pass.Leave(nil)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c.slowest = max(c.slowest, time.Since(began))
	switch {
	case model.ReasonOf(err) == model.Overloaded:
		c.refused++
	case ctx.Err() != nil:
		c.wasted++
	default:
		c.answered++
	}
}

type hiddenDeadline struct {
	context.Context //nolint:containedctx // it is a context
}

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

func liveBytes() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

func TestGateServesThroughOverload(t *testing.T) {
	const memoryBudget = 16 << 20
	for name, model := range map[string]callers{
		"short deadline": {timeout: 2500 * time.Millisecond},
		"long deadline":  {timeout: 20 * time.Second},
		"hanging up":     {timeout: 5 * time.Second, hangUp: true},
	} {
		onMachine(t, func(m *machine) {
			onset, lasting, after, before := model, model, model, liveBytes()
			m.offer(&onset, 3*capacity*45, 45*time.Second)
			for range 15 {
				m.offer(&lasting, 3*capacity, time.Second)
				m.running.Go(func() {
					if lag := m.compute(0); lag > 2*harmfulLag {
						t.Errorf("%s: a heartbeat waited %v for the CPU", name, lag)
					}
				})
			}
			if grown := liveBytes() - before; grown > memoryBudget || !m.gate.Saturated() {
				t.Errorf("%s: the memory has grown by %d bytes; saturated: %t", name, grown, m.gate.Saturated())
			}
			m.offer(&model, capacity, 2*time.Second)
			m.offer(&after, 5*capacity, 10*time.Second)
			m.running.Wait()
			if onset.answered < capacity*40 || lasting.answered < capacity*14 || lasting.wasted > 0 || lasting.slowest > 2*time.Second || after.answered != 5*capacity {
				t.Errorf("%s:\nat first %+v\nthen %+v\nafterwards %+v", name, onset, lasting, after)
			}
		})
	}
}

func TestGateAbsorbsABurst(t *testing.T) {
	for _, over := range []time.Duration{0, 10 * time.Second} {
		onMachine(t, func(m *machine) {
			burst := callers{timeout: 30 * time.Second}
			m.offer(&burst, 28*capacity, over)
			m.running.Wait()
			if burst.answered != 28*capacity {
				t.Errorf("within %v: %+v", over, burst)
			}
		})
	}
}

func TestGateSharesFairly(t *testing.T) {
	modest := model.Ref{Tenant: "acme", Kind: "order", ID: "a"}
	for _, greedy := range []model.Ref{{Tenant: "beta", Kind: "order"}, {Tenant: "acme", Kind: "cart"}, {Tenant: "acme", Kind: "order", ID: "hot"}} {
		onMachine(t, func(m *machine) {
			flood, few := callers{ref: greedy, timeout: 5 * time.Second}, callers{ref: modest, timeout: 5 * time.Second}
			m.running.Go(func() { m.offer(&flood, 3*capacity*20, 20*time.Second) })
			<-time.After(5 * time.Second)
			m.offer(&few, 200, 15*time.Second)
			m.running.Wait()
			if few.answered != 200 || few.slowest > time.Second || flood.refused == 0 {
				t.Errorf("%+v beside %+v", few, flood)
			}
		})
	}
}

func TestExpensiveCallsLeaveTheCPUsPromptForLightOwners(t *testing.T) {
	const perSecond, seconds = 15, 40
	for _, owner := range []model.Ref{{Tenant: "beta", Kind: "order"}, {Tenant: "acme", Kind: "cart"}} {
		onMachine(t, func(m *machine) {
			heavy := callers{ref: model.Ref{Tenant: "acme", Kind: "order"}, timeout: 10 * time.Second, cost: time.Second / perSecond}
			m.running.Go(func() { m.offer(&heavy, 3*perSecond*seconds, seconds*time.Second) })
			m.offer(&callers{ref: owner, timeout: time.Minute, cost: time.Millisecond}, 200, seconds/2*time.Second)
			light := callers{ref: owner, timeout: 2 * time.Second, cost: time.Millisecond}
			m.offer(&light, 200, seconds/2*time.Second)
			m.running.Wait()
			if light.answered != 200 || heavy.answered < 0.9*perSecond*seconds {
				t.Errorf("%+v beside %+v", light, heavy)
			}
		})
	}
}

func TestCallsThatNeedNoCPUKeepNobodyOut(t *testing.T) {
	onMachine(t, func(m *machine) {
		began := time.Now()
		for range 4000 {
			pass, err := m.gate.Await(context.Background(), model.Ref{}, &writv1.SubmitRequest{})
			if err != nil {
				t.Error(err)
				return
			}
			defer pass.Leave(nil)
		}
		if took := time.Since(began); took > time.Second/2 || m.gate.Saturated() {
			t.Errorf("admitted after %v; saturated: %t", took, m.gate.Saturated())
		}
	})
}

func TestWaitingReadsDelayNoCommand(t *testing.T) {
	onMachine(t, func(m *machine) {
		began := time.Now()
		for i := range 5 * idleWindow {
			var request proto.Message = &writv1.ReadRequest{MinVersion: 1}
			if i >= 4*idleWindow {
				request = &writv1.SubmitRequest{}
			}
			pass, err := m.gate.Await(context.Background(), model.Ref{}, request)
			if err != nil {
				t.Error(err)
				return
			}
			defer pass.Leave(nil)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("the commands were admitted after %v", took)
		}
	})
}

func TestRefusalAllocatesNothing(t *testing.T) {
	onMachine(t, func(m *machine) {
		ref := model.Ref{Kind: "order", ID: "a"}
		m.offer(&callers{ref: ref, timeout: 2 * time.Second}, 3*capacity*10, 10*time.Second)
		if n := testing.AllocsPerRun(20_000, func() {
			if rpc.ToStatus(m.gate.Shed(Call{Ref: ref}, time.Now())) == nil {
				t.Error("admitted")
			}
		}); n > 0 {
			t.Errorf("%g allocations", n)
		}
	})
}

func TestIntakeLetsOthersRun(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var in intake
	in.batch.Store(intakeBatch)
	heartbeat := make(chan struct{})
	go close(heartbeat)
	for range 4 * intakeBatch {
		in.pass()
	}
	select {
	case <-heartbeat:
	default:
		t.Error("nothing else ran during four batches of requests")
	}
}

func TestOneKindCannotKeepTheGateFull(t *testing.T) {
	onMachine(t, func(m *machine) {
		m.gate.maxCalls = 100
		fill := func(kind string) (leaves []func()) {
			for {
				pass, err := m.gate.Await(context.Background(), model.Ref{Tenant: auth.DefaultTenant, Kind: kind}, &writv1.SubmitRequest{})
				if err != nil {
					return leaves
				}
				leaves = append(leaves, func() { pass.Leave(nil) })
			}
		}
		for _, want := range [][2]int{{100, 0}, {75, 19}} {
			greedy, other := fill("greedy"), fill("other")
			if got := [2]int{len(greedy), len(other)}; got != want {
				t.Errorf("the kinds got %v places, want %v", got, want)
			}
			for _, leave := range append(greedy, other...) {
				leave()
			}
		}
	})
}

func TestAFullWindowAdmitsLightOwnersAndOutcomes(t *testing.T) {
	onMachine(t, func(m *machine) {
		heavy, command := model.Ref{Tenant: auth.DefaultTenant, Kind: "heavy", ID: "a"}, &writv1.SubmitRequest{IdempotencyKey: "k"}
		pass, _ := m.gate.Await(context.Background(), heavy, command) // the gate is empty
		pass.Leave(context.DeadlineExceeded)
		m.running.Go(func() { m.offer(&callers{ref: heavy, timeout: 2 * time.Second}, 3*capacity*20, 20*time.Second) })
		<-time.After(15 * time.Second)
		for name, within := range map[string]time.Duration{"light": 0, "heavy": tick} {
			began := time.Now()
			pass, err := m.gate.Await(context.Background(), model.Ref{Tenant: heavy.Tenant, Kind: name, ID: heavy.ID}, command)
			if err != nil || time.Since(began) > within {
				t.Fatalf("the call to the %s kind has waited %v: %v", name, time.Since(began), err)
			}
			pass.Leave(nil)
		}
	})
}

func TestListsWaitWhileTheCPUsAreBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &machine{gate: ForLists(rpc.DefaultLimits(), auth.OpenCredentials())}
		m.gate.queue.yield = func() { m.compute(0) }
		for range 3 * 20 * 20 {
			m.running.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
				defer cancel()
				if leave, err := m.gate.AwaitList(ctx, model.Ref{Tenant: auth.DefaultTenant}, 1); err == nil {
					m.compute(time.Second / 20)
					leave()
				}
			})
			<-time.After(time.Second / 60)
		}
		if lag, q := m.compute(0), m.gate.Queue(); lag > harmfulLag || q.Overload.Refused == 0 {
			t.Errorf("a command waits %v for the CPU: %+v", lag, q)
		}
		m.running.Wait()
		<-time.After(time.Minute)
	})
}
