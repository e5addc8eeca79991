package main

import (
	"context"
	"errors"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"writ/base/socket"
	"writ/base/syncutil"
	"writ/internal/tools/process"
	"writ/test/chaos"
)

const (
	// syncDelayEnv names a file that holds the delay of each sync, the time until which syncs hang, or the bytes that
	// the disk writes per second.
	syncDelayEnv = "SOAK_SYNC_DELAY_FILE"
	// distanceEnv is the delay of a node's TCP connections in each direction, except those of gossip.
	distanceEnv = "SOAK_DISTANCE"
)

// slowDownThisNode applies the variables above to the process of a node.
func slowDownThisNode() error {
	if distance, err := time.ParseDuration(os.Getenv(distanceEnv)); err == nil {
		socket.Replace(distantNetwork(distance))
	}
	file := os.Getenv(syncDelayEnv)
	if file == "" {
		return nil
	}
	var disk throttledDisk
	return delaySyncs(func() time.Duration {
		text, _ := os.ReadFile(file) // without the file, there is no delay
		if until, err := time.Parse(time.RFC3339Nano, string(text)); err == nil {
			return time.Until(until)
		}
		if speed, err := strconv.ParseFloat(string(text), 64); err == nil {
			return disk.sync(speed)
		}
		delay, _ := time.ParseDuration(string(text))
		return delay
	})
}

// throttledDisk makes each sync wait for all that the process has written since the last one. That includes what it
// has sent to its peers, which is of the same order as its log.
type throttledDisk struct {
	written float64
	free    time.Time
}

func (d *throttledDisk) sync(bytesPerSecond float64) time.Duration {
	written, _ := process.Stat(os.Getpid(), "io", "wchar") // a process can read its own counters
	busy := max(0, time.Until(d.free))
	if d.written > 0 {
		busy += time.Duration((written - d.written) / bytesPerSecond * float64(time.Second))
	}
	d.written, d.free = written, time.Now().Add(busy)
	return busy
}

func (n *node) throttleWrites(bytesPerSecond int) error {
	return os.WriteFile(n.syncDelayFile(), []byte(strconv.Itoa(bytesPerSecond)), 0o600)
}

func (n *node) syncDelayFile() string { return filepath.Join(n.root, "sync-delay") }

// prepareDisks lets slowSyncs and hangSyncs work on nodes that have not started yet.
func prepareDisks(nodes []*node) error {
	for _, n := range nodes {
		n.env = append(n.env, syncDelayEnv+"="+n.syncDelayFile())
	}
	return nil
}

func (n *node) slowSyncs(delay time.Duration) error {
	return os.WriteFile(n.syncDelayFile(), []byte(delay.String()), 0o600)
}

func (n *node) hangSyncs(duration time.Duration) error {
	return os.WriteFile(n.syncDelayFile(), []byte(time.Now().Add(duration).Format(time.RFC3339Nano)), 0o600)
}

// prepareLinks gives each node its own network namespace. The network ends with the first node.
func prepareLinks(nodes []*node) error {
	lan, err := chaos.NewLAN()
	nodes[0].lan = lan
	for _, n := range nodes {
		if err == nil {
			n.seat, err = lan.Seat()
		}
	}
	return err
}

// distantNetwork delays connections inside the process, because not every kernel has netem.
type distantNetwork time.Duration

func (d distantNetwork) Listen(address string) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	return distantListener{l, d}, err
}

func (d distantNetwork) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	return d.wrap(new(net.Dialer).DialContext(ctx, "tcp", address))
}

type distantListener struct {
	net.Listener
	network distantNetwork
}

func (l distantListener) Accept() (net.Conn, error) { return l.network.wrap(l.Listener.Accept()) }

type distantConn struct {
	net.Conn
	socket net.Conn
}

func (c distantConn) LocalAddr() net.Addr  { return c.socket.LocalAddr() }
func (c distantConn) RemoteAddr() net.Addr { return c.socket.RemoteAddr() }

func (d distantNetwork) wrap(conn net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	go d.carry(conn, far)
	go d.carry(far, conn)
	return distantConn{near, conn}, nil
}

// carry copies one direction of a connection, and then closes it.
func (d distantNetwork) carry(to io.WriteCloser, from io.Reader) {
	type segment struct {
		data []byte
		due  time.Time
	}
	inTransit := make(chan segment, 1024)
	defer close(inTransit)
	go func() {
		for s := range inTransit {
			<-time.After(time.Until(s.due))
			_, _ = to.Write(s.data) // the other direction notices a failure
		}
		_ = to.Close()
	}()
	for buffer := make([]byte, 32<<10); ; {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		inTransit <- segment{slices.Clone(buffer[:n]), time.Now().Add(time.Duration(d))}
	}
}

// slowTriggers returns the triggers of the row trouble that slow down a part of some nodes.
func slowTriggers() []trigger {
	// of makes a trigger that sets a limit to one of the levels, and later to 0, which means none.
	of := func(name string, prepare func([]*node) error, set func(c *loadedCluster, i, level int) error, levels ...int) trigger {
		return trigger{name: name, prepare: prepare, run: func(ctx context.Context, c *loadedCluster, random *rand.Rand, duration time.Duration) (err error) {
			for _, i := range random.Perm(clusterNodes)[:oneOf(random, 1, 1, 1, 2, clusterNodes)] {
				level := oneOf(random, levels...)
				log.Printf("%s on %s: %d", name, c.nodes[i].id, level)
				err = errors.Join(err, set(c, i, level))
				defer func() { err = errors.Join(err, set(c, i, 0)) }()
			}
			syncutil.Sleep(ctx, duration)
			return err
		}}
	}
	return []trigger{
		of("slow-disk", prepareDisks, func(c *loadedCluster, i, ms int) error {
			return c.nodes[i].slowSyncs(time.Duration(ms) * time.Millisecond)
		}, 50, 200, 1000, 7000),
		of("slow-cpu", nil, func(c *loadedCluster, i, divisor int) error {
			return c.groups[i].limit(max(leastCores, c.cpu/float64(max(1, divisor))))
		}, 10),
		of("slow-link", prepareLinks, func(c *loadedCluster, i, kbit int) error { return c.nodes[i].seat.Limit(kbit) }, 250, 500, 1000),
	}
}
