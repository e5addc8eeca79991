package tenantguard

import (
	"context"
	"slices"
	"sync"
	"time"
)

// startInterval is the pause between a starting node's attempts, for which calls may be waiting.
const startInterval = 50 * time.Millisecond

// peerState is what a peer has said about its tokens.
type peerState int

const (
	silent peerState = iota
	withoutTokens
	withTokens
)

// watchPeers keeps g.open up to date. It asks a peer until that has tokens, so a secured cluster makes no calls.
func (g *Guard) watchPeers(ctx context.Context) {
	// Gossip learns all members from the first one that it reaches.
	for len(g.cfg.Peers()) == 0 && !g.cfg.CaughtUp() {
		if !pause(ctx, startInterval) {
			return
		}
	}
	// The first attempts can fail while this node is still connecting.
	first, cancel := context.WithTimeout(ctx, answerTimeout)
	states := g.askPeers(first, nil)
	for g.open.Load() == nil && peerIn(states, silent) != "" && pause(first, startInterval) {
		states = g.askPeers(first, states)
	}
	cancel()
	close(g.asked)
	for pause(ctx, refreshInterval) {
		if g.cfg.SawOpenNode() {
			clear(states)
		}
		states = g.askPeers(ctx, states)
	}
}

// askPeers returns the state of each live peer, and updates g.open. It does not ask those known to have tokens.
func (g *Guard) askPeers(ctx context.Context, known map[string]peerState) map[string]peerState {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	peers := g.cfg.Peers()
	answers := make([]peerState, len(peers))
	var asking sync.WaitGroup
	for i, peer := range peers {
		answers[i] = known[peer]
		if answers[i] != withTokens {
			asking.Go(func() { answers[i] = g.ask(ctx, peer) })
		}
	}
	asking.Wait()
	states := map[string]peerState{}
	for i, peer := range peers {
		states[peer] = answers[i]
	}
	switch name, current := peerIn(states, withoutTokens), g.open.Load(); {
	case name == "":
		g.open.Store(nil)
	case current == nil || states[current.name] != withoutTokens:
		g.open.Store(&openPeer{name: name})
	}
	return states
}

func (g *Guard) ask(ctx context.Context, peer string) peerState {
	keys, err := g.cfg.KeysOf(ctx, peer)
	switch {
	case err != nil:
		return silent
	case keys.GetTokens() == 0:
		return withoutTokens
	}
	return withTokens
}

// peerIn returns the first name of a peer that is in the given state, or "".
func peerIn(states map[string]peerState, wanted peerState) string {
	var names []string
	for name, state := range states {
		if state == wanted {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return slices.Min(names)
}
