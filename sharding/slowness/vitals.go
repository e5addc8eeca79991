package slowness

import (
	"fmt"
	"time"
)

// Vitals are a node's measurements over one [Interval]. They are sent to peers in this order, so new fields
// must come last.
type Vitals struct {
	// Sync is the mean time of a write to the Raft log, or 0 if there was none.
	Sync time.Duration
	// CPUDelay is the mean time for which the node's Raft loop has waited to run.
	CPUDelay time.Duration
	// Network is the queueing delay of replication between this node and its fastest peer. The [Detector]
	// computes it.
	Network time.Duration
	// Lag is how far the slowest local replica is behind its leader.
	Lag time.Duration
	// CPUUsed and CPULimit are in cores.
	CPUUsed, CPULimit float64
	// Sent is the size of the log entries that the node has sent, in bytes per second.
	Sent float64
	// Saturated is true if calls wait at the node's gate for a CPU.
	Saturated bool
}

// Cause names the part of a node that is slow. The values are labels of a metric.
type Cause string

// These are the causes of slowness.
const (
	CPU     Cause = "cpu"
	Disk    Cause = "disk"
	Network Cause = "network"
	// Apply is not found by comparing Vitals: see [Detector.NoteStall].
	Apply Cause = "apply"
)

// Causes returns all causes. Each also lengthens the delays by which the later ones are measured.
func Causes() []Cause { return []Cause{CPU, Disk, Network, Apply} }

const (
	// A delay counts if it exceeds the peer's by this factor, and also by the margin of its cause.
	factor        = 4
	cpuMargin     = 15 * time.Millisecond
	syncMargin    = 15 * time.Millisecond
	networkMargin = 100 * time.Millisecond
	// noticeableSync is the time of a sync that is a problem even if all nodes need it.
	noticeableSync = 150 * time.Millisecond
	// A peer has CPU time to offer if its limit is spareCPU times what this node gets.
	spareCPU = 3
	// A node is hot if it does hotFactor times the work of its busiest peer.
	hotFactor = 2
	// A node is busy if it waits for busyDelay, or for saturatedDelay while it uses saturatedShare of its limit.
	// The delay is measured with a timer, which can be 2 ms late on an idle CPU.
	busyDelay      = 30 * time.Millisecond
	saturatedDelay = 3 * time.Millisecond
	saturatedShare = 0.8
	// A large write to the log takes CPU time, so a node that is at its limit waits for a CPU several times during one.
	writeDelay = 150 * time.Millisecond
)

func farAbove(own, peer, margin time.Duration) bool { return own >= max(factor*peer, peer+margin) }

// busy reports whether the node has no CPU time to spare.
func (v Vitals) busy() bool { return v.CPUDelay >= busyDelay || v.atCPULimit() }

func (v Vitals) atCPULimit() bool {
	return v.CPUDelay >= saturatedDelay && v.CPUUsed >= saturatedShare*v.CPULimit
}

// syncWait returns how much of a sync's time may be due to the CPUs, if one wait for them takes the given time.
func (v Vitals) syncWait(one time.Duration) time.Duration {
	if v.atCPULimit() {
		return max(one, writeDelay)
	}
	return one
}

// longSync reports whether the disk alone delays every command noticeably.
func (v Vitals) longSync() bool { return farAbove(v.Sync, v.syncWait(v.CPUDelay), noticeableSync) }

// slowerThan reports whether a peer would serve far better, as far as one cause is concerned. The argument
// "busiest" holds the most work that any peer does.
func (v Vitals) slowerThan(peer, busiest Vitals, cause Cause) bool {
	waits := v.CPUDelay // part of every other measurement
	if v.busy() {
		waits = max(waits, busyDelay)
	}
	switch cause {
	case CPU:
		limited := waits >= cpuMargin && spareCPU*v.CPULimit <= peer.CPULimit
		crowdedOut := farAbove(v.CPUDelay, peer.CPUDelay, cpuMargin) && spareCPU*v.CPUUsed <= peer.CPULimit
		return limited || crowdedOut && v.CPUUsed <= hotFactor*busiest.CPUUsed
	case Disk:
		return peer.Sync > 0 && farAbove(v.Sync, max(peer.Sync, v.syncWait(waits)), syncMargin)
	case Network:
		return !v.busy() && v.Sent <= hotFactor*busiest.Sent && farAbove(v.Network, max(peer.Network, waits, v.Sync), networkMargin)
	case Apply:
	}
	return false
}

// describe compares the node with a faster peer.
func (v Vitals) describe(cause Cause, name string, peer Vitals) string {
	round := func(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }
	switch cause {
	case CPU:
		return fmt.Sprintf("it is short of CPU: it gets %.2f cores and waits %v to run, while %s may use %.2f cores", v.CPUUsed, round(v.CPUDelay), name, peer.CPULimit)
	case Disk:
		return fmt.Sprintf("its disk is slow: a sync takes %v, compared with %v on %s", round(v.Sync), round(peer.Sync), name)
	case Network:
		return fmt.Sprintf("its network link is saturated: replication is delayed by %v, compared with %v on %s", round(v.Network), round(peer.Network), name)
	case Apply:
	}
	return ""
}
