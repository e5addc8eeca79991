package transport

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"time"

	"writ/sharding"
)

// Config describes a node's transport. All fields must be set.
type Config struct {
	ClusterID string
	// Self names this node and its incarnation. Its generation must be 0.
	Self sharding.Server
	// Listener accepts the connections of other nodes. The caller closes it.
	Listener net.Listener
	// Resolve returns the Raft address of a node. It is called at every dial.
	Resolve func(node string) (addr string, ok bool)
	Dial    func(ctx context.Context, addr string) (net.Conn, error)
	// DialTimeout is how long connecting and the handshake may take before another attempt joins them.
	DialTimeout time.Duration
	// IdleTimeout is how long a connection may go without data from the peer. It also limits each write,
	// which is at most chunkBytes long.
	IdleTimeout time.Duration
	// MetaShard is the shard number of the meta group.
	MetaShard uint32
	// Format returns the cluster's active format.
	Format  func() uint32
	Handler Handler
	Logger  *slog.Logger
}

// Handler receives the Raft messages and snapshots that other nodes send to this one. Its methods are called
// concurrently.
type Handler interface {
	// Inspect sees each message before Receive does. An error ends the connection.
	Inspect(Envelope) error
	// Receive takes messages that arrived together. It may block until ctx ends.
	Receive(ctx context.Context, messages []Envelope)
	// ReceiveSnapshot is called when a peer offers a snapshot. It either refuses the snapshot or reads its
	// content. The result is sent to the peer.
	ReceiveSnapshot(*Incoming) error
	// Lost is called when the last open connection from a node has ended.
	Lost(node string)
	// Preamble lets the handler insert messages of its own into an outgoing connection. It is called once for
	// each connection. The transport calls the returned function before each batch of messages and, if ok is
	// true, sends the envelope e first.
	Preamble(to sharding.Server) func() (e Envelope, ok bool)
}

// Transport connects the Raft groups of one node with those of the others. It is safe for concurrent use.
//
// It opens up to three connections to each peer: one for the shards' entries, one for the meta group's, and one for
// everything else, so that no heartbeat, vote or change of placement waits behind megabytes.
// Messages that are queued when a connection ends are lost, and Raft resends them.
type Transport struct {
	ctx    context.Context //nolint:containedctx // the transport's lifetime
	config Config
	warned sync.Map // the warnings that were logged recently; see Warn

	mu       sync.Mutex
	outgoing map[route]*outgoing
	incoming map[string]int // the number of connections from each node
}

// New returns a transport whose connections end with ctx. It accepts none until [Transport.Accept] runs.
func New(ctx context.Context, c Config) *Transport {
	return &Transport{ctx: ctx, config: c, outgoing: map[route]*outgoing{}, incoming: map[string]int{}}
}

// Connected reports whether a connection that carries Raft messages to or from the given node is open or
// being opened.
func (t *Transport) Connected(node string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for to := range t.outgoing {
		if to.node == node {
			return true
		}
	}
	return t.incoming[node] > 0
}
