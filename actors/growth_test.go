package actors_test

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors"
	"writ/actors/entity"
)

// What a command costs from the runtime's entry to the store, without network and log, and how
// that grows. "make bench STAGES=bench-compare" fails if the allocations of these benchmarks rise.

// costWorld has the settings of a node.
func costWorld(tb testing.TB, kinds ...entity.Definer) *world {
	tb.Helper()
	return newWorld(tb, worldConfig{kinds: kinds, generation: time.Hour, change: func(c *actors.Config) {
		c.ConfirmInterval, c.Retry = 0, actors.Retry{}
	}})
}

// byClients has clients do the work from one number up to another.
func byClients(clients, from, to int, do func(i int)) {
	var n atomic.Int64
	var wg sync.WaitGroup
	for range clients {
		wg.Go(func() {
			for i := from + int(n.Add(1)) - 1; i < to; i = from + int(n.Add(1)) - 1 {
				do(i)
			}
		})
	}
	wg.Wait()
}

// emit has each command emit an event, and waits until all so far are applied.
func (w *world) emit(from, to, sources, destinations int) {
	const step = 20_000 // stays below the bound of an outbox
	for ; from < to; from += step {
		end := min(to, from+step)
		byClients(64, from, end, func(i int) {
			w.must(ref("a", fmt.Sprint(i%sources)), fmt.Sprint(i), &text{Value: fmt.Sprint("b/", i%destinations)})
		})
		w.metrics.until(w.t, func() bool { return w.metrics.get("events_applied") == end })
	}
}

// BenchmarkGrowthLanes is a command with its event, against the lanes out of one entity
// and into one.
func BenchmarkGrowthLanes(b *testing.B) {
	for _, n := range []struct{ sources, destinations int }{{1, 1}, {1, 1000}, {1, 100_000}, {1000, 1}, {100_000, 1}} {
		b.Run(fmt.Sprintf("sources=%d/destinations=%d", n.sources, n.destinations), func(b *testing.B) {
			if n.sources*n.destinations > 1000 && os.Getenv("WRIT_LONG") == "" {
				b.Skip("needs WRIT_LONG=1")
			}
			w := costWorld(b, emitter("a"), kind("b", hooks{}))
			lanes := n.sources * n.destinations
			if b.N == 1 {
				lanes = 1 // a trial run
			}
			w.emit(0, lanes, n.sources, n.destinations)
			b.ReportAllocs()
			b.ResetTimer()
			w.emit(lanes, lanes+b.N, n.sources, n.destinations)
		})
	}
}

// BenchmarkGrowthState is a command against the size of its entity's state.
func BenchmarkGrowthState(b *testing.B) {
	for _, size := range []int{100, 10 << 10, 1 << 20} {
		b.Run(fmt.Sprint("bytes=", size), func(b *testing.B) {
			note, content := entity.NewKind[*text]("note"), strings.Repeat("x", size)
			entity.Handle(note, func(_ *entity.Context, s *text, cmd *num) (*num, error) {
				s.Value = content
				return cmd, nil
			})
			w := costWorld(b, note)
			b.ReportAllocs()
			b.ResetTimer()
			byClients(16, 0, b.N, func(i int) { w.must(ref("note", fmt.Sprint(i%16)), fmt.Sprint(i), &num{}) })
		})
	}
}

// BenchmarkGrowthEntities is the memory of an active entity beside its state.
func BenchmarkGrowthEntities(b *testing.B) {
	const entities = 10_000
	for lanes, command := range []string{"", "b/1"} {
		b.Run(fmt.Sprint("lanes=", lanes), func(b *testing.B) {
			for b.Loop() {
				w := costWorld(b, emitter("a"), kind("b", hooks{}))
				before := w.heap()
				byClients(64, 0, entities, func(i int) { w.must(ref("a", fmt.Sprint(i)), "k", &text{Value: command}) })
				w.metrics.until(b, func() bool { return w.metrics.get("confirms") == lanes*entities })
				b.ReportMetric((w.heap()-before)/entities, "B/entity")
			}
		})
	}
}

// heap is the live memory once the store is flushed.
func (w *world) heap() float64 {
	if err := w.stores[0].WaitFlushed(w.t.Context(), 1<<63); err != nil {
		w.t.Fatal(err)
	}
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // pools are emptied by the second
	runtime.ReadMemStats(&stats)
	return float64(stats.HeapAlloc)
}
