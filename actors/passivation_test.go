package actors_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/base/model"
)

func (w *world) live() int { return w.metrics.get("activations") - w.metrics.get("passivations") }

// Entities that are used twice neither fill memory nor displace one that is used more often.
func TestRareUseIsNotCached(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{})
		regular := ref("counter", "regular")
		w.must(regular, "1", &num{Value: 1})
		<-time.After(2 * time.Second)
		w.must(regular, "2", &num{Value: 1})
		w.must(regular, "3", &num{Value: 1})
		const rare, together = 1500, 100
		for first := 0; first < rare; first += together {
			for _, key := range []string{"1", "2"} {
				for i := range together {
					w.must(ref("counter", fmt.Sprint(first+i)), key, &num{Value: 1})
				}
				<-time.After(2 * time.Second)
			}
		}
		w.must(regular, "4", &num{Value: 1})
		synctest.Wait()
		if all := w.metrics.get("activations"); w.live() > 520 || all != rare+1 {
			t.Errorf("%d entities are in memory after %d activations of %d entities", w.live(), all, rare+1)
		}
	})
}

// The budget holds between two ticks, and a smaller one takes effect at the next.
func TestIdleEntitiesFollowTheBudget(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		var budget atomic.Int64
		budget.Store(64 << 10)
		w := newWorld(t, worldConfig{shards: 2, change: func(c *actors.Config) { c.IdleBytes = budget.Load }})
		for i := range 300 {
			w.must(ref("counter", fmt.Sprint(i)), "k", &num{Value: 1})
		}
		synctest.Wait()
		if live := w.live(); live < 20 || live > 64 {
			t.Errorf("%d entities are in 64 KiB", live)
		}
		budget.Store(0)
		<-time.After(2 * time.Second)
		if value, _ := w.stored(ref("counter", "299")); w.live() != 0 || value != 1 {
			t.Errorf("%d entities are in memory without a budget; the last has value %d", w.live(), value)
		}
	})
}

// An entity that has emitted once keeps no relay. One that goes on emitting does, until it pauses.
func TestDrainedRelayEnds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: []model.Definer{emitter("a"), kind("b", hooks{})}})
		const shardAndEntities = 3
		for i, want := range []int{0, 1} {
			w.must(ref("a", "1"), fmt.Sprint(i), &text{Value: "b/1"})
			<-time.After(500 * time.Millisecond)
			if relays := w.rt.Actors() - shardAndEntities; relays != want {
				t.Errorf("%d relays after event %d, want %d", relays, i+1, want)
			}
		}
		<-time.After(5 * time.Second)
		if relays := w.rt.Actors() - shardAndEntities; relays != 0 {
			t.Errorf("%d relays after a pause", relays)
		}
	})
}
