package background

import (
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// backlogLanes is the number of lanes that one survey reads from all shards together, to count their events.
const backlogLanes = 2048

// laneLister is the part of a store that a backlogScan reads.
type laneLister interface {
	LanesOf(which persistence.Which, after persistence.LaneName, limit int) ([]persistence.LaneState, error)
}

// backlogScan counts the events in a shard's active lanes by the kind or sink that they lead to. A pass over many
// lanes takes several surveys, so that the backlog of one sink neither slows the node nor hides that of another.
type backlogScan struct {
	at persistence.LaneName
	// last holds the counts of the last complete pass, and partial those of the current one.
	last, partial map[string]uint64
}

// advance reads the next lanes. It counts those that lead to a wanted destination.
func (b *backlogScan) advance(store laneLister, limit int, wanted func(destination string) bool) {
	lanes, err := store.LanesOf(persistence.OpenLanes, b.at, limit)
	if err != nil { // the store reports its own errors
		return
	}
	if b.partial == nil {
		b.partial = map[string]uint64{}
	}
	for _, l := range lanes {
		b.at = l.LaneName
		if l.Lane.GetStatus() == recordv1.Lane_ACTIVE && wanted(l.Destination.Kind) {
			b.partial[l.Destination.Kind] += l.Lane.GetNumbered() - l.Lane.GetConfirmed()
		}
	}
	if len(lanes) < limit {
		*b = backlogScan{last: b.partial}
	}
}

// addTo adds the shard's counts to a total. A growing backlog shows before its pass is complete.
func (b *backlogScan) addTo(total map[string]uint64) {
	for name, n := range b.last {
		total[name] += n
	}
	for name, n := range b.partial {
		total[name] += n - min(n, b.last[name])
	}
}

// backlogScans holds the scans of the shards that a node leads.
type backlogScans map[uint32]*backlogScan

// advance continues the scans, and returns the waiting events by destination.
func (all backlogScans) advance(stores map[uint32]*persistence.Store, wanted func(destination string) bool) map[string]uint64 {
	for shard := range all {
		if stores[shard] == nil {
			delete(all, shard)
		}
	}
	for shard, store := range stores {
		if store.Progress().WaitingEvents == 0 {
			delete(all, shard)
		} else if all[shard] == nil {
			all[shard] = &backlogScan{}
		}
	}
	total := map[string]uint64{}
	for shard, scan := range all {
		scan.advance(stores[shard], 1+backlogLanes/len(all), wanted)
		scan.addTo(total)
	}
	return total
}
