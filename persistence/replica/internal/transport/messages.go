package transport

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/sharding"
)

const (
	// chunkBytes is the most that is written to a connection at once. Each write must finish within
	// IdleTimeout.
	chunkBytes = 64 << 10
	// redialPause is the pause after a failed dial. It does not grow, because a node that returns may be
	// needed for a majority at once.
	redialPause = 20 * time.Millisecond
	// maxKeptBuffer is the largest read buffer that a connection keeps between packets.
	maxKeptBuffer = 4 << 20
)

var errSlow = errors.New("no answer yet")

// Envelope is a Raft message with the group that it belongs to. On the wire it is a packet of four uvarints,
// followed by the message: the shard, the epoch, and the replica generations of sender and receiver. The two
// nodes are not included, because the connection's handshake identifies them.
type Envelope struct {
	Shard uint32
	Epoch uint64
	consensus.Message
}

func (e Envelope) encode(b []byte) []byte {
	for _, n := range [...]uint64{uint64(e.Shard), e.Epoch, e.From.Generation, e.To.Generation} {
		b = binary.AppendUvarint(b, n)
	}
	return e.Encode(b)
}

func parseEnvelope(b []byte, peer hello) (e Envelope, err error) {
	var numbers [4]uint64
	for i := range numbers {
		var size int
		numbers[i], size = binary.Uvarint(b)
		if size <= 0 {
			return e, errors.New("the header of a message cannot be read")
		}
		b = b[size:]
	}
	e.From, e.To = peer.from, peer.to
	e.Shard, e.Epoch, e.From.Generation, e.To.Generation = uint32(numbers[0]), numbers[1], numbers[2], numbers[3]
	err = e.Decode(b)
	return e, err
}

// appendPacket appends a packet: a length (u32), followed by the bytes that body appends.
func appendPacket(b []byte, body func([]byte) []byte) []byte {
	at := len(b)
	b = body(append(b, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}

// readPacket reads one packet. It allocates memory only as data arrives, so a false length cannot exhaust
// memory.
func readPacket(r io.Reader, into *bytes.Buffer) error {
	into.Reset()
	_, err := io.CopyN(into, r, 4)
	if err == nil {
		_, err = io.CopyN(into, r, int64(binary.BigEndian.Uint32(into.Next(4))))
	}
	return err
}

// nextPacket is like readPacket, but does not copy a packet that has arrived whole. The result is valid until the next read.
func nextPacket(r *bufio.Reader, spare *bytes.Buffer) ([]byte, error) {
	length, err := r.Peek(4)
	if err != nil {
		return nil, err
	}
	if !hasPacket(r) {
		err := readPacket(r, spare)
		return spare.Bytes(), err
	}
	packet, _ := r.Peek(4 + int(binary.BigEndian.Uint32(length))) // it is buffered
	_, err = r.Discard(len(packet))
	return packet[4:], err
}

type route struct {
	node, incarnation string
	appends, meta     bool
}

// outgoing is the sending end of a route. It has a goroutine and one connection.
type outgoing struct {
	queue    *syncutil.Queue[Envelope]
	progress progress
}

// Delivers reports whether the entries that this node sends to a server keep arriving there, however slowly. It is false
// if none have been sent lately.
func (t *Transport) Delivers(to sharding.Server, shard uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := t.outgoing[route{to.Node, to.Incarnation, true, shard == t.config.MetaShard}]
	return out != nil && out.progress.steady()
}

// Send queues messages for their nodes. It never blocks.
func (t *Transport) Send(messages []Envelope) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, m := range messages {
		to := route{m.To.Node, m.To.Incarnation, m.Appends(), m.Appends() && m.Shard == t.config.MetaShard}
		out := t.outgoing[to]
		if out == nil {
			out = &outgoing{queue: syncutil.NewQueue[Envelope]()}
			t.outgoing[to] = out
			go t.carry(to, out.queue, &out.progress)
		}
		out.queue.Put(m)
	}
}

// SendOnce is like Send, but leaves no new connection open. It is for a node with which this one may share no group.
func (t *Transport) SendOnce(e Envelope) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if out := t.outgoing[route{node: e.To.Node, incarnation: e.To.Incarnation}]; out != nil {
		out.queue.Put(e)
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(t.ctx, t.config.IdleTimeout)
		defer cancel()
		peer := sharding.Server{Node: e.To.Node, Incarnation: e.To.Incarnation}
		conn, err := t.dial(ctx, peer, forMessages, func() {})
		if err != nil {
			return
		}
		var b []byte
		if first, ok := t.config.Handler.Preamble(peer)(); ok {
			b = appendPacket(b, first.encode)
		}
		_, _ = conn.Write(appendPacket(b, e.encode)) // like any message, it may be lost
	}()
}

