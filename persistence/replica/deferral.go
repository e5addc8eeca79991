package replica

import (
	"slices"
	"time"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
	"writ/sharding"
)

const (
	// deferInterval is the minimum time between two releases of deferred work (see deferral). The event loop
	// releases that work in its first iteration after the interval, so that it can share a packet and a sync
	// with the other work of that iteration.
	deferInterval = 20 * time.Millisecond
	// maxDeferral is the longest that work is deferred (see deferral) if nothing else wakes the event loop. A
	// leader first sends an entry only to the followers that it needs for a majority. If one of those stalls,
	// the others get the entry after at most this time, which limits the delay of the commit.
	maxDeferral = 30 * time.Millisecond
	// congestedApply replaces deferInterval for the entries that the followers of a congested node have yet to apply. A
	// longer run of entries finds more of the store in the CPU's caches, but stale reads are that much older.
	congestedApply = 100 * time.Millisecond
	// deferBytes and deferEntries limit the log entries that the leader of one group holds back, to send them
	// to a follower later in a batch. Both are well below the Raft core's limits on data in flight, so that
	// holding entries back does not stop replication.
	deferBytes   = 256 << 10
	deferEntries = 64
)

// deferral delays work that no commit is waiting for, and later releases it for all groups together:
//
//   - A leader sends an entry at once only to the fastest followers that it needs for a majority. The others
//     get many entries in one message, and sync them together.
//   - The same holds for the heartbeats that confirm a leader for its reads. The others get only the latest.
//   - A follower of a busy leader applies many entries together.
//
// The first work after a quiet interval is not held. To Raft, the delay looks like a slow network or state
// machine, so safety does not depend on it. Only the event loop's goroutine uses a deferral.
type deferral struct {
	peers      roundTrips
	confirmers roundTrips  // times heartbeats, because a node that only serves reads sends no entries
	groups     []*group    // the groups that may hold work
	released   time.Time   // when work was last released
	applied    time.Time   // when that last included the entries to apply
	congested  bool        // set by the event loop while the node is congested
	timer      *time.Timer // wakes an idle loop, so that it releases the work

	ready []transport.Envelope // the messages to send at the end of the event loop's current iteration
}

// heldWork is the deferred work of one group.
type heldWork struct {
	appends    []consensus.Message // at most one for each follower
	heartbeats []consensus.Message // likewise
	entries    []consensus.Committed
	bytes      int  // the size of entries
	listed     bool // set while the group is in deferral.groups
}

func newDeferral() deferral {
	return deferral{peers: roundTrips{}, confirmers: roundTrips{}, timer: time.NewTimer(0)}
}

// send queues a Raft message for the end of the event loop's current iteration. If the message carries
// entries for a follower that the leader does not need for a majority, send instead holds it, to merge it
// with later messages.
func (d *deferral) send(g *group, m consensus.Message, now time.Time) {
	if _, asks := m.Confirmation(); asks && g.key.Shard != metaShard {
		d.confirm(g, m, now)
		return
	}
	if !m.Appends() {
		d.emit(g, m, now)
		return
	}
	if i := slices.IndexFunc(g.held.appends, func(held consensus.Message) bool { return held.To == m.To }); i >= 0 {
		if merged, ok := g.held.appends[i].Merge(m); ok {
			m = merged
		} else {
			d.emit(g, g.held.appends[i], now)
		}
		g.held.appends = slices.Delete(g.held.appends, i, i+1)
	}
	if m.Len() == 0 || g.key.Shard == metaShard {
		d.emit(g, m, now)
		return
	}
	spare := g.core.Spare(m.To, func(s sharding.Server) bool { return d.peers.faster(s.Node, m.To.Node, now) })
	d.peers.setSpare(m.To.Node, spare)
	if !spare || m.Size() >= deferBytes || m.Len() >= deferEntries {
		d.emit(g, m, now)
		return
	}
	g.held.appends = append(g.held.appends, m)
	d.list(g)
}

