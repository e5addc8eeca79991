package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"writ/base/fault"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
)

// received is a snapshot file that has arrived and been verified, and is waiting to be installed.
type received struct {
	consensus.Snapshot
	path    string
	request *request
}

// beginSending starts sending a snapshot to a follower in the background, unless one is already being sent to
// it. It is called from the event loop.
func (g *group) beginSending(to Server, term uint64) {
	if g.sending[to] {
		return
	}
	g.sending[to] = true
	refused := g.refused[to]
	g.spawn(func() {
		refused, err := g.sendSnapshot(to, term, refused)
		if err != nil && g.ctx.Err() == nil {
			g.host.transport.Warn("sending a snapshot failed; retrying", to.Node, fmt.Errorf("shard %d: %w", g.key.Shard, err))
			syncutil.Sleep(g.ctx, g.timing.ElectionTimeout)
		}
		g.do(func(c *consensus.Core) {
			delete(g.sending, to)
			g.refused[to] = refused
			if refused == 0 {
				delete(g.refused, to)
			}
			c.SnapshotSent(to)
		})
	})
}

// sendSnapshot sends a snapshot to a follower, and continues even if the leader changes. It first asks whether the
// follower would accept one, to avoid copying the whole shard file in vain. If the transfer fails, it returns the
// snapshot's size, and the caller passes that size back as "refused", so that the retry asks for that much space.
func (g *group) sendSnapshot(to Server, term uint64, refused int64) (int64, error) {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	o := transport.Offer{Shard: g.key.Shard, Epoch: g.key.Epoch, LeaderTerm: term, From: g.self, To: to}
	o.Head.Size = refused
	if err := g.host.transport.Ask(ctx, o); err != nil {
		return refused, err
	}
	var needed bool // the follower may just have installed a former leader's snapshot
	if err := g.await(ctx, g.ask(func(c *consensus.Core, r *request) {
		needed = c.AwaitsSnapshot(to)
		answer(r, nil, nil)
	})); err != nil || !needed {
		return 0, err
	}
	header, content, err := g.machine.snapshot()
	if err != nil {
		return 0, err
	}
	defer content.Close()
	if g.view().Term != term {
		return 0, nil // the snapshot may have been taken in a later term; see consensus.Core.Offer
	}
	o.Head = header
	defer g.warnIfOutgrown(header)
	for _, voter := range g.members.Load().Without(g.self).Without(to).Voters {
		go g.keepLogOn(ctx, voter, header.Index)
	}
	if err := g.host.transport.SendSnapshot(ctx, to, o, io.TeeReader(content, g.pacedWriter())); err != nil {
		return header.Size, err
	}
	return 0, nil
}

// hasOutgrown reports whether the log has dropped entries that follow a snapshot with the given index.
func (g *group) hasOutgrown(index uint64) bool {
	first, _ := g.log.Bounds()
	return first > index+1
}

func (g *group) warnIfOutgrown(header transport.SnapshotHeader) {
	if g.hasOutgrown(header.Index) {
		g.logger.Warn("sending a snapshot took too long: the log has outgrown it, so the receiver may need another one; increase the network bandwidth or reduce the load",
			slog.Uint64("index", header.Index), slog.Int64("bytes", header.Size))
	}
}

// keepLogOn makes another voter keep the entries after a snapshot until the context ends. If that voter became the
// leader without them, the snapshot's receiver would need a second one.
func (g *group) keepLogOn(ctx context.Context, voter Server, index uint64) {
	for wait := time.Duration(0); syncutil.Sleep(ctx, wait); wait = pinAfter / 3 {
		if g.hasOutgrown(index) {
			return // the voter need not keep more than this replica does
		}
		_ = g.host.transport.Ask(ctx, transport.Offer{Shard: g.key.Shard, Epoch: g.key.Epoch, From: g.self, To: voter, KeepFrom: index}) // at worst, a second snapshot is needed
	}
}

