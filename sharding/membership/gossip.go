package membership

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"writ/base/fault"
)

// Gossip runs the gossip protocol for this node. It is safe for concurrent use.
type Gossip struct {
	name    string
	id      string // random, and identifies this process
	started int64  // Unix nanoseconds
	address netip.AddrPort
	// addressesAtStart has the addresses of the machine if the node has chosen one of them, and is otherwise nil.
	addressesAtStart []netip.Addr
	config           Config
	logger           *slog.Logger

	list  *memberlist.Memberlist
	queue *memberlist.TransmitLimitedQueue
	table *table
	hints *hints
	entry atomic.Pointer[[]byte] // the encoded metadata that NodeMeta returns

	changed   chan struct{}      // signals a change of members or hints
	poke      chan struct{}      // wakes the rejoin loop
	conflicts chan string        // the address of another process that claims this node's name
	instances chan instance      // incoming questions and answers about which process has this node's name
	settle    chan chan struct{} // asks watchName to resolve name conflicts; it then closes the inner channel
	failed    chan error         // receives at most one error
	settled   chan struct{}      // closed after the first join round

	contested   atomic.Bool // another address has claimed this node's name
	established atomic.Bool // the first join round has ended, and no other process was found with this node's name
	nameLost    atomic.Bool // another process has won the conflict over this node's name, so this one must exit

	twin         atomic.Pointer[twin] // the latest other process with this node's name
	seedAttempts seedAttempts

	keyring    memberlist.Keyring
	otherKey   sync.Map // the set of gossip addresses whose last answer could not be decrypted
	unresolved sync.Map // the error of each seed whose last lookup has failed

	cancel context.CancelFunc
	stop   context.CancelFunc // stops the rejoin and repeat loops
	wait   sync.WaitGroup

	mu     sync.Mutex // guards closed; held while leaving and closing
	closed bool
}

// Start opens the gossip port and starts looking for other nodes. It does not wait for them. The context limits
// only the lookups of the node's own addresses.
func Start(starting context.Context, c Config) (*Gossip, error) {
	c = c.withDefaults()
	if err := c.Validate(); err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	g, err := create(starting, ctx, c)
	if err != nil {
		cancel()
		return nil, err
	}
	g.cancel = cancel
	rejoin, stop := context.WithCancel(ctx)
	g.stop = stop
	g.wait.Go(func() { g.watchName(ctx) })
	g.wait.Go(func() { g.rejoin(rejoin) })
	g.wait.Go(func() { g.repeat(rejoin) })
	return g, nil
}

func create(starting, ctx context.Context, c Config) (*Gossip, error) {
	id := make([]byte, 8)
	if _, err := rand.Read(id); err != nil {
		return nil, err
	}
	g := &Gossip{
		name: c.Self.Name, id: hex.EncodeToString(id), started: fault.Now().UnixNano(), config: c, logger: c.Logger,
		hints:   &hints{},
		changed: make(chan struct{}, 1), poke: make(chan struct{}, 1), conflicts: make(chan string, 1),
		instances: make(chan instance, 8), settle: make(chan chan struct{}), failed: make(chan error, 1), settled: make(chan struct{}),
	}
	logger := log.New(&logWriter{logger: c.Logger}, "", 0)
	chosen, err := thisMachine().choose(starting, c)
	if err != nil {
		return nil, fmt.Errorf("gossip: %w", err)
	}
	t, err := listen(starting, ctx, c, logger)
	if err != nil {
		return nil, err
	}
	_, port, _ := splitPort(cmp.Or(c.Advertise, c.Bind))
	g.address = netip.AddrPortFrom(chosen.ip, uint16(cmp.Or(port, t.port)))
	c.Logger.Info("gossip: announcing this node's address", slog.String("address", g.address.String()), slog.String("reason", chosen.reason))
	if chosen.automatic {
		g.addressesAtStart = machineAddresses()
	}
	self := c.Self
	self.Gossip = g.address.String()
	for _, address := range []*string{&self.GRPC, &self.HTTP, &self.Raft, &self.API} {
		if port, ok := strings.CutPrefix(*address, "localhost:"); ok && chosen.automatic && c.Advertise != "" {
			*address = ":" + port // that name leads no other machine here
		}
		*address = atHost(*address, chosen.ip.String())
	}
	g.table = newTable(self, foreignNodeTTL*c.RejoinInterval)
	g.queue = &memberlist.TransmitLimitedQueue{RetransmitMult: 3, NumNodes: g.size}
	err = errors.Join(g.describe(self), g.UseKeys(c.Keys))
	if err == nil {
		g.list, err = memberlist.Create(g.settings(t, logger))
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), t.abandon())
	}
	return g, nil
}

