package membership

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// rejoin keeps trying to join the seeds and all members that were lost. It runs on every node until the node
// stops, because memberlist does not heal a long partition by itself.
func (g *Gossip) rejoin(ctx context.Context) {
	j := joiner{g: g, seen: map[string]string{}}
	for first := true; ; first = false {
		g.contested.Store(false)
		j.round(ctx, first)
		if first {
			if !g.uncontested(ctx) {
				return
			}
			g.established.Store(true)
			close(g.settled)
		}
		if !j.pause(ctx) {
			return
		}
	}
}

type joiner struct {
	g    *Gossip
	seen map[string]string // the state that was last logged for each seed
	sync bool              // the next round also syncs with all live members
}

// fastRejoinInterval replaces the rejoin interval while no other node has been found, or while other nodes
// still hold a stale entry of this node's previous run.
const fastRejoinInterval = time.Second

// pause waits until the next round is due, with 25% jitter. It returns false if the context ends.
func (j *joiner) pause(ctx context.Context) bool {
	d := j.g.config.RejoinInterval
	contested := j.g.contested.Load()
	if contested || (len(j.g.config.Join) > 0 && j.g.table.size() == 1) {
		d = min(d, fastRejoinInterval)
	}
	j.sync = contested
	timer := time.NewTimer(d - d/4 + rand.N(d/2+1))
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-j.g.poke: // this node's metadata has changed
		if err := j.g.list.UpdateNode(time.Second); err != nil {
			j.g.logger.Debug("gossip: this node's updated entry has not been broadcast yet", slog.Any("error", err))
		}
		j.sync = true // fetch the hints that were dropped while the cluster id was unknown
	}
	return true
}

// round tries to join all missing seeds and members in parallel.
func (j *joiner) round(ctx context.Context, first bool) {
	var group sync.WaitGroup
	var mu sync.Mutex
	outcome := map[string]string{}
	asked := j.g.table.present()
	for seed := range seeds(j.g.config.Join) {
		group.Go(func() {
			state := j.seed(ctx, seed, asked, first)
			mu.Lock()
			defer mu.Unlock()
			outcome[seed] = state
		})
	}
	for _, addr := range j.g.table.missing() {
		group.Go(func() { _ = j.g.join(addr) }) // a member that stays away is expected
	}
	for _, m := range j.g.Members() {
		if j.sync && m.Alive && m.Name != j.g.name { // each member expires the stale entry at a different time
			group.Go(func() { _ = j.g.join(m.Gossip) })
		}
	}
	group.Wait()
	for seed, state := range outcome {
		if ctx.Err() == nil && j.seen[seed] != state {
			j.seen[seed] = state
			j.g.logger.Info("gossip: seed "+state, slog.String("seed", seed))
		}
	}
}

func seeds(list []string) map[string]bool {
	set := map[string]bool{}
	for _, seed := range list {
		set[seed] = true
	}
	return set
}

// These are the states of a seed. Each change is logged.
const (
	seedJoined     = "joined"
	seedSelf       = "is this node"
	seedUnresolved = "has a name that cannot be resolved: trying again"
	seedOtherKey   = "has another gossip key: trying again"
	seedSilent     = "does not answer: trying again"
)

// seed joins one seed, unless a live member already has its address, and returns the seed's state.
func (j *joiner) seed(ctx context.Context, seed string, present map[netip.AddrPort]bool, first bool) string {
	host, port, _ := splitPort(seed)
	found, err := resolve(ctx, host)
	if err != nil {
		j.g.logger.Debug("gossip: resolve seed", slog.String("seed", seed), slog.Any("error", err))
		return seedUnresolved
	}
	state := seedSelf
	for _, ip := range found {
		addr := netip.AddrPortFrom(ip, uint16(port))
		switch {
		case addr == j.g.address:
			continue
		case present[addr] && !first:
			return seedJoined
		}
		if err = j.g.join(addr.String()); err == nil {
			return seedJoined
		}
		state = seedSilent
		if keysDiffer(err) {
			state = seedOtherKey
		}
		j.g.logger.Debug("gossip: join seed", slog.String("seed", seed), slog.Any("address", addr), slog.Any("error", err))
	}
	return state
}
