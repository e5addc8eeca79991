package relay

import (
	"slices"

	"writ/base/fair"
	"writ/base/model"
)

// This file divides the room of a kind between its entities and tenants, so that the lanes to one slow entity do
// not keep those to the others on disk.

// emptyPageDelay is how many times Retry.First a pass waits after a page of which no lane had room.
const emptyPageDelay = 5

// occupancy returns the number of d's lanes in memory, and the limit for its shares. That limit leaves the reserve
// of the shares within d's room. The caller holds mu.
func (b *Backlog) occupancy(d *destination, extra int64) (used, limit int64) {
	used = d.sending + d.retrying
	return used, (used + b.room(d, extra)) * 4 / 5
}

// withinShare reports whether another lane to an entity may enter. extra is as in room, and planned counts the lanes
// that are about to enter. The caller holds mu.
func (b *Backlog) withinShare(d *destination, to model.Ref, extra, planned int64) bool {
	used, limit := b.occupancy(d, extra)
	return d.laneBytes == sinkLaneBytes || d.sending+planned == 0 || d.shares.Allows(fair.Owner(to), used+planned, limit)
}

// addToShare counts a lane that has entered. The caller holds mu.
func (b *Backlog) addToShare(d *destination, l *Lane) {
	l.inShares = fair.Contended(b.occupancy(d, 0))
	if l.inShares {
		d.shares.Add(fair.Owner(l.to), 1)
	}
}

// removeFromShare undoes addToShare. The caller holds mu.
func (d *destination) removeFromShare(l *Lane) {
	if l.inShares {
		d.shares.Add(fair.Owner(l.to), -1)
	}
}

// withinShares removes the lanes from a page that would only be set aside again. If that leaves none, it waits,
// so that a pass over the backlog of one slow entity takes little CPU.
func (b *Backlog) withinShares(d *destination, page []LaneName) []LaneName {
	b.mu.Lock()
	var planned int64
	kept := slices.DeleteFunc(page, func(l LaneName) bool {
		if !b.withinShare(d, l.Destination, headroom, planned) {
			d.setAside = true
			return true
		}
		planned++
		d.shares.Add(fair.Owner(l.Destination), 1)
		return false
	})
	for _, l := range kept {
		d.shares.Add(fair.Owner(l.Destination), -1)
	}
	b.mu.Unlock()
	if len(kept) == 0 && len(page) > 0 {
		b.sleep(emptyPageDelay*b.cfg.Retry.First, d.wake)
	}
	return kept
}