// settings returns memberlist's configuration. The LAN profile detects a dead member in 5 to 6 seconds. That
// is fast enough, because failover relies on Raft.
func (g *Gossip) settings(t *transport, logger *log.Logger) *memberlist.Config {
	d := delegate{g}
	m := memberlist.DefaultLANConfig()
	m.Name = g.name
	m.Transport = t
	m.AdvertiseAddr, m.AdvertisePort = g.address.Addr().String(), int(g.address.Port())
	m.BindAddr, m.BindPort = m.AdvertiseAddr, m.AdvertisePort
	m.Label = g.config.Cluster
	m.Keyring = &g.keyring
	plain := slices.IndexFunc(g.config.Keys, isPlain)
	m.GossipVerifyOutgoing, m.GossipVerifyIncoming = plain != 0, plain < 0
	m.Logger = logger
	m.Delegate, m.Events, m.Alive, m.Merge, m.Conflict = d, d, d, d, d
	if g.config.Clocks != nil {
		m.Ping = d
	}
	// Let a node that restarts at another address reclaim its name as soon as its previous run is known to be
	// dead.
	m.DeadNodeReclaimTime = time.Millisecond
	m.TCPTimeout = 5 * time.Second
	m.UDPBufferSize = 1400
	m.EnableCompression = false // compression would allocate 64 KiB for each ping
	g.config.tune(m)
	return m
}

// describe sets the metadata that other nodes receive about this one.
func (g *Gossip) describe(self Member) error {
	b, err := encodeEntry(self, g.id, g.started)
	if err != nil {
		return err
	}
	g.entry.Store(&b)
	return nil
}

// Self is this node as it describes itself, with its gossip address.
func (g *Gossip) Self() Member { return g.table.own() }

// Members returns the nodes of this cluster and the nodes that belong to no cluster yet, sorted by name. It
// includes this node and dead nodes.
func (g *Gossip) Members() []Member { return g.table.list() }

// ForeignNodes returns the live members of other clusters that have the same name as this cluster, by cluster
// id. Two clusters with one name are dangerous, because clients may reach either of them.
func (g *Gossip) ForeignNodes() map[string][]string { return g.table.foreignNodes() }

// ForeignPosition returns another cluster's place in its chain of restores (see [Member.Position]), as
// announced by that cluster's members. It returns "" if they have announced none.
func (g *Gossip) ForeignPosition(clusterID string) string { return g.table.foreignPosition(clusterID) }

// Lookup finds a member by name, dead or alive.
func (g *Gossip) Lookup(name string) (Member, bool) { return g.table.lookup(name) }

// Changed returns a channel that receives a value after members or hints have changed. Changes are coalesced,
// and there must be only one reader.
func (g *Gossip) Changed() <-chan struct{} { return g.changed }

// Settled returns a channel that is closed once the node has first tried to join the other nodes, and has
// found no other process with its name. It does not imply that any other node was reached.
func (g *Gossip) Settled() <-chan struct{} { return g.settled }

// Failed returns a channel that yields an error if an older process is found under this node's name. This
// process must then exit.
func (g *Gossip) Failed() <-chan error { return g.failed }

// SetClusterID sets the cluster that this node belongs to. Members of other clusters are hidden from then on.
func (g *Gossip) SetClusterID(id string) error {
	self := g.table.own()
	self.ClusterID = id
	return g.setSelf(self)
}

// SetPosition announces this cluster's place in its chain of restores (see [Member.Position]). It must not run
// concurrently with SetClusterID.
func (g *Gossip) SetPosition(position string) error {
	self := g.table.own()
	self.Position = position
	return g.setSelf(self)
}

func (g *Gossip) setSelf(self Member) error {
	if self == g.table.own() {
		return nil
	}
	if err := g.describe(self); err != nil {
		return err
	}
	g.table.setOwn(self)
	g.signal()
	signal(g.poke)
	return nil
}

// Announce broadcasts a leader hint. It drops the hint if it is invalid or not newer than the known one, or
// if the cluster id is not set yet.
func (g *Gossip) Announce(h LeaderHint) {
	if g.table.own().ClusterID != "" && g.hints.merge(h) {
		g.spread(h)
		g.signal()
	}
}

// repeatEvery is how often a node announces its leaderships again.
const repeatEvery = 2 * time.Second

// repeat announces every few seconds which shards this node leads. A single announcement can miss a node,
// because each node passes a new hint on in only a few datagrams, and some of those go to dead nodes. The
// missed node would then learn of the leader only at its next full state sync, half a minute later or more.
func (g *Gossip) repeat(ctx context.Context) {
	tick := time.NewTicker(repeatEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for _, h := range g.hints.all() {
			if h.Node == g.name {
				g.spread(h)
			}
		}
	}
}

// Hint returns the newest leader hint for a shard.
func (g *Gossip) Hint(shard uint32) (LeaderHint, bool) { return g.hints.get(shard) }

func (g *Gossip) spread(h LeaderHint) {
	message := append([]byte{messageHint}, encodeHints(g.table.own().ClusterID, h)...)
	g.queue.QueueBroadcast(&hintBroadcast{shard: h.Shard, message: message})
}

func (g *Gossip) size() int { return g.table.size() }

func (g *Gossip) signal() { signal(g.changed) }

func signal(slot chan struct{}) {
	select {
	case slot <- struct{}{}:
	default:
	}
}

// Leave tells the other nodes that this one is stopping, and waits until the message has been sent. Call
// Close afterwards.
func (g *Gossip) Leave(timeout time.Duration) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return errors.New("gossip is closed")
	}
	g.stop()
	if err := g.list.Leave(timeout); err != nil {
		return fmt.Errorf("leave gossip: %w", err)
	}
	return nil
}

// Close stops gossip without telling the other nodes, and waits for its goroutines. Unless Leave was called,
// the other nodes see a failure.
func (g *Gossip) Close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return nil
	}
	g.closed = true
	g.cancel()
	err := g.list.Shutdown()
	g.wait.Wait()
	return err
}
