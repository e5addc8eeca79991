package sim_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/internal/api/mesh"
	nodev1 "writ/proto/writ/node/v1"
)

// progressLimit is the virtual time in which a load must be done while a fault lasts.
const progressLimit = 3 * time.Minute

// heldFault is a fault that does not end. Its nodes are a and b; c is the third.
type heldFault struct {
	// drops reports whether packets to a port are lost. Replies go to no port.
	drops func(from, to int, port nodev1.Link_Port) bool
	// sync is added to each of b's syncs, and latency to each of b's Raft messages.
	sync, latency time.Duration
	// crash kills a, which leads all shards, so that each majority needs b.
	crash bool
	b     int
}

func heldFaults(a, b int) map[string]heldFault {
	port := func(blocked nodev1.Link_Port) heldFault {
		return heldFault{drops: func(from, to int, port nodev1.Link_Port) bool { return from == a && to == b && port == blocked }}
	}
	return map[string]heldFault{
		"broken link":       {drops: func(from, to int, _ nodev1.Link_Port) bool { return from == a && to == b || from == b && to == a }},
		"one-way loss":      {drops: func(from, to int, _ nodev1.Link_Port) bool { return from == a && to == b }},
		"blocked gRPC port": port(nodev1.Link_GRPC),
		"blocked Raft port": port(nodev1.Link_RAFT),
		"slow disk":         {b: b, crash: true, sync: 1500 * time.Millisecond},
		"slow link":         {b: b, crash: true, latency: 250 * time.Millisecond},
	}
}

// faultyNetwork holds a fault, and runs the real mesh of each node on the modelled network.
type faultyNetwork struct {
	fault  atomic.Pointer[heldFault]
	meshes [nodes]*mesh.Mesh
}

func address(node int, port nodev1.Link_Port) string { return fmt.Sprint(node, " ", int(port)) }

func (n *faultyNetwork) drops(from, to int, port nodev1.Link_Port) bool {
	f := n.fault.Load()
	return f != nil && f.drops != nil && f.drops(from, to, port)
}

// connects needs both directions, as TCP does.
func (n *faultyNetwork) connects(from, to int, port nodev1.Link_Port) bool {
	return !n.drops(from, to, port) && !n.drops(to, from, nodev1.Link_PORT_UNSPECIFIED)
}

// passes reports whether a message arrives by the path that its sender's mesh has chosen.
func (w *world) passes(from, to int, port nodev1.Link_Port) bool {
	n := &w.network
	if n.meshes[from] == nil || from == to {
		return true
	}
	if via := n.meshes[from].Via(address(to, port)); via != "" {
		return w.tunnels(from, int(via[0]-'0'), to, port)
	}
	return n.connects(from, to, port) || port == nodev1.Link_RAFT && !n.drops(from, to, port) // Raft needs no reply
}

func (w *world) tunnels(from, via, to int, port nodev1.Link_Port) bool {
	return w.reach(from, via) && w.network.connects(from, via, nodev1.Link_GRPC) && w.network.connects(via, to, port)
}

// slowness is what the held fault adds to a sync on a node, and to a message between two.
func (n *faultyNetwork) slowness(node, peer int) (sync, latency time.Duration) {
	if f := n.fault.Load(); f != nil && (node == f.b || peer == f.b) {
		return f.sync, f.latency
	}
	return 0, 0
}

// meshTransport is the network as the mesh of one node sees it.
type meshTransport struct {
	world *world
	from  int
}

func (t meshTransport) Probe(ctx context.Context, address string) error {
	_, err := t.Tunnel(ctx, ctx, "", address)
	return err
}

func (meshTransport) ProbeSize(context.Context, string, int) error { return nil }

func (meshTransport) Dial(context.Context, string) (net.Conn, error) { return nil, errNetwork }

func (t meshTransport) Tunnel(ctx, _ context.Context, via, address string) (net.Conn, error) {
	w, to, port := t.world, int(address[0]-'0'), nodev1.Link_Port(address[2]-'0')
	if !w.reach(t.from, to) || via == "" && !w.network.connects(t.from, to, port) || via != "" && !w.tunnels(t.from, int(via[0]-'0'), to, port) {
		<-ctx.Done()
		return nil, errNetwork
	}
	conn, _ := net.Pipe()
	return conn, nil
}

func (meshTransport) Rerouted(string, bool) {}

func (w *world) makeMeshes() {
	for from := range nodes {
		var peers []mesh.Peer
		for to := range nodes {
			if to != from {
				peers = append(peers, mesh.Peer{Name: fmt.Sprint(to), GRPC: address(to, nodev1.Link_GRPC), Raft: address(to, nodev1.Link_RAFT)})
			}
		}
		w.network.meshes[from] = mesh.New(func() []mesh.Peer { return peers }, meshTransport{w, from}, slog.New(slog.DiscardHandler))
	}
}

// TestProgressDuringFaults holds one fault in place. Every shard still has a connected
// majority, so it must commit all commands and drain its lanes before the fault ends.
// PROGRESS_SEEDS sets the number of worlds for each fault; 6 cover all roles of the nodes.
func TestProgressDuringFaults(t *testing.T) {
	for seed := range number("PROGRESS_SEEDS", 2) {
		a := int(seed / 2 % nodes)
		b := (a + 1 + int(seed%2)) % nodes
		for name, fault := range heldFaults(a, b) {
			t.Run(fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
				t.Parallel()
				dir, s := memory(t), faultySettings()
				s.calm, s.mesh, s.change = true, true, func(*actors.Config) {}
				synctest.Test(t, func(t *testing.T) {
					w := newWorld(t, seed, dir, s)
					ctx, stop := context.WithCancel(t.Context())
					for _, m := range w.network.meshes {
						w.wg.Go(func() { m.Run(ctx) })
					}
					w.holdFault(fault, a, b)
					stop()
					w.end()
				})
			})
		}
	}
}

func (w *world) holdFault(fault heldFault, a, b int) {
	w.appoint(a, 0)
	if fault.crash {
		w.appoint(a, 1)
	} else {
		w.appoint(b, 1) // so the lanes between the shards cross the fault
	}
	pause(time.Second)
	w.network.fault.Store(&fault)
	if fault.crash {
		w.nodes[a].crash()
	}
	var load sync.WaitGroup
	var running atomic.Int64
	for c := range clients {
		running.Add(1)
		load.Go(func() {
			defer running.Add(-1)
			w.client(c)
		})
	}
	for began := time.Now(); running.Load() > 0 || w.rowsPending() > 0; pause(100 * time.Millisecond) {
		if time.Since(began) > progressLimit {
			w.fail("no progress while the fault lasts: %d clients wait, and %d events", running.Load(), w.rowsPending())
			w.nodes[a].broken.Store(true) // the clients give up
			break
		}
	}
	load.Wait()
	if w.whole() {
		w.network.fault.Store(nil)
		w.heal()
		w.judge()
	}
}

// rowsPending counts the events that the leaders have not had confirmed.
func (w *world) rowsPending() (rows uint64) {
	for s := range uint32(shards) {
		if p := w.nodes[w.hinted(s)].peer(s); p != nil {
			rows += p.store.Meta().GetCounters().GetRowsPending()
		}
	}
	return rows
}
