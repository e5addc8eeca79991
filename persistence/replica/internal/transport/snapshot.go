package transport

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"writ/persistence/consensus"
	"writ/sharding"
)

// A snapshot travels on a connection of its own. After the handshake the sender
// writes an offer; the receiver answers whether it has the disk space; the
// content follows; and the receiver answers again when it has installed it or
// does not need it. This is a wire format.

// verifyBytes is the assumed speed at which a receiver verifies and installs a snapshot, in bytes per
// IdleTimeout. The sender uses it to compute how long to wait for the final answer.
const verifyBytes = 4 << 20

// SnapshotHeader describes the content of a snapshot.
type SnapshotHeader struct {
	consensus.Snapshot
	Size int64
	CRC  []byte // the checksum of the meta state; a shard file contains its own checksums
}

// Offer announces a snapshot. It is sent as a packet of JSON.
type Offer struct {
	Shard             uint32
	Epoch, LeaderTerm uint64
	From, To          sharding.Server
	Head              SnapshotHeader
	// DryRun is set if the sender only wants to know whether a snapshot of this size would be accepted. A
	// receiver of an older version ignores the field. It answers as for a real offer, and then finds the
	// connection closed.
	DryRun bool `json:",omitempty"`
	// KeepFrom is set in a dry run for a third replica, and asks it to keep its log from this index on.
	KeepFrom uint64 `json:",omitempty"`
}

// Ask sends an offer as a dry run, to find out whether the receiver would accept a snapshot of that size. If
// the receiver would refuse, Ask returns the reason as an error.
func (t *Transport) Ask(ctx context.Context, o Offer) error {
	ctx, cancel := context.WithCancel(ctx) // the context keeps the connection in memory until it ends
	defer cancel()
	o.DryRun = true
	conn, err := t.dial(ctx, o.To, forSnapshot, func() {})
	if err != nil {
		return err
	}
	return errors.Join(conn.sendOffer(o), conn.Close())
}

// SendSnapshot sends a snapshot to a node and waits until the receiver has installed it or does not need it.
// The connection is closed when ctx ends.
func (t *Transport) SendSnapshot(ctx context.Context, to sharding.Server, o Offer, content io.Reader) error {
	conn, err := t.dial(ctx, to, forSnapshot, func() {})
	if err != nil {
		return err
	}
	return conn.sendFile(o, content)
}

func (c idleTimeoutConn) sendOffer(o Offer) error {
	encoded, err := json.Marshal(o)
	if err != nil {
		return err
	}
	if _, err := c.Write(appendPacket(nil, func(b []byte) []byte { return append(b, encoded...) })); err != nil {
		return err
	}
	return readAnswer(c)
}

func (c idleTimeoutConn) sendFile(o Offer, content io.Reader) error {
	if err := c.sendOffer(o); err != nil {
		return err
	}
	if _, err := io.Copy(c, content); err != nil {
		return err
	}
	c.timeout *= time.Duration(2 + o.Head.Size/verifyBytes)
	return readAnswer(c)
}

// Incoming is a snapshot that another node offers.
type Incoming struct {
	Offer
	conn idleTimeoutConn
}

// Accept tells the sender to send the snapshot, and copies its content to w.
func (in *Incoming) Accept(w io.Writer) error {
	if err := writeAnswer(in.conn, nil); err != nil {
		return err
	}
	_, err := io.CopyN(w, in.conn, in.Head.Size)
	return err
}

// Abort closes the connection, which interrupts [Incoming.Accept].
func (in *Incoming) Abort() { _ = in.conn.Close() }

// receiveSnapshot reads the offer of a snapshot and passes it to the transport's handler. The result of
// receiveSnapshot is sent to the peer as the final answer, which says whether the transfer succeeded.
func (t *Transport) receiveSnapshot(conn idleTimeoutConn) error {
	var packet bytes.Buffer
	in := &Incoming{conn: conn}
	if err := cmp.Or(readPacket(conn, &packet), json.Unmarshal(packet.Bytes(), &in.Offer)); err != nil {
		return err
	}
	return t.config.Handler.ReceiveSnapshot(in)
}
