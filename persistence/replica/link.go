package replica

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"writ/persistence/consensus"
)

const (
	// chunkBytes is what a peer must take within Timing.RPC.
	chunkBytes = 64 << 10
	// redialPause follows a connection that could not be made. It does not grow: a node
	// that returns may be needed for a majority at once.
	redialPause = 20 * time.Millisecond
)

// envelope is a message and its group. On the wire it is a packet of shard, epoch and the
// generations of sender and receiver (uvarints), then the message. The handshake has
// named the nodes.
type envelope struct {
	shard uint32
	epoch uint64
	consensus.Message
}

func (e envelope) encode(b []byte) []byte {
	for _, n := range [...]uint64{uint64(e.shard), e.epoch, e.From.Generation, e.To.Generation} {
		b = binary.AppendUvarint(b, n)
	}
	return e.Encode(b)
}

func parseEnvelope(b []byte, said hello) (e envelope, err error) {
	var numbers [4]uint64
	for i := range numbers {
		var size int
		numbers[i], size = binary.Uvarint(b)
		if size <= 0 {
			return e, errors.New("the header of a message cannot be read")
		}
		b = b[size:]
	}
	e.From, e.To = said.from, said.to
	e.shard, e.epoch, e.From.Generation, e.To.Generation = uint32(numbers[0]), numbers[1], numbers[2], numbers[3]
	err = e.Decode(b)
	return e, err
}

// appendPacket appends a length (u32) and so many bytes.
func appendPacket(b []byte, body func([]byte) []byte) []byte {
	at := len(b)
	b = body(append(b, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}

// readPacket takes memory for what comes, not for what is announced.
func readPacket(r io.Reader, into *bytes.Buffer) error {
	into.Reset()
	_, err := io.CopyN(into, r, 4)
	if err == nil {
		_, err = io.CopyN(into, r, int64(binary.BigEndian.Uint32(into.Next(4))))
	}
	return err
}

// links carry the messages of all groups. A node opens two connections to each peer: one
// for entries, and one for all else, so that no heartbeat or vote waits behind megabytes.
// What waits when a connection ends is lost, and Raft sends it again.
type links struct {
	host *Host

	mu       sync.Mutex
	outgoing map[route]*queue[envelope] // each has a goroutine and one connection
	incoming map[string]int             // connections, by node
}

type route struct {
	node, incarnation string
	appends           bool
}

// send never blocks.
func (l *links) send(messages []envelope) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range messages {
		to := route{m.To.Node, m.To.Incarnation, m.Appends()}
		q := l.outgoing[to]
		if q == nil {
			q = newQueue[envelope]()
			l.outgoing[to] = q
			go l.carry(to, q)
		}
		q.put(m)
	}
}

// carry lives as long as one connection.
func (l *links) carry(to route, q *queue[envelope]) {
	ctx, cancel := context.WithCancel(l.host.ctx)
	defer func() {
		cancel()
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.outgoing, to)
	}()
	conn, err := l.host.dial(ctx, Server{Node: to.node, Incarnation: to.incarnation}, forMessages)
	if err != nil {
		l.host.warn("raft: a node cannot be reached", to.node, err)
		pause(ctx, redialPause)
		return
	}
	go func() {
		_, _ = io.Copy(io.Discard, conn) // until the peer closes, or its pulse stops
		cancel()
	}()
	kept := make([]byte, 0, 2*chunkBytes)
	var said stampsSaid
	for messages := range q.batches(ctx) {
		b := l.host.rollbackDetector.tell(kept, to, &said)
		for i, m := range messages {
			b = appendPacket(b, m.encode)
			if len(b) >= chunkBytes || i == len(messages)-1 {
				if _, err := conn.Write(b); err != nil {
					return
				}
				b = kept
			}
		}
	}
}

// receive hands the messages of a connection to the loop. The end of a node's last
// connection is what makes takeover after the death of a process quick.
func (l *links) receive(ctx context.Context, conn net.Conn, said hello) error {
	h, node := l.host, said.from.Node
	l.count(node, 1)
	defer func() {
		if l.count(node, -1) == 0 {
			h.loop.post(h.ctx, func() { h.loop.stepAll(func(c *consensus.Core) { c.Lost(node) }) })
		}
	}()
	// Without this pulse the sender would not notice a dead connection: small messages
	// fill no buffer, and TCP tries for minutes.
	go func() {
		for pause(ctx, h.config.Timing.RPC/4) {
			_, _ = conn.Write([]byte{0}) // if it fails, so does the reading
		}
	}()
	r := bufio.NewReaderSize(conn, chunkBytes)
	var packet bytes.Buffer
	for {
		var messages []envelope
		for len(messages) == 0 || hasPacket(r) {
			if err := readPacket(r, &packet); err != nil {
				return nil //nolint:nilerr // connections end
			}
			m, err := parseEnvelope(packet.Bytes(), said)
			if err == nil {
				err = h.rollbackDetector.hear(m)
			}
			if err != nil {
				return err
			}
			messages = append(messages, m)
		}
		h.loop.post(ctx, func() { h.loop.receive(messages) })
		if packet.Cap() > 4*batchBytes {
			packet = bytes.Buffer{}
		}
	}
}

// hasPacket reports whether one can be read without waiting.
func hasPacket(r *bufio.Reader) bool {
	b, _ := r.Peek(r.Buffered())
	return len(b) >= 4 && uint32(len(b)-4) >= binary.BigEndian.Uint32(b)
}

func (l *links) count(node string, more int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.incoming[node] += more
	return l.incoming[node]
}
