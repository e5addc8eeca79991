package metastate

import (
	"strconv"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// This file describes a cluster's place among the clusters that were restored from one another.
//
// A lineage begins with a cluster that started empty. Every restore or forced recovery adds a cluster with a higher
// epoch, which replaces all earlier ones once an operator resumes it.

// Allowance returns how far a client's clock may be ahead, for a kind with the given idempotency window.
//
// It must stay well below the window. Once a command's key has expired, all commands with the same or an earlier
// issued_at are refused as too old. If that time could be almost a window ahead, new commands would be refused too.
func Allowance(window time.Duration) time.Duration { return min(MaxAllowance, window/4) }

// MaxAllowance is the [Allowance] of any window of four minutes or more. Resuming a restored cluster takes that long.
const MaxAllowance = time.Minute

// LatestRestore returns the restore that created a cluster, or nil if the cluster started empty.
func LatestRestore(s *nodev1.MetaState) *nodev1.Restore {
	if all := s.GetRestores(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// FenceTime returns the latest time at which the cluster that the restore r replaced may still have been
// running. That is when an operator resumed the restored cluster, or the time of the restore if nobody has
// resumed it yet. The result is in Unix nanoseconds, or 0 if r is nil.
func FenceTime(r *nodev1.Restore) int64 {
	return max(r.GetRestoredAt(), r.GetResumedAt())
}

// RefusesClients reports whether a restored cluster takes no client's command yet. The old one may still be running.
func RefusesClients(r *nodev1.Restore) bool { return r.GetPaused() && r.GetRefusesClients() }

// TimersHeld reports whether the timers of a restored cluster must not fire yet. It is also true while the
// restored cluster is paused, because older releases set only the Paused flag.
func TimersHeld(r *nodev1.Restore) bool { return r.GetPaused() || r.GetTimersHeld() }

// Position is a cluster's place in its lineage, the series of clusters that were restored from one another.
// The zero value means that the position is unknown.
type Position struct {
	// ID is the id of the lineage's first cluster.
	ID string
	// Epoch is 0 for the first cluster, and increases with each restore.
	Epoch uint64
}

// PositionOf returns the position of the cluster that has the given meta state.
func PositionOf(s *nodev1.MetaState) Position {
	if all := s.GetRestores(); len(all) > 0 {
		return Position{all[0].GetFormerClusterId(), LatestRestore(s).GetEpoch()}
	}
	return Position{ID: s.GetClusterId()}
}

// Replaces reports whether the cluster at p comes later in the same lineage than the given one.
func (p Position) Replaces(other Position) bool {
	return p.ID != "" && p.ID == other.ID && p.Epoch > other.Epoch
}

// EpochHeader is the gRPC metadata key that carries a [Position]. A restored cluster sends its own position, and a
// client sends the latest one that it has seen.
const EpochHeader = "writ-epoch"

// String formats the position as the value of [EpochHeader].
func (p Position) String() string { return p.ID + "/" + strconv.FormatUint(p.Epoch, 10) }

// ParsePosition reverses [Position.String]. It returns the zero position for any other text.
func ParsePosition(text string) Position {
	id, number, _ := strings.Cut(text, "/")
	epoch, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return Position{}
	}
	return Position{id, epoch}
}

// AppliedSurplus returns by how many events restores have raised the cluster's total of applied events above
// what its lanes account for. It is not known if the latest restore did not record it.
func AppliedSurplus(s *nodev1.MetaState) (events int64, known bool) {
	r := LatestRestore(s)
	return r.GetAppliedSurplus(), r == nil || r.AppliedSurplus != nil
}
