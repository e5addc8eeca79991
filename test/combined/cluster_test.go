package combined

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"writ/actors/client"
	"writ/cmd/node/node"
)

const (
	grpcPort, httpPort, gossipPortNumber, raftPort = 7400, 7401, 7402, 7403

	operatorToken = "the-token-of-the-operator"
	clientToken   = "the-token-of-the-clients"
	// limitedTenant may have only a few calls in progress.
	limitedTenant = "small"
	tokenTable    = `{
		"` + operatorToken + `": {"tenant": "default", "admin": true, "tenants": ["*"]},
		"` + clientToken + `": {"tenant": "default", "tenants": ["acme", "` + limitedTenant + `"]},
		"the-token-of-a-small-tenant": {"tenant": "` + limitedTenant + `", "limits": {"in_flight": 4}}}`

	// retryHorizon is short enough to allow the shortest window that a kind of the application has.
	retryHorizon = 5 * time.Second
	// maxTableWrites is low, so that short histories reach the limit on table writes per message.
	maxTableWrites = 100
)

// machine is the host of one node. Its addresses are in the loopback range, so a connection that
// bypasses the network in memory cannot leave the computer.
type machine struct {
	name       string
	ip         netip.Addr
	dir        string
	release    release
	clockError atomic.Int64
	node       *node.Node // nil while the node is down
}

func (m *machine) address(port uint16) string { return netip.AddrPortFrom(m.ip, port).String() }

func (w *world) addresses(port uint16) (all []string) {
	for _, m := range w.nodes {
		all = append(all, m.address(port))
	}
	return all
}

func (w *world) path(elements ...string) string {
	return filepath.Join(append([]string{w.dir}, elements...)...)
}

func (w *world) writeFile(name, content string) string {
	w.must(os.MkdirAll(filepath.Dir(w.path(name)), 0o700))
	w.must(os.WriteFile(w.path(name), []byte(content), 0o600))
	return w.path(name)
}

// setUp starts a cluster with a random release, and then its clients.
func (w *world) setUp(size int) {
	first := release{}
	for _, s := range w.settings() {
		first[s.name] = random(w.seed, s.name).IntN(len(s.values))
		if random(w.seed, s.name, 0).IntN(2) == 0 {
			first[s.name] = 0
		}
	}
	w.timeline.deploys = []*deploy{{release: first, from: w.start}}
	w.printf(stepMark, "0. start %d nodes with %s", size, w.changes(nil, first))
	w.writeFile("tokens.json", tokenTable)
	w.must(os.MkdirAll(w.path("secrets"), 0o700))
	for i := 1; i <= size; i++ {
		m := &machine{name: fmt.Sprint("n", i), ip: netip.AddrFrom4([4]byte{127, 77, 0, byte(i)}), release: first}
		w.replaceDisk(m)
		w.nodes, w.network.nodeAt[m.ip] = append(w.nodes, m), m.name
	}
	w.startAll()
	var err error
	w.client, err = client.New(client.Config{Addresses: w.addresses(grpcPort), Token: clientToken})
	w.must(err)
	w.patientClient, err = client.New(client.Config{Addresses: w.addresses(grpcPort), Token: clientToken, AttemptTimeout: callTimeout})
	w.must(err)
	for _, f := range w.features {
		f.setUp(w)
	}
	w.settledAt = time.Now()
	w.startArchive()
	w.startClients()
}

// replaceDisk gives a stopped node an empty data directory.
func (w *world) replaceDisk(m *machine) { m.dir = w.path(w.newCause(m.name + "-")) }

func (w *world) startAll() {
	for _, m := range w.nodes {
		w.startNode(m)
	}
	w.awaitReady(w.nodes...)
}

func (w *world) startNode(m *machine) {
	w.noteWrongClocks() // a new process cannot know that its clock has jumped
	config := node.Config{
		ID: m.name, Dir: m.dir, Cluster: "combined", Shards: 2, Join: w.addresses(gossipPortNumber),
		GRPC: m.address(grpcPort), HTTP: m.address(httpPort), Gossip: m.address(gossipPortNumber), Raft: m.address(raftPort),
		Tokens: w.path("tokens.json"), GossipKey: "dGhlLWtleS1vZi1nb3NzaQ==", Secrets: w.path("secrets"),
		Window: 2 * time.Minute, RetryHorizon: retryHorizon, Kinds: w.kinds(m.release), Limits: node.DefaultLimits(),
		Clock: func() time.Time { return time.Now().Add(time.Duration(m.clockError.Load())).Round(0) }, ClockStepHold: clockStepHold,
	}
	config.Limits.Entities.Entries = maxTableWrites
	if len(w.nodes) == 4 {
		config.Shards = 4 // with three replicas each, every node then lacks a shard
	}
	for _, each := range w.nodes {
		config.InitialNodes = append(config.InitialNodes, each.name)
	}
	if w.verbose {
		config.Logger = slog.New(slog.NewTextHandler(os.Stdout, nil)).With(slog.String("node", m.name))
	}
	var err error
	m.node, err = node.Start(w.ctx, config)
	if err != nil {
		w.must(violated("a node starts", "%s: %v", m.name, err))
	}
}

// killNode ends a node as the end of its process would.
func (w *world) killNode(m *machine) {
	_ = m.node.Kill() // a killed process reports no errors
	m.node = nil
}

// stopNode stops a node as SIGTERM would.
func (w *world) stopNode(m *machine) {
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	if err := m.node.Stop(ctx); err != nil {
		w.must(violated("a node stops", "%s: %v", m.name, err))
	}
	m.node = nil
}

func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return m.node == nil })
}

func (w *world) checkNodesRun() {
	for _, m := range w.running() {
		select {
		case err := <-m.node.Failed():
			w.must(violated("no node exits by itself", "%s: %v", m.name, err))
		default:
		}
	}
}

func (w *world) awaitReady(machines ...*machine) {
	w.must(w.eventually(100*time.Millisecond, func() error {
		for _, m := range machines {
			if m.node == nil {
				return violated("nodes become ready", "%s is down", m.name)
			}
			if r := m.node.Readiness(); !r.Ready {
				w.acceptAfterRestore(m)
				return violated("nodes become ready", "%+v", r)
			}
		}
		return nil
	}))
}
