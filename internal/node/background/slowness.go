package background

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"writ/base/disk"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/internal/node/localnode"
	"writ/sharding/slowness"
)

// cpuLimitEvery is the number of intervals after which the CPU limit is read again.
const cpuLimitEvery = 4

// WatchSlowness passes the node's measurements to its slowness detector and to its peers, until the context ends.
// It also judges the load on the node's disk. The function callsSlow reports whether most of the calls since its last use
// were slow.
func WatchSlowness(ctx context.Context, n *localnode.Node, p *localnode.Parts, saturated, callsSlow func() bool) {
	began, used, limit := time.Now(), system.ProcessorTime(), 0.0
	worked := n.Tasks.Worked()
	for i := 0; syncutil.Sleep(ctx, slowness.Interval); i++ {
		now, usedNow, m := time.Now(), system.ProcessorTime(), p.Host.TakeMeasurements()
		if i%cpuLimitEvery == 0 {
			limit = system.CPULimit()
		}
		length := now.Sub(began)
		own := slowness.Vitals{
			Sync: m.Sync, Lag: m.Lag, Sent: float64(m.SentBytes) / length.Seconds(),
			CPUDelay: max(m.LoopDelay, length-2*slowness.Interval), // after a pause, the loop may not have run yet
			CPUUsed:  float64(usedNow-used) / float64(length), CPULimit: limit, Saturated: saturated(),
		}
		began, used = now, usedNow
		workedNow := n.Tasks.Worked()
		work := ownWork{share: float64(workedNow-worked) / float64(length), paced: n.Tasks.Busy()}
		worked = workedNow
		own.Sync = work.syncToCompare(m.Sync)
		callsWait := (callsSlow() || m.Sync >= disk.SlowCall) && !work.explains(m.Sync)

		n.Slowness.NoteLargePacketLoss(n.Mesh.LosingLargePackets())
		before := n.Slowness.Status()
		messages := n.Slowness.Observe(now, own, m.Links)
		for _, peer := range slices.Sorted(maps.Keys(messages)) {
			n.Gossip.Tell(peer, messages[peer])
		}
		after := n.Slowness.Status()
		n.DiskLoad.Observe(disk.Interval{End: now, Devices: disk.Devices(n.Dir), CallsWait: callsWait, CPUBusy: after.Busy, CPUDelay: own.CPUDelay})
		if after.DoubtsDisk {
			p.Host.ProbeDisk()
		}
		switch {
		case before.Cause == "" && after.Cause != "":
			n.Log.Warn("this node is slow", slog.String("reason", after.Reason))
			n.ShedLeaderships()
		case before.Cause != "" && after.Cause == "":
			n.Log.Info("this node is no longer slow")
		}
	}
}

const (
	// heavyShare is the share of the time from which background work can saturate a healthy disk.
	heavyShare = 0.25
	// maxPacedSync is more than the small steps of paced work can add to a sync.
	maxPacedSync = 50 * time.Millisecond
)

// ownWork describes a node's background work in an interval.
type ownWork struct {
	share float64
	paced bool
}

// explains reports whether the work may be why the disk is saturated, given the time of a sync.
func (w ownWork) explains(sync time.Duration) bool {
	return w.share >= heavyShare && (!w.paced || sync < maxPacedSync)
}

// syncToCompare returns the time of a sync, or 0 if work at full speed has made it meaningless.
func (w ownWork) syncToCompare(sync time.Duration) time.Duration {
	if !w.paced && w.explains(sync) {
		return 0
	}
	return sync
}
