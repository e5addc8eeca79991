package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"

	"writ/base/socket"
)

// Member is a node's description of itself. Addresses are host:port. An empty or unspecified host (0.0.0.0)
// means the host that the node uses for gossip.
type Member struct {
	Name, Incarnation string
	GRPC, HTTP, Raft  string
	// API is the address of the HTTP API if it has a port of its own.
	API string
	// Build identifies the binary.
	Build string
	// Gossip is the gossip address as other nodes see it. This package fills it in.
	Gossip    string
	Zone      string
	ClusterID string // empty if the node belongs to no cluster yet
	// Position says where this node's cluster stands in the chain of clusters that were restored from one
	// another, so that the nodes of a replaced cluster can recognize their successor. It is set only once a
	// restored cluster has been resumed.
	Position string
	Alive    bool // according to this node's failure detector
}

// Clocks compares the members' wall clocks by means of gossip's probes. Its methods must not block.
type Clocks interface {
	// Reading returns this node's encoded clock reading, which gossip attaches to its answer to a probe.
	Reading() []byte
	// Probed receives the clock reading with which a member has answered a probe. The reading is empty if the
	// member attached none.
	Probed(member string, roundTrip time.Duration, reading []byte)
	// Joined is called when another member has become alive, and Left when one has stopped or failed.
	Joined(member string)
	Left(member string)
}

// Config configures [Start].
type Config struct {
	// Self is this node. Name and incarnation are required.
	Self Member
	// Cluster is the name of the cluster, of 1 to 255 bytes. Nodes with different cluster names ignore each
	// other.
	Cluster string
	// Keys lists the encryption keys, of 16, 24 or 32 bytes each. The first one encrypts outgoing gossip, and
	// any of them can decrypt incoming gossip. An empty key stands for plain text.
	Keys [][]byte
	// Bind is the address to listen on, UDP and TCP. Port 0 takes a free one.
	Bind string
	// Advertise is the host:port at which other nodes reach this one. The default is the bind address or, if
	// that is unspecified, a private address of the machine. An address on loopback or on a container bridge gives
	// way to the one that routes to the seeds, unless it was given literally.
	Advertise string
	// Join lists the seeds: the gossip addresses, as host:port, of the nodes to contact first. Host names are
	// resolved again at every attempt.
	Join []string
	// RejoinInterval is the time between attempts to find lost members, with 25% jitter. The default is 10
	// seconds.
	RejoinInterval time.Duration
	// Clocks exchanges clock readings with the other members. It may be nil.
	Clocks Clocks
	// Told receives what members send with [Gossip.Tell]. It must not block or keep the payload, and may be nil.
	Told   func(from string, payload []byte)
	Logger *slog.Logger

	tune  func(*memberlist.Config) // lets tests shorten the intervals
	block func(addr string) bool   // lets tests block traffic to an address
}

const (
	defaultRejoinInterval = 10 * time.Second
	maxNameBytes          = 128
	// foreignNodeTTL is how long a node of another cluster is remembered, as a multiple of the rejoin
	// interval. Gossip does not probe such a node, and hears of it only when one cluster tries to join the
	// other.
	foreignNodeTTL = 3
)

func (c Config) withDefaults() Config {
	c.RejoinInterval = cmp.Or(c.RejoinInterval, defaultRejoinInterval)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.block == nil {
		c.block = func(string) bool { return false }
	}
	if c.tune == nil {
		c.tune = func(*memberlist.Config) {}
	}
	return c
}

// Validate reports every problem with the configuration.
func (c Config) Validate() error {
	var errs []error
	if n := len(c.Self.Name); n == 0 || n > maxNameBytes {
		errs = append(errs, fmt.Errorf("the node's name must have 1 to %d bytes", maxNameBytes))
	}
	if c.Self.Incarnation == "" {
		errs = append(errs, errors.New("the node's incarnation is missing"))
	}
	if c.Cluster == "" || len(c.Cluster) > memberlist.LabelMaxSize {
		errs = append(errs, fmt.Errorf("the cluster's name must have 1 to %d bytes", memberlist.LabelMaxSize))
	}
	for _, key := range c.Keys {
		if !isPlain(key) && memberlist.ValidateKey(key) != nil {
			errs = append(errs, fmt.Errorf("the gossip key must have 16, 24 or 32 bytes, not %d", len(key)))
		}
	}
	if c.RejoinInterval < 0 {
		errs = append(errs, errors.New("the rejoin interval is negative"))
	}
	if _, _, err := splitPort(c.Bind); err != nil {
		errs = append(errs, fmt.Errorf("gossip address: %w", err))
	}
	if c.Advertise != "" {
		if host, _, err := splitPort(c.Advertise); err != nil {
			errs = append(errs, fmt.Errorf("advertised gossip address: %w", err))
		} else if alone, _, err := splitPort(host); err == nil {
			errs = append(errs, fmt.Errorf("advertise a host without a port: %q, not %q", alone, host))
		}
	}
	for _, seed := range c.Join {
		if host, _, err := splitPort(seed); err != nil || host == "" {
			errs = append(errs, fmt.Errorf("seed %q is not host:port", seed))
		}
	}
	return errors.Join(errs...)
}

func splitPort(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not host:port", address)
	}
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("%q has no valid port", address)
	}
	return host, int(n), nil
}

// resolve finds the addresses of a host, IPv4 first.
func resolve(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, socket.ConnectTimeout)
	defer cancel()
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var v4, v6 []netip.Addr
	for _, ip := range found {
		ip = ip.Unmap()
		if ip.Is4() {
			v4 = append(v4, ip)
		} else {
			v6 = append(v6, ip)
		}
	}
	if len(v4)+len(v6) == 0 {
		return nil, fmt.Errorf("%s has no address", host)
	}
	return append(v4, v6...), nil
}

func unspecified(host string) bool {
	if host == "" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsUnspecified()
}
