package combined

import (
	"slices"
	"time"
)

// timeline records what was done to the cluster and when, by the true time. The checks use it to
// decide what the manual allows at that moment. The world's mutex guards it.
type timeline struct {
	periods []*period
	deploys []*deploy
	lanes   []reportedLane
}

// periodKind is a set of reasons for which a period is not normal.
type periodKind uint

const (
	// faulty means that calls may fail or wait. Every fault sets it.
	faulty periodKind = 1 << iota
	// clockWrong means that the clock of at least one node is wrong.
	clockWrong
	// clockBelieved means that the nodes had no way to tell that a clock was wrong.
	clockBelieved
	// clockHeld means that a node has believed a wrong clock, and does not trust the corrected one yet.
	clockHeld
	// logDiscarded means that Raft log entries may be gone from all replicas.
	logDiscarded
	// paused means that an operator had paused a sink, a source or lanes.
	paused
	// rolledBack covers the time from a restore's cut to its resume. Commands of that time may be lost.
	rolledBack
	// unrelatedCuts is rolledBack for a forced recovery, whose shards can be from different moments.
	unrelatedCuts
	// splitting means that "writ cluster split" is waiting for the shards that it has ordered.
	splitting
)

type period struct {
	kind     periodKind
	from, to time.Time // to is zero while the period lasts
}

// deploy is the time during which any node may have run a release.
type deploy struct {
	release  release
	from, to time.Time // to is zero while a node runs it
}

// begin starts a period now, and returns the function that ends it.
func (w *world) begin(kind periodKind) (end func()) { return w.beginAt(kind, time.Now()) }

func (w *world) beginAt(kind periodKind, from time.Time) (end func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := &period{kind: kind, from: from}
	w.timeline.periods = append(w.timeline.periods, p)
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		p.to = time.Now()
	}
}

// was reports whether a period of one of the kinds overlaps the time between from and to.
func (w *world) was(kinds periodKind, from, to time.Time) bool {
	return w.countPeriods(kinds, from, to) > 0
}

// countPeriods counts the periods of the given kinds that overlap the time between from and to.
func (w *world) countPeriods(kinds periodKind, from, to time.Time) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.timeline.periods {
		if p.kind&kinds != 0 && !p.from.After(to) && (p.to.IsZero() || !p.to.Before(from)) {
			n++
		}
	}
	return n
}

// ever reports whether there has been a period of one of the kinds.
func (w *world) ever(kinds periodKind) bool { return w.was(kinds, w.start, time.Now()) }

// healthySince reports whether no fault has affected the cluster since a time. Deploys, splits and
// other planned operations are not faults.
func (w *world) healthySince(t time.Time) bool {
	return !w.was(faulty, t.Add(-recoveryTime), time.Now())
}

// deploysSince returns the deploys whose release may have run at some time since t, oldest first.
func (w *world) deploysSince(t time.Time) (deploys []deploy) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.timeline.deploys {
		if d.to.IsZero() {
			deploys = append(deploys, deploy{d.release, d.from, time.Now()})
		} else if !d.to.Before(t) {
			deploys = append(deploys, *d)
		}
	}
	return deploys
}

// release returns the release that was deployed last.
func (w *world) release() release {
	deploys := w.deploysSince(time.Now())
	return deploys[len(deploys)-1].release
}

// outlived reports whether something written at t has been older than a lifetime option while that
// value was deployed. A lifetime of 0 means no limit.
func (w *world) outlived(lifetime option[time.Duration], t time.Time) bool {
	return slices.ContainsFunc(w.deploysSince(t), func(d deploy) bool {
		return lifetime.of(d.release) > 0 && d.to.Sub(t) >= lifetime.of(d.release)
	})
}
