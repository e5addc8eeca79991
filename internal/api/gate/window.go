package gate

import "time"

const (
	// A call holds its place in the window for at most leaseTicks ticks. One that takes longer waits for
	// something other than a CPU, such as a deferred reply or a slow handler, and must not keep others out.
	// While the CPUs are busy, the limit is busyLeaseTicks, because the call's saga may well be waiting for them.
	tick           = 100 * time.Millisecond
	leaseTicks     = 10
	busyLeaseTicks = 30

	// An owner is light if it has at most lightCalls calls in progress. Its calls need not wait for the window, as long
	// as fewer than reservedPlaces such calls run outside of it.
	lightCalls, reservedPlaces = 16, 32
	// The window counts as shared for sharedTicks after a light owner's call has met the load of others.
	sharedTicks = 30

	// Lag is how long a goroutine that is ready must wait for a CPU. From busyLag on, the CPUs are the
	// bottleneck. From harmfulLag on, Raft's heartbeats are at risk. That is more than the 100 ms for which a
	// CPU limit suspends a container.
	busyLag    = 40 * time.Millisecond
	harmfulLag = 250 * time.Millisecond

	// These are the smallest windows below busyLag, below harmfulLag, and above it. The lag may come from
	// other work, so even the last must let commands share their commits.
	idleWindow, busyWindow, minWindow = 256, 64, 32
	// sharedWindow replaces the last two while the window is shared. A light owner's call skips the window, but then
	// queues for a CPU behind all calls in it, so few expensive ones may be in progress.
	sharedWindow = lightCalls

	// listWeight is the number of commands that a list counts as.
	listWeight = 16

	// busyLatency is the latency that the window of a busy node aims for. It lets a commit span several
	// periods of a CPU limit.
	busyLatency = 500 * time.Millisecond
)

// window decides how many calls a node works on at once. Go's scheduler has no priorities, so Raft, gossip and
// admin calls get a CPU in time only if the excess calls wait outside of it.
type window struct {
	size, held int
	weight     int // the number of commands that each call counts as
	ticks      int
	oldest     int                 // the tick of the oldest lease that has not expired
	reserved   int                 // the calls that run outside of the window
	shared     int                 // counts down the ticks for which the window is shared
	lag        time.Duration       // the recent peak, which fades within a few ticks
	leases     [busyLeaseTicks]int // the places that are held, by the tick in which they were taken
	freed      int                 // the places that became free in this tick
	rate       float64             // the same per second, on average
}

func (w *window) full() bool { return w.held >= w.size }

func (w *window) needsProbes() bool { return w.held*w.weight >= max(probeFrom, 2*w.weight) }

func (w *window) busy() bool { return w.lag >= busyLag }

// take takes a place, and returns the argument for release.
func (w *window) take() (lease int) {
	w.held++
	w.leases[w.ticks%busyLeaseTicks]++
	return w.ticks
}

// release frees a place. It reports false if the lease had expired.
func (w *window) release(lease int) bool {
	if lease < w.oldest {
		return false
	}
	w.leases[lease%busyLeaseTicks]--
	w.held--
	w.freed++
	return true
}

// endTick lets the oldest leases expire, and returns the number of places that became free during the tick.
func (w *window) endTick(took time.Duration) (freed int) {
	w.ticks++
	w.shared = max(0, w.shared-1)
	freed, w.freed = w.freed, 0
	length := leaseTicks
	if w.busy() {
		length = busyLeaseTicks
	}
	for ; w.ticks-w.oldest >= length; w.oldest++ {
		expired := &w.leases[w.oldest%busyLeaseTicks]
		freed += *expired
		w.held -= *expired
		*expired = 0
	}
	w.rate += (float64(freed)/took.Seconds() - w.rate) * min(1, float64(took)/float64(busyLatency))
	return freed
}

// resize adapts the window to the lag of the last tick. timeout is how long callers typically wait.
func (w *window) resize(lag, timeout time.Duration) {
	// By Little's law, this many calls in progress give the desired latency.
	enough := int(w.rate*min(busyLatency, timeout/4).Seconds()) / w.weight
	w.lag = max(min(lag, tick), w.lag*3/4)
	leastIfHarmful, leastIfBusy := minWindow, busyWindow
	if w.shared > 0 {
		leastIfHarmful, leastIfBusy = sharedWindow, sharedWindow
	}
	switch {
	case lag >= harmfulLag:
		w.size = max(leastIfHarmful/w.weight, min(w.size, w.held)*2/3)
	case w.busy():
		w.size = min(max(leastIfBusy/w.weight, enough, w.size*3/4), w.size*5/4+1)
	case w.size < minWindow/w.weight: // one quiet tick must not let the whole queue in
		w.size = w.size*5/4 + 1
	default:
		w.size = min(max(idleWindow/w.weight, enough, 2*w.held), 2*w.size)
	}
}
