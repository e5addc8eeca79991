package membership

import (
	"log/slog"

	"github.com/hashicorp/memberlist"
)

// Tell sends a small payload to one member's [Config.Told], in a datagram. It may be lost, but never waits
// behind other data in a connection.
func (g *Gossip) Tell(node string, payload []byte) {
	m, known := g.Lookup(node)
	if !known {
		return
	}
	b := appendText(appendText([]byte{messageDirect}, g.table.own().ClusterID), g.name)
	if err := g.list.SendToAddress(memberlist.Address{Addr: m.Gossip, Name: node}, append(b, payload...)); err != nil {
		g.logger.Debug("gossip: message not sent", slog.String("to", node), slog.Any("error", err))
	}
}

func (d delegate) takeDirect(b []byte) {
	r := reader{b: b}
	clusterID, from := r.text(), r.text()
	if told := d.g.config.Told; told != nil && !r.bad && clusterID == d.g.table.own().ClusterID {
		told(from, r.b)
	}
}
