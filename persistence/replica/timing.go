package replica

import (
	"errors"
	"fmt"
	"time"

	"writ/persistence/replica/internal/raftlog"
)

// Timing holds every timeout and bound of a node's groups. The relations between
// them matter more than the values: see [Timing.Validate].
type Timing struct {
	// ElectionTimeout is how long a follower waits without hearing from its leader before it starts an
	// election. The actual wait is random, from 1 to 1.4 times this value. In this time a leader sends ten
	// heartbeats, or two or three if its group is idle.
	ElectionTimeout time.Duration
	// RPC is how long a peer may be silent, or take to accept one write of up to 64 KiB, before its
	// connection is closed.
	RPC time.Duration
	// Dial is how long connecting and the handshake may take before another attempt joins them.
	Dial time.Duration
	// Stall is how long one write to the log may take. If a write takes longer, this node's replicas are
	// suspended until it ends.
	Stall time.Duration
	// FlushStall is how long one flush of a shard file may take. After that, the shard's leader is suspended
	// until the flush ends. It can be long, because the log already holds the data.
	FlushStall time.Duration

	// TrailingLogs is the number of entries kept for slow followers.
	TrailingLogs uint64
	// SnapshotThreshold is the number of new entries after which a log is trimmed. Each log is checked
	// against this threshold at random intervals of one to two times SnapshotInterval.
	SnapshotThreshold uint64
	SnapshotInterval  time.Duration
	// LogBytes is the size above which a group's log is trimmed to about half that size, regardless of
	// TrailingLogs.
	LogBytes int64
}

// These are the defaults of Timing.TrailingLogs and Timing.SnapshotThreshold.
const (
	trailingLogs      = 1024
	snapshotThreshold = 2048
)

// DefaultTiming returns timeouts that replace a silent leader within three seconds, and cause no needless
// elections on a busy two-core machine.
func DefaultTiming() Timing {
	return Timing{
		ElectionTimeout:   800 * time.Millisecond,
		RPC:               5 * time.Second,
		Dial:              time.Second,
		Stall:             5 * time.Second,
		FlushStall:        10 * time.Second,
		TrailingLogs:      trailingLogs,
		SnapshotThreshold: snapshotThreshold,
		SnapshotInterval:  10 * time.Second,
		LogBytes:          64 << 20,
	}
}

// Validate checks the relations between the timeouts.
func (t Timing) Validate() error {
	var errs []error
	need := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"election timeout", t.ElectionTimeout},
		{"rpc", t.RPC},
		{"dial", t.Dial},
		{"stall", t.Stall},
		{"flush stall", t.FlushStall},
		{"snapshot interval", t.SnapshotInterval},
	} {
		need(d.value >= 5*time.Millisecond, "%s %v is below 5 ms", d.name, d.value)
	}
	need(t.RPC >= 2*t.ElectionTimeout, "rpc %v is below twice the election timeout %v: a short load spike would drop connections", t.RPC, t.ElectionTimeout)
	need(t.Dial <= t.RPC, "dial %v is above rpc %v", t.Dial, t.RPC)
	need(t.Stall > t.ElectionTimeout, "stall %v is not above the election timeout %v", t.Stall, t.ElectionTimeout)
	need(t.FlushStall >= t.Stall, "flush stall %v is below stall %v: a flush writes more than an append", t.FlushStall, t.Stall)
	need(t.TrailingLogs >= raftlog.MinTrailing, "trailing logs %d are fewer than %d", t.TrailingLogs, raftlog.MinTrailing)
	need(t.SnapshotThreshold >= 1, "snapshot threshold is 0")
	need(t.LogBytes >= 1<<20, "log bytes %d is below 1 MiB", t.LogBytes)
	return errors.Join(errs...)
}
