package lineage

import (
	"strconv"
	"strings"

	nodev1 "writ/proto/writ/node/v1"
)

// Latest is the restore that a cluster began with, nil if it began empty.
func Latest(s *nodev1.MetaState) *nodev1.Restore {
	if all := s.GetRestores(); len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// FenceTime is the time until which the former cluster may have been running, in Unix
// nanoseconds; 0 if r is nil. Until the cluster is resumed, that is the time of the restore.
func FenceTime(r *nodev1.Restore) int64 {
	return max(r.GetRestoredAt(), r.GetResumedAt())
}

// TimersHeld reports whether timers must wait. Older releases stored only the pause.
func TimersHeld(r *nodev1.Restore) bool { return r.GetPaused() || r.GetTimersHeld() }

// Position is a cluster's place in its lineage. The zero value is unknown.
type Position struct {
	// ID is the id of the lineage's first cluster.
	ID string
	// Epoch is 0 for that cluster.
	Epoch uint64
}

// Of is the position of the cluster with this state.
func Of(s *nodev1.MetaState) Position {
	if all := s.GetRestores(); len(all) > 0 {
		return Position{all[0].GetFormerClusterId(), Latest(s).GetEpoch()}
	}
	return Position{ID: s.GetClusterId()}
}

// Replaces reports whether p is a later cluster of the same lineage.
func (p Position) Replaces(other Position) bool {
	return p.ID != "" && p.ID == other.ID && p.Epoch > other.Epoch
}

// Header carries a position in gRPC metadata. A restored cluster sends its own, and a client the
// latest that it has seen.
const Header = "writ-epoch"

// String is the form in which positions are sent.
func (p Position) String() string { return p.ID + "/" + strconv.FormatUint(p.Epoch, 10) }

// Parse reads what String wrote. Anything else is the unknown position.
func Parse(text string) Position {
	id, number, _ := strings.Cut(text, "/")
	epoch, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return Position{}
	}
	return Position{id, epoch}
}
