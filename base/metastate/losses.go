package metastate

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"sort"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	lossBytes = 4
	// maxLossBytes limits the lanes that the meta state lists, for all restores together.
	maxLossBytes = 128 << 10
)

// Loss names a lane of which one end lacks events that the other has recorded.
type Loss struct {
	Source, Destination model.Ref
	// AtSource is set if the source lacks them.
	AtSource bool
}

// hash is short, because a collision only makes an operator check a request needlessly.
func (l Loss) hash() uint32 {
	name := fmt.Sprintf("%s\x00%s\x00%s\x00%s\x00%s\x00%t", l.Source.Tenant, l.Source.Kind, l.Source.ID, l.Destination.Kind, l.Destination.ID, l.AtSource)
	sum := sha256.Sum256([]byte(name))
	return binary.BigEndian.Uint32(sum[:])
}

// RecordLosses stores what the latest restore has found, and moves the findings of the earlier ones to it. If there are
// too many lanes, the oldest lists are dropped, and then count as incomplete.
func RecordLosses(s *nodev1.MetaState, found []Loss, incomplete bool) {
	latest := LatestRestore(s)
	for _, earlier := range s.GetRestores()[:len(s.GetRestores())-1] {
		for _, losses := range earlier.GetLosses() {
			losses.FencedAt = cmp.Or(losses.GetFencedAt(), FenceTime(earlier))
		}
		latest.Losses = append(latest.Losses, earlier.GetLosses()...)
		earlier.Losses = nil
	}
	if len(found) > 0 || incomplete {
		latest.Losses = append(latest.Losses, &nodev1.LaneLosses{Epoch: latest.GetEpoch(), Lanes: encodeLosses(found), Incomplete: incomplete})
	}
	left := maxLossBytes
	for _, losses := range slices.Backward(latest.GetLosses()) {
		if losses.GetIncomplete() || len(losses.GetLanes()) > left {
			losses.Incomplete = true
			losses.Lanes = nil
		}
		left -= len(losses.GetLanes())
	}
}

func encodeLosses(found []Loss) (encoded []byte) {
	hashes := make([]uint32, len(found))
	for i, loss := range found {
		hashes[i] = loss.hash()
	}
	slices.Sort(hashes)
	for _, hash := range hashes {
		encoded = binary.BigEndian.AppendUint32(encoded, hash)
	}
	return encoded
}

// MayInclude reports whether a restore has listed a loss, or cannot rule it out.
func MayInclude(losses *nodev1.LaneLosses, loss Loss) bool {
	lanes := losses.GetLanes()
	hash := loss.hash()
	_, listed := sort.Find(len(lanes)/lossBytes, func(i int) int { return cmp.Compare(hash, binary.BigEndian.Uint32(lanes[i*lossBytes:])) })
	return listed || losses.GetIncomplete()
}

// WasForced reports whether a restore may have taken the shards from different moments. It is true for nil.
func WasForced(r *nodev1.Restore) bool {
	return r.GetCutAt() == 0 || slices.ContainsFunc(r.GetLosses(), func(l *nodev1.LaneLosses) bool { return l.GetEpoch() == r.GetEpoch() })
}
