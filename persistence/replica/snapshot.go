package replica

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"writ/internal/fault"
	"writ/persistence/consensus"
)

// A snapshot travels on a connection of its own. After the handshake the sender
// writes an offer; the receiver answers whether it has the disk space; the
// content follows; and the receiver answers again when it has installed it or
// does not need it. This is a wire format.

// verifyBytes is how much of a file its receiver must check and install per Timing.RPC.
const verifyBytes = 4 << 20

// snapshotHead describes the content of a snapshot.
type snapshotHead struct {
	consensus.Snapshot
	Size int64
	CRC  []byte // of the meta state; a shard file has its sums inside
}

// offer announces a snapshot, as a packet of JSON.
type offer struct {
	Shard             uint32
	Epoch, LeaderTerm uint64
	From, To          Server
	Head              snapshotHead
	// DryRun only asks whether a snapshot of this size would be taken. A receiver that does
	// not know the field answers alike, and then finds the connection closed.
	DryRun bool `json:",omitempty"`
}

// received is a verified file that waits for the applier.
type received struct {
	consensus.Snapshot
	path    string
	request *request
}

// beginSending sends a follower a snapshot, unless one is on its way. The loop calls it.
func (g *group) beginSending(to Server, term uint64) {
	if g.sending[to] {
		return
	}
	g.sending[to] = true
	refused := g.refused[to]
	g.spawn(func() {
		refused, err := g.sendSnapshot(to, term, refused)
		if err != nil && g.ctx.Err() == nil {
			g.host.warn("sending a snapshot failed; retrying", to.Node, fmt.Errorf("shard %d: %w", g.key.shard, err))
			pause(g.ctx, g.timing.ElectionTimeout)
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

// sendSnapshot returns the size of a snapshot that the follower did not get, or 0. Given
// such a size, it asks before it makes another copy, which costs a pass over the whole file.
func (g *group) sendSnapshot(to Server, term uint64, refused int64) (int64, error) {
	ctx, cancel := context.WithCancel(g.ctx)
	defer cancel()
	go func() { // the next leader sends its own
		g.awaitRole(ctx, func(r consensus.Role) bool { return r.Term != term })
		cancel()
	}()
	o := offer{Shard: g.key.shard, Epoch: g.key.epoch, LeaderTerm: term, From: g.self, To: to}
	if refused > 0 {
		question := o
		question.Head.Size, question.DryRun = refused, true
		conn, err := g.host.dial(ctx, to, forSnapshot)
		if err == nil {
			err = errors.Join(conn.sendOffer(question), conn.Close())
		}
		if err != nil {
			return refused, err
		}
	}
	head, content, err := g.machine.snapshot()
	if err != nil {
		return 0, err
	}
	defer content.Close()
	o.Head = head
	conn, err := g.host.dial(ctx, to, forSnapshot)
	if err == nil {
		err = conn.sendFile(o, content)
	}
	if err != nil {
		return head.Size, err
	}
	return 0, nil
}

func (c idleTimeoutConn) sendOffer(o offer) error {
	encoded, err := json.Marshal(o)
	if err != nil {
		return err
	}
	if _, err := c.Write(appendPacket(nil, func(b []byte) []byte { return append(b, encoded...) })); err != nil {
		return err
	}
	return readAnswer(c)
}

func (c idleTimeoutConn) sendFile(o offer, content io.Reader) error {
	if err := c.sendOffer(o); err != nil {
		return err
	}
	if _, err := io.Copy(c, content); err != nil {
		return err
	}
	c.timeout *= time.Duration(2 + o.Head.Size/verifyBytes)
	return readAnswer(c)
}

// receiveSnapshot serves a connection that brings one. The error is the last answer.
func (h *Host) receiveSnapshot(conn idleTimeoutConn) error {
	var packet bytes.Buffer
	var o offer
	if err := cmp.Or(readPacket(conn, &packet), json.Unmarshal(packet.Bytes(), &o)); err != nil {
		return err
	}
	for _, g := range h.groups() {
		switch {
		case g.key.shard != o.Shard:
		case g.key.epoch != o.Epoch:
			return fmt.Errorf("shard %d is at epoch %d here, not %d", o.Shard, g.key.epoch, o.Epoch)
		case g.self != o.To:
			return fmt.Errorf("the replica of shard %d here is %s, not %s", o.Shard, g.self, o.To)
		case g.suspended.Load():
			return errSuspended
		case g.enter():
			defer g.busy.Done()
			defer context.AfterFunc(g.ctx, func() { _ = conn.Close() })()
			return g.receive(conn, o)
		}
	}
	return fmt.Errorf("node %s serves no replica of shard %d", h.config.Node, o.Shard)
}

// receive stores a snapshot, checks it and offers it to the core. The replica goes on
// voting while it comes in.
func (g *group) receive(conn idleTimeoutConn, o offer) (err error) {
	on := &reception{size: o.Head.Size}
	if g.key.shard != metaShard { // that one is small, and a node with a full disk needs it too
		on.reserved, err = g.host.diskSpace.reserve(on.size)
		g.short.note(g.logger, err)
		if err != nil {
			return err
		}
		defer on.reserved.end()
	}
	if o.DryRun {
		return nil
	}
	if on.file, err = os.CreateTemp(g.host.tempDir(), receivedPattern); err != nil {
		return err
	}
	path := on.file.Name()
	g.receiving.Store(on)
	defer func() {
		g.receiving.CompareAndSwap(on, nil)
		err = errors.Join(err, removeIfThere(path))
	}()
	if err = writeAnswer(conn, nil); err == nil {
		_, err = io.CopyN(on, conn, on.size)
	}
	if err = errors.Join(err, on.file.Sync(), on.file.Close()); err == nil {
		err = g.machine.verify(path, o.Head)
	}
	if isNewer(err) {
		g.machine.fail(err) // the next attempt would end like this one
	}
	if err != nil {
		return err
	}
	return g.await(g.ctx, g.ask(func(c *consensus.Core, r *request) {
		if !c.Offer(o.From, o.LeaderTerm, o.Head.Snapshot, &received{o.Head.Snapshot, path, r}) {
			answer(r, nil, nil)
		}
	}))
}

// reception is a snapshot that is coming in.
type reception struct {
	file     *os.File
	reserved *reservation // nil in the meta group
	size     int64
	got      atomic.Int64
}

// Write implements io.Writer.
func (r *reception) Write(b []byte) (int, error) {
	r.got.Add(int64(len(b)))
	if r.reserved != nil {
		r.reserved.use(int64(len(b)))
		if err := fault.Point(fault.Receive); err != nil {
			return 0, err
		}
	}
	return r.file.Write(b)
}
