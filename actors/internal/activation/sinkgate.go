package activation

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/sink"
	"writ/base/syncutil"
	"writ/connectors"
)

const (
	// longCall is the age from which a handover waits for a call without holding back other sinks.
	longCall = 2 * time.Second
	// A sink with a call older than veryLongCall stays held until the handover. It exceeds the default timeout.
	veryLongCall = connectors.DefaultTimeout + 5*time.Second
	// A handover looks at the open calls in these intervals: while all sinks are held, and before that.
	sinkGatePoll = 2 * time.Millisecond
	longCallPoll = 50 * time.Millisecond
)

// sinkGate tracks a shard's open calls to sinks, and holds new ones back for a handover. It is safe for concurrent use.
type sinkGate struct {
	handovers atomic.Int32 // the length of holds

	mu    sync.Mutex
	open  map[*openCall]bool
	holds []*sinkHold
}

// openCall is a call from just before it is recorded until its result is committed.
type openCall struct {
	sink    string
	began   time.Time
	attempt atomic.Pointer[sink.Attempt]
}

// sinkHold says which sinks one handover holds back. sinkGate.mu guards it.
type sinkHold struct {
	all   bool
	sinks map[string]bool
}

// enter counts a call until leave, and reports whether its sink is held. A handover thus either sees a call or prevents it.
func (g *sinkGate) enter(name string) (_ *openCall, held bool) {
	call := &openCall{sink: name, began: time.Now()}
	g.mu.Lock()
	if g.open == nil {
		g.open = map[*openCall]bool{}
	}
	g.open[call] = true
	g.mu.Unlock()
	return call, g.isHeld(name)
}

// enterCall is like sinkGate.enter, and also reports the hold of a stop. That covers shards which appear during the stop.
func (a *activation) enterCall(sink string) (_ *openCall, held bool) {
	call, held := a.shard.sinkCalls.enter(sink)
	return call, held || a.cfg.HeldByStop != nil && a.cfg.HeldByStop(a.shard.Number)
}

func (g *sinkGate) leave(call *openCall) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.open, call)
}

func (g *sinkGate) hasHandover() bool { return g.handovers.Load() > 0 }

func (g *sinkGate) isHeld(name string) bool {
	if !g.hasHandover() {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.holds, func(h *sinkHold) bool { return h.all || h.sinks[name] })
}

func (g *sinkGate) add(h *sinkHold) (release func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.holds = append(g.holds, h)
	g.handovers.Add(1)
	return sync.OnceFunc(func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.holds = slices.DeleteFunc(g.holds, func(other *sinkHold) bool { return other == h })
		g.handovers.Add(-1)
	})
}

// calls returns the number of open calls, and those that a handover would interrupt.
func (g *sinkGate) calls() (open int, bound []*openCall) {
	g.mu.Lock()
	for call := range g.open {
		bound = append(bound, call)
	}
	g.mu.Unlock()
	open = len(bound)
	return open, slices.DeleteFunc(bound, func(call *openCall) bool {
		attempt := call.attempt.Load()
		return attempt != nil && attempt.Transferable()
	})
}

// SinkCalls returns the number of open calls, and whether a handover would have to wait for a long one.
func (s *Shard) SinkCalls() (open int, long bool) {
	open, bound := s.sinkCalls.calls()
	return open, slices.ContainsFunc(bound, func(call *openCall) bool { return time.Since(call.began) >= longCall })
}

// AwaitSinkDecisions waits until each call that has looked for a hold has become an attempt, or has not. SinkAttempts then
// lists all that an earlier hold has not prevented.
func (s *Shard) AwaitSinkDecisions(ctx context.Context) {
	g := &s.sinkCalls
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, call := range slices.Collect(maps.Keys(g.open)) {
		for ctx.Err() == nil && call.attempt.Load() == nil && g.open[call] {
			g.mu.Unlock()
			syncutil.Sleep(ctx, sinkGatePoll)
			g.mu.Lock()
		}
	}
}

// SinkAttempts names the attempts whose results are not committed.
func (s *Shard) SinkAttempts() (names []sink.AttemptName) {
	g := &s.sinkCalls
	g.mu.Lock()
	defer g.mu.Unlock()
	for call := range g.open {
		if attempt := call.attempt.Load(); attempt != nil {
			names = append(names, attempt.Name())
		}
	}
	return names
}

// HoldSinkCalls prevents the shard from making new calls to sinks until the returned function is called. It waits until
// the calls that cannot be taken over have finished or ctx ends, and returns how many of them are left.
func (s *Shard) HoldSinkCalls(ctx context.Context) (open int, release func()) {
	release = s.sinkCalls.add(&sinkHold{all: true})
	for {
		if _, bound := s.sinkCalls.calls(); len(bound) == 0 || ctx.Err() != nil {
			return len(bound), release
		}
		syncutil.Sleep(ctx, sinkGatePoll)
	}
}

// QuiesceSinkCalls is like HoldSinkCalls, but while it waits for long calls, it holds only the sinks that have such calls.
func (s *Shard) QuiesceSinkCalls(ctx context.Context) (open int, release func()) {
	g, h := &s.sinkCalls, &sinkHold{}
	release = g.add(h)
	longest := map[string]time.Duration{}
	for allHeld := false; ; {
		_, bound := g.calls()
		if len(bound) == 0 && allHeld || ctx.Err() != nil {
			return len(bound), release
		}
		next := chooseHold(bound, longest)
		g.mu.Lock()
		*h = next
		g.mu.Unlock()
		allHeld = next.all
		if allHeld {
			syncutil.Sleep(ctx, sinkGatePoll)
		} else {
			syncutil.Sleep(ctx, longCallPoll)
		}
	}
}

// chooseHold returns the sinks to hold while a handover waits for the given calls. It updates longest, which has the age
// of each sink's longest call during this handover.
//
// A sink stays held after its long calls have ended, or two sinks could take turns for ever. But one slow payment must not
// stop all others for as long as a job runs. So a sink continues while the handover waits for much longer calls.
func chooseHold(bound []*openCall, longest map[string]time.Duration) sinkHold {
	var awaited time.Duration
	for _, call := range bound {
		if age := time.Since(call.began); age >= longCall {
			longest[call.sink] = max(longest[call.sink], age)
			awaited = max(awaited, longest[call.sink])
		}
	}
	h := sinkHold{all: awaited == 0, sinks: map[string]bool{}}
	for name, age := range longest {
		h.sinks[name] = age >= min(awaited/2, veryLongCall)
	}
	return h
}