// confirm is like send, for a heartbeat that reads are waiting for.
func (d *deferral) confirm(g *group, m consensus.Message, now time.Time) {
	g.held.heartbeats = slices.DeleteFunc(g.held.heartbeats, func(held consensus.Message) bool { return held.To == m.To })
	spare := g.core.Spare(m.To, func(s sharding.Server) bool { return d.confirmers.faster(s.Node, m.To.Node, now) })
	d.confirmers.setSpare(m.To.Node, spare)
	if !spare {
		d.emit(g, m, now)
		return
	}
	g.held.heartbeats = append(g.held.heartbeats, m)
	d.list(g)
}

// received ends the round trips that a message answers.
func (d *deferral) received(shard uint32, m consensus.Message) {
	d.peers.received(shard, m)
	if number, asks := m.Confirmation(); number > 0 && !asks {
		d.confirmers.answered(m.From.Node, shard, number)
	}
}

// emit queues a message to be sent at the end of the event loop's current iteration. It drops the message if
// the local replica has stopped or is suspended. Such a replica has told its peers that it is leaving (see
// group.announceExit), and a later message would make them treat it as their leader again.
func (d *deferral) emit(g *group, m consensus.Message, now time.Time) {
	if g.ctx.Err() == nil && !g.suspended.Load() {
		d.peers.sent(g.key.Shard, m, now)
		if number, asks := m.Confirmation(); asks {
			d.confirmers.start(m.To.Node, g.key.Shard, number, now)
		}
		d.ready = append(d.ready, transport.Envelope{Shard: g.key.Shard, Epoch: g.key.Epoch, Message: m})
	}
}

// apply passes committed entries to the group's applier goroutine, together with any that were held back
// earlier. On a follower that expects more commits soon, it instead holds the entries back, up to deferBytes,
// so that they are applied in one batch. A task that installs a snapshot is never held back.
func (d *deferral) apply(g *group, task applyTask) {
	for _, e := range task.entries {
		g.held.bytes += len(e.Data)
	}
	if len(g.held.entries) > 0 {
		task.entries = append(g.held.entries, task.entries...)
	}
	g.held.entries = task.entries
	switch {
	case task.install != nil || g.held.bytes >= deferBytes || !g.core.Trails():
		g.releaseEntries(task.install)
	case len(task.entries) > 0:
		d.list(g)
	}
}

func (g *group) releaseEntries(install *received) {
	if install != nil || len(g.held.entries) > 0 {
		g.committed.Put(applyTask{g.held.entries, install})
	}
	g.held.entries, g.held.bytes = nil, 0
}

func (d *deferral) list(g *group) {
	if g.held.listed {
		return
	}
	if len(d.groups) == 0 {
		d.timer.Reset(time.Until(d.released.Add(maxDeferral)))
	}
	g.held.listed, d.groups = true, append(d.groups, g)
}

// finishTurn ends an iteration of the event loop, and passes the Raft messages to send, which must not keep the slice.
// If deferInterval has passed since the last release, it first releases the messages and log entries that were held back
// for batching.
func (d *deferral) finishTurn(now time.Time, send func([]transport.Envelope)) {
	if len(d.groups) > 0 && now.Sub(d.released) >= deferInterval {
		applies, groups := !d.congested || now.Sub(d.applied) >= congestedApply, d.groups
		if applies {
			d.applied = now
		}
		d.groups, d.released = nil, now
		d.timer.Stop()
		for _, g := range groups {
			for _, m := range slices.Concat(g.held.appends, g.held.heartbeats) {
				d.emit(g, m, now)
			}
			g.held.appends, g.held.heartbeats, g.held.listed = nil, nil, false
			if applies {
				g.releaseEntries(nil)
			} else if len(g.held.entries) > 0 {
				d.list(g)
			}
		}
		d.peers.prune(now)
		d.confirmers.prune(now)
	}
	send(d.ready)
	d.ready = slices.Delete(d.ready, 0, len(d.ready))
}
