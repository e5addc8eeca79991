package membership

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/memberlist"
)

// The first byte of a message is its type.
const (
	messageHint   = 1
	messageAsk    = 2 // asks which process uses a node name
	messageAnswer = 3 // answers messageAsk
	messageDirect = 4 // see Gossip.Tell
)

// delegate implements memberlist's callbacks, which often run under memberlist's lock. They must therefore
// never block or call memberlist; they only update a table, a queue or a buffered channel.
type delegate struct{ g *Gossip }

// NodeMeta returns this node's encoded metadata.
func (d delegate) NodeMeta(int) []byte { return *d.g.entry.Load() }

// NotifyMsg handles a gossip message from another node. Its first byte is its type.
func (d delegate) NotifyMsg(b []byte) {
	if len(b) == 0 {
		return
	}
	switch b[0] {
	case messageHint:
		d.takeHints(b[1:], true)
	case messageDirect:
		d.takeDirect(b[1:])
	case messageAsk, messageAnswer:
		m, err := decodeInstance(b)
		if err != nil {
			d.g.logger.Debug("gossip: instance message dropped", slog.Any("error", err))
			return
		}
		select { // drop the message if the channel is full; the sender retries
		case d.g.instances <- m:
		default:
		}
	default:
		d.g.logger.Debug("gossip: message of unknown kind dropped", slog.Int("kind", int(b[0])))
	}
}

// GetBroadcasts returns the queued leader hints.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.g.queue.GetBroadcasts(overhead, limit)
}

// LocalState returns all leader hints for memberlist's full state sync, so that a joining node learns them at
// once.
func (d delegate) LocalState(bool) []byte {
	return encodeHints(d.g.table.own().ClusterID, d.g.hints.all()...)
}

// MergeRemoteState merges the leader hints that another node has sent in memberlist's full state sync.
func (d delegate) MergeRemoteState(b []byte, _ bool) { d.takeHints(b, false) }

func (d delegate) takeHints(b []byte, spread bool) {
	clusterID, list, err := decodeHints(b)
	if err != nil {
		d.g.logger.Debug("gossip: leader hints dropped", slog.Any("error", err))
		return
	}
	own := d.g.table.own().ClusterID
	if own == "" || own != clusterID {
		return
	}
	updated := false
	for _, h := range list {
		if !d.g.hints.merge(h) {
			continue
		}
		updated = true
		if spread {
			d.g.spread(h)
		}
	}
	if updated {
		d.g.signal()
	}
}

// NotifyJoin implements memberlist.EventDelegate.
func (d delegate) NotifyJoin(n *memberlist.Node) {
	if clocks := d.g.config.Clocks; clocks != nil && n.Name != d.g.name {
		clocks.Joined(n.Name)
	}
	d.heard(n)
}

// AckPayload implements memberlist.PingDelegate.
func (d delegate) AckPayload() []byte { return d.g.config.Clocks.Reading() }

// NotifyPingComplete implements memberlist.PingDelegate.
func (d delegate) NotifyPingComplete(n *memberlist.Node, roundTrip time.Duration, payload []byte) {
	if m, ok := d.g.Lookup(n.Name); ok && m.Alive { // ignore nodes of other clusters, which Lookup does not list as alive
		d.g.config.Clocks.Probed(n.Name, roundTrip, payload)
	}
}

// NotifyUpdate implements memberlist.EventDelegate.
func (d delegate) NotifyUpdate(n *memberlist.Node) { d.heard(n) }

// NotifyLeave implements memberlist.EventDelegate.
func (d delegate) NotifyLeave(n *memberlist.Node) {
	d.g.table.lost(n.Name)
	if clocks := d.g.config.Clocks; clocks != nil {
		clocks.Left(n.Name)
	}
	d.g.signal()
}

func (d delegate) heard(n *memberlist.Node) {
	m, _, err := decodeEntry(n)
	if err != nil || m.Name == d.g.name {
		return
	}
	d.g.table.heard(m)
	d.g.signal()
}

// NotifyAlive refuses members of another cluster, and members with invalid metadata.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	if n.Name == d.g.name {
		return nil
	}
	m, _, err := decodeEntry(n)
	if err != nil {
		return err
	}
	if own, isForeign := d.g.table.isForeign(m.ClusterID); isForeign {
		d.g.table.foreign(m.Name, m.ClusterID, m.Position)
		d.g.signal()
		return fmt.Errorf("it belongs to cluster %s, this node to %s", m.ClusterID, own)
	}
	return nil
}

// NotifyMerge refuses to merge a peer's member list if all live members in it belong to another cluster. If
// only some do, it allows the merge, and NotifyAlive filters the members individually.
func (d delegate) NotifyMerge(peers []*memberlist.Node) error {
	var refusal error
	admissible := false
	for _, n := range peers {
		// If the peer still lists this node at the address that it had before a restart, schedule another
		// exchange of member lists by setting g.contested. The peer accepts the new address only in a later
		// exchange, after it has marked the old entry as dead. NotifyConflict does not cover this case,
		// because memberlist calls it only while the old entry is alive.
		if n.Name == d.g.name && n.Address() != d.g.address.String() {
			d.g.contested.Store(true)
		}
		if n.State != memberlist.StateAlive || n.Name == d.g.name {
			continue
		}
		m, _, err := decodeEntry(n)
		if err != nil {
			continue
		}
		own, isForeign := d.g.table.isForeign(m.ClusterID)
		if !isForeign {
			admissible = true
			continue
		}
		d.g.table.foreign(m.Name, m.ClusterID, m.Position)
		refusal = fmt.Errorf("node %s belongs to cluster %s, this node to %s", m.Name, m.ClusterID, own)
	}
	if admissible {
		return nil
	}
	return refusal
}

// NotifyConflict is called when two addresses claim one name. It ignores all names but this node's.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	if existing.Name != d.g.name {
		return
	}
	d.g.contested.Store(true)
	select {
	case d.g.conflicts <- other.Address():
	default:
	}
}