// ReceiveSnapshot implements transport.Handler. It passes the snapshot to the group that it is meant for.
func (p peerHandler) ReceiveSnapshot(o *transport.Incoming) error {
	h := p.host
	for _, g := range h.groups() {
		switch {
		case g.key.Shard != o.Shard:
		case g.key.Epoch != o.Epoch:
			return fmt.Errorf("shard %d is at epoch %d here, not %d", o.Shard, g.key.Epoch, o.Epoch)
		case g.self != o.To:
			return fmt.Errorf("the replica of shard %d here is %s, not %s", o.Shard, g.self, o.To)
		case g.suspended.Load():
			return errSuspended
		case g.enter():
			defer g.busy.Done()
			defer context.AfterFunc(g.ctx, o.Abort)()
			return g.receive(o)
		}
	}
	return fmt.Errorf("node %s serves no replica of shard %d", h.config.Node, o.Shard)
}

// receive stores an incoming snapshot, verifies it and offers it to the Raft core. The replica keeps voting
// during the transfer.
func (g *group) receive(o *transport.Incoming) (err error) {
	switch running := g.receiving.Load(); {
	case o.KeepFrom > 0:
		g.log.PinForPeer(o.KeepFrom, time.Now().Add(pinAfter))
		return nil
	case running != nil && running.from != o.From && running.progresses(g.timing.RPC/2):
		return fmt.Errorf("a snapshot from the former leader %s is still arriving", running.from.Node)
	case o.DryRun && o.Head.Size == 0:
		return nil
	}
	on := &reception{from: o.From, began: time.Now(), size: o.Head.Size}
	dir := g.host.tempDir()
	if g.key.Shard != metaShard { // reserve no space for the meta state: it is small, and a node with a full disk needs it too
		on.reserved, err = g.host.diskSpace.reserve(on.size)
		g.lowSpace.note(g.logger, err)
		if err != nil {
			return err
		}
		defer on.reserved.end()
		dir = g.host.shardDir()
	}
	if o.DryRun {
		return nil
	}
	file, err := os.CreateTemp(dir, receivedPattern)
	if err != nil {
		return err
	}
	path := file.Name()
	on.file = system.NewUncachedWriter(file)
	g.receiving.Store(on)
	defer func() {
		g.receiving.CompareAndSwap(on, nil)
		err = errors.Join(err, removeIfThere(path))
	}()
	err = o.Accept(io.MultiWriter(on, g.pacedWriter()))
	if err = errors.Join(err, file.Sync(), file.Close()); err == nil {
		err = g.machine.verify(path, o.Head)
	}
	if raftlog.IsNewer(err) {
		g.machine.fail(err) // fail the replica, because the snapshot's format is too new for this binary
	}
	if err == nil && on.reserved != nil && persistence.NeedsMigration(path) { // installing it writes a second file
		err = on.reserved.extend(persistence.MigrationSpace(on.size))
		g.lowSpace.note(g.logger, err)
	}
	if err != nil {
		return err
	}
	election, cancel := context.WithTimeout(g.ctx, g.timing.RPC) // a former leader's snapshot is refused during an election
	defer cancel()
	g.awaitRole(election, func(r consensus.Role) bool { return r.Term <= o.LeaderTerm || r.Leader.Node != "" })
	return g.await(g.ctx, g.ask(func(c *consensus.Core, r *request) {
		if !c.Offer(o.From, o.LeaderTerm, o.Head.Snapshot, &received{o.Head.Snapshot, path, r}) {
			answer(r, nil, nil)
		}
	}))
}

// reception is a snapshot that is coming in.
type reception struct {
	from     Server
	file     io.Writer
	reserved *reservation // nil in the meta group
	size     int64
	got      atomic.Int64
	began    time.Time
	lastData atomic.Int64 // in nanoseconds since began
}

// progresses reports whether the snapshot is complete, or data has arrived within the given time.
func (r *reception) progresses(within time.Duration) bool {
	return r.got.Load() == r.size || time.Since(r.began)-time.Duration(r.lastData.Load()) < within
}

// Write implements io.Writer.
func (r *reception) Write(b []byte) (int, error) {
	r.got.Add(int64(len(b)))
	r.lastData.Store(int64(time.Since(r.began)))
	if r.reserved != nil {
		if err := cmp.Or(r.checkSpace(), fault.Point(fault.Receive)); err != nil {
			return 0, err
		}
	}
	return r.file.Write(b)
}

// checkSpace returns an error if the rest of the snapshot no longer fits. It looks once for each megabyte.
func (r *reception) checkSpace() error {
	if got := r.got.Load(); got-r.reserved.written >= 1<<20 {
		return r.reserved.progress(got)
	}
	return nil
}
