package tenantguard

import (
	"context"
	"slices"
	"time"

	"writ/base/syncutil"
)

// startInterval is the pause between a starting node's attempts, for which calls may be waiting.
const startInterval = 50 * time.Millisecond

// watchPeers keeps g.open up to date.
func (g *Guard) watchPeers(ctx context.Context) {
	// Gossip learns all members from the first one that it reaches.
	for len(g.cfg.Peers()) == 0 && !g.cfg.CaughtUp() {
		if !syncutil.Sleep(ctx, startInterval) {
			return
		}
	}
	// The first attempts can fail while this node is still connecting.
	first, cancel := context.WithTimeout(ctx, answerTimeout)
	decided := g.updateOpen(first)
	for !decided && syncutil.Sleep(first, startInterval) {
		decided = g.updateOpen(first)
	}
	cancel()
	close(g.asked)
	for syncutil.Sleep(ctx, refreshInterval) {
		g.updateOpen(ctx)
	}
}

// updateOpen updates g.open. It reports whether a peer without tokens was found, or all peers have answered.
func (g *Guard) updateOpen(ctx context.Context) (decided bool) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	open, complete := g.cfg.WithoutTokens(ctx, g.cfg.Peers())
	switch current := g.open.Load(); {
	case len(open) == 0:
		g.open.Store(nil)
	case current == nil || !slices.Contains(open, current.name):
		g.open.Store(&openPeer{name: open[0]})
	}
	return len(open) > 0 || complete
}
