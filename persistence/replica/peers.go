package replica

import (
	"context"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
)

// newTransport returns the transport of a host.
func newTransport(h *Host) *transport.Transport {
	c := h.config
	return transport.New(h.ctx, transport.Config{
		ClusterID: c.ClusterID, Self: h.server(0), Listener: c.Listener, Resolve: c.Resolve, Dial: c.Dial,
		DialTimeout: c.Timing.Dial, IdleTimeout: c.Timing.RPC, Format: h.ActiveFormat,
		MetaShard: metaShard, Handler: peerHandler{h}, Logger: h.logger,
	})
}

// peerHandler passes what other nodes send to the groups of a host.
type peerHandler struct{ host *Host }

// Inspect implements transport.Handler.
func (p peerHandler) Inspect(e transport.Envelope) error { return p.host.rollbackDetector.observe(e) }

// Receive implements transport.Handler.
func (p peerHandler) Receive(ctx context.Context, messages []transport.Envelope) {
	l := p.host.loop
	l.post(ctx, func() { l.receive(messages) })
}

// Lost implements transport.Handler. Replicas whose leader was on the lost node start an election without
// waiting for a timeout. That makes failover quick when a process dies.
func (p peerHandler) Lost(node string) {
	l := p.host.loop
	l.post(p.host.ctx, func() { l.stepAll(func(c *consensus.Core) { c.Lost(node) }) })
}

// Preamble implements transport.Handler.
func (p peerHandler) Preamble(to Server) func() (transport.Envelope, bool) {
	var sent stampsSent
	return func() (transport.Envelope, bool) { return p.host.rollbackDetector.announce(to, &sent) }
}
