package combined

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	_ "unsafe" // for go:linkname
)

// shrinkable has a function for each constant of the product that package overlay has made variable. The
// function sets it to the result of draw.
//
//go:linkname shrinkable
var shrinkable []func(draw func(name string, usual, lowest int) int)

// workBytes replaces the share of a node's memory budget that work in progress may reserve, unless it is 0.
//
//go:linkname workBytes
var workBytes int64

// setLimits changes the named constants of the product.
func setLimits(values map[string]int) {
	for _, set := range shrinkable {
		set(func(name string, usual, _ int) int { return cmp.Or(values[name], usual) })
	}
}

// drawn returns the seed's value for a limit: the usual one for a third of the seeds, and otherwise one of
// the smaller ones. Small limits make rare paths run without more load.
func drawn[T comparable](w *world, name string, usual T, smaller ...T) T {
	if r := random(w.seed, "limit "+name); r.IntN(3) > 0 {
		return pick(r, smaller...)
	}
	return usual
}

func (w *world) drawLimits() {
	var shrunk []string
	draw := func(name string, usual, lowest int) int {
		value := min(usual, drawn(w, name, usual, lowest, 2*lowest, 4*lowest, 16*lowest))
		if value != usual {
			shrunk = append(shrunk, fmt.Sprint(name, "=", value))
		}
		return value
	}
	for _, set := range shrinkable {
		set(draw)
	}
	workBytes = int64(draw("WorkBytes", memoryBudget/4, 64<<10))
	l := &w.limits.Entities
	l.Entries, l.Timers = maxTableWrites, maxTableWrites
	l.ActivationBytes = int64(draw("ActivationBytes", int(l.ActivationBytes), 4<<10))
	l.EntityCalls = draw("EntityCalls", l.EntityCalls, 16)
	slices.Sort(shrunk)
	w.printf("", "limits: %s", strings.Join(shrunk, " "))
}

// checkMemory requires that each node of a settled cluster gives back all the memory that its work has reserved.
// Schedules keep firing, so it waits for an instant without work.
func (w *world) checkMemory() error {
	for _, m := range w.nodes {
		reserved := any(m.node).(interface{ ReservedBytes() int64 }).ReservedBytes // package overlay adds the method
		for began := time.Now(); reserved() != 0; w.pass(100 * time.Millisecond) {
			if time.Since(began) > 5*time.Second {
				return violated("reserved memory returns to zero", "%s has %d bytes reserved", m.name, reserved())
			}
		}
	}
	return nil
}

// valueSize draws the length of a value. Some are long enough to be stored in chunks under any limits, and a few
// exceed the usual limits on batches.
func valueSize(r *rand.Rand) int {
	if r.IntN(400) == 0 {
		return r.IntN(300 << 10)
	}
	return r.IntN(pick(r, 16, 16, 16, 16, 64, 64, 64, 512, 512, 6000))
}
