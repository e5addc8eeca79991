package aged

import (
	"fmt"
	"slices"
)

// bytesPerOrder is the space that an order of 1,000 bytes takes in a B-tree. The time of an operation is judged by
// how long the volume needs to read that much, so that the targets do not move when the files get smaller.
const bytesPerOrder = 2620

// Target is a figure with its bound. The value is NaN if something that it needs was not measured.
type Target struct {
	Name  string
	Value float64
	Sign  string // "≥" or "≤"
	Bound float64
}

// targets returns the targets of this version. On the local disk, it must only keep up with the last release.
func (r results) targets(o options) (all []Target) {
	for _, s := range o.setups {
		var own []Target
		switch {
		case s.system != thisVersion:
		case s.shape == inWorker:
			own = []Target{{"disk reads of all nodes for each removed order", r.median(s, caseCold, readsPerOrder), "≤", 2}}
		case o.limits.Local():
			for _, name := range []string{caseNew, caseUpdate, caseRead, caseSaga} {
				own = append(own, Target{name + " ÷ last release", r.ratio(s, s.onLastRelease(), name, perSecond), "≥", 0.95})
			}
		case s.orders > 0:
			own = slices.Concat(r.loadTargets(o, s), r.operationTargets(o, s), r.secondDayTargets(s), r.timerTargets(o, s))
		}
		for _, t := range own {
			t.Name = fmt.Sprintf("%s: %s", s, t.Name)
			all = append(all, t)
		}
	}
	return all
}

func (r results) ratio(a, b setup, name string, f figure) float64 {
	return r.median(a, name, f) / r.median(b, name, f)
}

func (r results) loadTargets(o options, s setup) []Target {
	empty := s.with(0)
	peer := setup{system: postgreSQL, nodes: s.nodes, orders: s.orders}
	targets := []Target{
		{"new orders ÷ PostgreSQL", r.ratio(s, peer, caseNew, perSecond), "≥", 1.2},
		{"disk operations per new order", r.median(s, caseNew, diskOperations), "≤", 0.5},
		{"updates ÷ PostgreSQL", r.ratio(s, peer, caseUpdate, perSecond), "≥", 2},
		{"reads ÷ PostgreSQL", r.ratio(s, peer, caseRead, perSecond), "≥", 0.95},
		{"one customer's orders ÷ PostgreSQL", r.ratio(s, peer, caseFind, perSecond), "≥", 0.9},
		{"a range of orders ÷ PostgreSQL", r.ratio(s, peer, caseRange, perSecond), "≥", 0.8},
		{fmt.Sprintf("p99 at %d new orders per second ÷ with none stored", o.rate), r.ratio(s, empty, caseRate, p99), "≤", 3},
		{"data directory ÷ PostgreSQL", r.ratio(s, peer, caseStart, dataSize), "≤", 1.1},
		{"new orders ÷ with a fifth as many stored", r.ratio(s, s.with(s.orders/5), caseNew, perSecond), "≥", 0.7},
	}
	if s.shards == 128 {
		few := s
		few.shards = 8
		targets = append(targets,
			Target{"new orders ÷ with 8 shards", r.ratio(s, few, caseNew, perSecond), "≥", 0.75},
			Target{"one customer's orders ÷ with 8 shards", r.ratio(s, few, caseFind, perSecond), "≥", 0.3})
	}
	if s.nodes > 1 {
		targets = append(targets, Target{"new orders ÷ with none stored", r.ratio(s, empty, caseNew, perSecond), "≥", 0.7})
	}
	return targets
}

func (r results) operationTargets(o options, s setup) (targets []Target) {
	pass := float64(s.orders) * float64(bytesPerOrder+o.size-1000) / float64(o.limits.MiBPerSecond<<20)
	for _, c := range o.cases {
		took := r.median(s, c.name, seconds)
		if c.operation != nil && c.operation.passes > 0 {
			targets = append(targets, Target{c.name + " ÷ last release", r.ratio(s, s.onLastRelease(), c.name, seconds), "≤", 1.2})
		}
		switch {
		case c.operation == nil:
		case c.withLoad:
			targets = append(targets,
				Target{c.name + ": p99 ÷ that of the light load alone", r.median(s, c.name, p99) / r.median(s, caseLight, p99), "≤", 3},
				Target{c.name + ": calls that failed or were refused", r.median(s, c.name, failed) + r.median(s, c.name, refused), "≤", 0})
		case c.operation.seconds > 0:
			targets = append(targets, Target{c.name + ", s", took, "≤", c.operation.seconds})
		case s.shape != plain:
			files := r.median(s, c.name, dataSize) * 1e6 / float64(o.limits.MiBPerSecond<<20)
			targets = append(targets, Target{fmt.Sprintf("%s ÷ a sequential read of %.3g s", c.name, files), took / files, "≤", c.operation.passes + 1})
		default:
			targets = append(targets, Target{fmt.Sprintf("%s ÷ a sequential read of %.3g s", c.name, pass), took / pass, "≤", c.operation.passes})
		}
	}
	return targets
}

func (r results) secondDayTargets(s setup) (targets []Target) {
	for _, b := range backlogs() {
		of := func(f figure) float64 { return r.median(s, b.name, f) }
		targets = append(targets,
			Target{b.name + ": p99 of a sleep of one second, s", of(sleepP99), "≤", 1.5},
			Target{b.name + ": p50 ÷ the control", of(p50) / of(controlP50), "≤", 2},
			Target{b.name + ": p99 ÷ the control", of(p99) / of(controlP99), "≤", 3},
			Target{b.name + ": minutes for a million", 1e6 / of(removalRate) / 60, "≤", timePerMillion.Minutes()},
			Target{b.name + ": nodes that are listed as slow", of(diskBlamed), "≤", 0})
		if b.maxReads > 0 {
			targets = append(targets, Target{b.name + ": disk reads beyond the control, for each", of(readsPerItem), "≤", b.maxReads})
		}
	}
	return append(targets,
		Target{"a stream has caught up after, s", r.median(s, caseStream, seconds), "≤", 30},
		Target{"bytes that it reads ÷ bytes that have changed", r.median(s, caseStream, readPerChanged), "≤", 5},
		Target{"sagas in the third window ÷ last release", r.ratio(s, s.onLastRelease(), caseWindows, perSecond), "≥", 0.95},
		Target{"sagas in the third window ÷ the first", r.median(s, caseWindows, perSecond) / r.median(s, caseWindows, firstWindow), "≥", 0.85})
}

func (r results) timerTargets(o options, s setup) []Target {
	return []Target{
		{"timers: p99 of the first 3 s ÷ the control", r.median(s, caseTimers, startP99) / r.median(s, caseTimers, controlStartP99), "≤", 2},
		{fmt.Sprintf("timers: p99 after %v in the worst run, ms", o.warmup), slices.Max(r.sorted(s, caseTimers, p99)), "≤", 150},
		{"timers beside a light load ÷ idle", r.median(s, caseTimersLight, removalRate) / r.median(s, caseTimersIdle, removalRate), "≥", 0.5},
		{"timers on an idle node ÷ last release", r.ratio(s, s.onLastRelease(), caseTimersIdle, removalRate), "≥", 0.95},
	}
}
