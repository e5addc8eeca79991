package actors_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/base/format"
)

// firedOf returns the names of each entity's fired timers, in their order.
func (u *upkeep) firedOf() map[string][]string {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := map[string][]string{}
	for _, fired := range u.fired {
		id, name, _ := strings.Cut(fired, " ")
		all[id] = append(all[id], name)
	}
	return all
}

// A wave meets timers of an earlier term, refusals, a slow entity and new leaders.
func TestTimersKeepTheirOrder(t *testing.T) {
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			withUpkeep(t, format.Max, func(u *upkeep) { testTimerOrder(u, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func testTimerOrder(u *upkeep, random *rand.Rand) {
	const entities, slow = 400, "7"
	newTerm := func() {
		u.leaderships[0].stop()
		u.lead(0)
	}
	want := map[string][]string{}
	refusals := map[string]int{}
	for i := range entities {
		if i == entities/2 {
			newTerm()
		}
		id := fmt.Sprint(i)
		count, gap := 1+random.IntN(6), time.Millisecond<<random.IntN(11)
		if id == slow {
			count, gap = 300, time.Microsecond
		}
		for n := range count {
			name := (time.Minute + time.Duration(n)*gap).String()
			want[id] = append(want[id], name)
			if random.IntN(3*count) == 0 {
				refusals[id+name] = 1 + random.IntN(2)
			}
		}
		for names := range slices.Chunk(want[id], 15) {
			u.setTimers(id, strings.Join(names, " "))
		}
	}
	var hang sync.Once
	u.refuses.Store(new(func(id, name string) bool {
		if id == slow {
			hang.Do(func() { pause(3 * time.Second) })
		}
		u.mu.Lock()
		defer u.mu.Unlock()
		refusals[id+name]--
		return refusals[id+name] >= 0
	}))
	u.serve(time.Minute + time.Duration(5+random.IntN(5))*time.Second)
	newTerm()
	u.serve(30 * time.Second)
	fired := u.firedOf()
	for id, names := range want {
		if !slices.Equal(slices.Compact(fired[id]), names) { // a new leader repeats a handler that was not committed
			u.t.Fatalf("the timers of %s have fired in this order: %q, want %q", id, fired[id], names)
		}
	}
}

func TestRefusedTimerDelaysOnlyItsOwnEntitysTimers(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const entities = 1000
		u.setTimers("a", "1m0s 1m0.01s")
		u.setTimers("b", "1m0s 1m0.01s")
		for i := range entities {
			u.setTimers(fmt.Sprint("c", i), "1m0s 1m0.1s 1m0.2s 1m0.3s")
		}
		recovers := time.Now().Add(time.Minute + time.Second)
		u.refuses.Store(new(func(id, name string) bool {
			return name == "1m0s" && (id == "b" || id == "a" && time.Now().Before(recovers))
		}))
		u.serve(time.Minute + time.Second)
		u.beginSaga("b")
		u.serve(4 * time.Second)
		if fired := u.firedOf(); len(fired["a"]) != 2 || !slices.Equal(fired["b"], []string{"sleep"}) {
			t.Errorf("during the backlog, a has fired %q, and b %q", fired["a"], fired["b"])
		}
		u.wantPaced("timers")
		pause(10 * time.Second)
		for id, names := range u.firedOf() {
			if want := map[byte]int{'a': 2, 'b': 1, 'c': 4}[id[0]]; len(names) != want {
				t.Errorf("%s has fired %q", id, names)
			}
		}
	})
}