// carry opens one connection to a node, and sends the queued messages until the connection fails.
func (t *Transport) carry(to route, q *syncutil.Queue[Envelope], keepalives io.Writer) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer func() {
		cancel()
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.outgoing, to)
	}()
	peer := sharding.Server{Node: to.node, Incarnation: to.incarnation}
	conn, err := t.dial(ctx, peer, forMessages, func() {
		q.Take() // they are stale
		t.Warn("raft: a node cannot be reached", to.node, errSlow)
	})
	if err != nil {
		t.Warn("raft: a node cannot be reached", to.node, err)
		syncutil.Sleep(ctx, redialPause)
		return
	}
	go func() {
		_, _ = io.Copy(keepalives, conn) // returns when the peer closes the connection or stops sending keepalives
		cancel()
	}()
	kept := make([]byte, 0, 2*chunkBytes)
	preamble := t.config.Handler.Preamble(peer)
	write := func(messages []Envelope) error {
		b := kept
		if first, ok := preamble(); ok {
			b = appendPacket(b, first.encode)
		}
		for i, m := range messages {
			b = appendPacket(b, m.encode)
			if len(b) >= chunkBytes || i == len(messages)-1 {
				if _, err := conn.Write(b); err != nil {
					return err
				}
				b = kept
			}
		}
		return nil
	}
	var waiting backlog
	for messages := range q.Batches(ctx) {
		waiting.messages = messages
		for len(waiting.messages) > 0 {
			if write(waiting.next()) != nil {
				return
			}
			waiting.messages = append(waiting.messages, q.Take()...)
		}
	}
}

// receive passes the messages of a connection to the handler. When the last connection from a node ends, it
// calls Handler.Lost for that node.
func (t *Transport) receive(ctx context.Context, conn net.Conn, peer hello) error {
	node := peer.from.Node
	t.count(node, 1)
	defer func() {
		if t.count(node, -1) == 0 {
			t.config.Handler.Lost(node)
		}
	}()
	// Send keepalives, so that the sender notices a dead connection. Otherwise that would take minutes: the
	// sender's small messages would not fill its socket buffer, and TCP would keep retrying.
	in := &arrivals{Reader: conn}
	go func() {
		for syncutil.Sleep(ctx, t.config.IdleTimeout/4) {
			_, _ = conn.Write([]byte{in.keepalive()}) // if this fails, the read below fails too
		}
	}()
	r := bufio.NewReaderSize(in, chunkBytes)
	var spare bytes.Buffer
	for {
		var messages []Envelope
		for len(messages) == 0 || hasPacket(r) {
			packet, err := nextPacket(r, &spare)
			if err != nil {
				return nil //nolint:nilerr // connections end
			}
			m, err := parseEnvelope(packet, peer)
			if err == nil {
				err = t.config.Handler.Inspect(m)
			}
			if err != nil {
				return err
			}
			messages = append(messages, m)
		}
		t.config.Handler.Receive(ctx, messages)
		if spare.Cap() > maxKeptBuffer {
			spare = bytes.Buffer{}
		}
	}
}

// hasPacket reports whether a whole packet is buffered, so that reading it does not block.
func hasPacket(r *bufio.Reader) bool {
	b, _ := r.Peek(r.Buffered())
	return len(b) >= 4 && uint32(len(b)-4) >= binary.BigEndian.Uint32(b)
}

func (t *Transport) count(node string, more int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.incoming[node] += more
	return t.incoming[node]
}
