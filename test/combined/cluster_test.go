package combined

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"writ/actors/client"
	points "writ/base/fault"
	"writ/base/heap"
	"writ/base/invariants"
	"writ/cmd/node/node"
	"writ/test/helpers/secured"
)

const (
	grpcPort, httpPort, gossipPortNumber, raftPort = 7400, 7401, 7402, 7403

	// limitedTenant may have only a few calls in progress.
	limitedTenant = "small"
	// scheduleTenant is the tenant in which the schedules of kinds run.
	scheduleTenant = "default"
	// maxMachines is the number of addresses in the nodes' certificate.
	maxMachines = 16

	// clusterWindow is the window of sinks, and of kinds that have none.
	clusterWindow = time.Minute
	// retryHorizon is short enough to allow the shortest window that a kind of the application has.
	retryHorizon = 5 * time.Second
	// maxTableWrites is low, so that short histories reach the limit on table writes per message.
	maxTableWrites = 100
	memoryBudget   = heap.MinBudget
)

// machine is the host of one node. Its addresses are in the loopback range, so a connection that
// bypasses the network in memory cannot leave the computer.
type machine struct {
	name         string
	ip           netip.Addr
	dir          string
	initialNodes []string
	release      release
	clockError   atomic.Int64
	node         *node.Node // nil while the node is down
	process      *process   // nil while the node is down
	startedAt    time.Time
	downSince    time.Time
	disk         disk
	diskSince    time.Time     // when the disk was new
	linkDelay    time.Duration // added to the latency of all its links
	endRestart   func()        // ends the period that began with a stop
	deposed      bool          // see world.depose
	onCopy       bool          // its disk is a copy, so its replicas and its node may fail
	original     *machine      // set in a clone, which has that node's name, and no kinds
	seeds        []string      // nil for the addresses of the cluster
	// beforeIO, if set, is called before each write or sync of the node.
	beforeIO func(ioKind)
	// harms holds what happens when the node passes a fault point.
	harms map[points.Name]func() error
}

func firstAddress() netip.Addr { return netip.AddrFrom4([4]byte{127, 77, 0, 1}) }

// addMachine adds a machine that has an empty disk, and the lowest free address.
func (w *world) addMachine(name string, r release) *machine {
	m := &machine{name: name, ip: firstAddress(), release: r, downSince: time.Now(), harms: map[points.Name]func() error{}}
	for slices.ContainsFunc(w.nodes, func(other *machine) bool { return other.ip == m.ip }) {
		m.ip = m.ip.Next()
	}
	w.replaceDisk(m)
	w.nodes = append(w.nodes, m)
	return m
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

func (w *world) writeCredentials() {
	options := secured.Options{
		Operator: random(w.seed, "operator").IntN(2) == 0,
		Kinds:    []string{string(agentKind), modelSink, expertSink, string(noticeKind), hookSink, string(scanKind), scannerSink, sinkName, sourceName, string(totalKind)},
		Tenants:  []string{scheduleTenant, limitedTenant},
		Tokens: map[string]secured.Entry{
			"the-token-of-a-small-tenant": {Tenant: limitedTenant, Limits: map[string]int{"in_flight": 4}},
			"the-token-of-the-schedules":  {Tenant: scheduleTenant},
		},
	}
	for number := range numberOfKinds {
		options.Kinds = append(options.Kinds, drawKind(w.seed, number).name)
	}
	for ip := firstAddress(); len(options.Hosts) < maxMachines; ip = ip.Next() {
		options.Hosts = append(options.Hosts, ip.AsSlice())
	}
	w.must(os.MkdirAll(w.path("secrets"), 0o700))
	var err error
	w.credentials, err = secured.Write(w.dir, options)
	w.must(err)
}

// newClient returns a client of some nodes. An attemptTimeout of 0 means the default.
func (w *world) newClient(attemptTimeout time.Duration, addresses ...string) *client.Client {
	config := w.credentials.Client(addresses...)
	config.AttemptTimeout = attemptTimeout
	c, err := client.New(config)
	w.must(err)
	return c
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
	w.writeCredentials()
	w.tree = 2
	if size == 4 {
		w.tree = 4 // with three replicas each, every node then lacks a shard
	}
	for i := 1; i <= size; i++ {
		w.addMachine(fmt.Sprint("n", i), first)
	}
	if r := random(w.seed, "first clock"); size > 1 && r.IntN(6) == 0 {
		stepClock(w, r)
	}
	w.startAll()
	w.client, w.patientClient = w.newClient(0, w.addresses(grpcPort)...), w.newClient(callTimeout, w.addresses(grpcPort)...)
	for _, f := range w.features {
		f.setUp(w)
	}
	w.settledAt = time.Now()
	w.startArchive()
	w.startClients()
}

// replaceDisk gives a stopped node an empty data directory.
func (w *world) replaceDisk(m *machine) {
	m.dir, m.disk, m.diskSince = w.path(w.newCause(m.name+"-")), disk{}, time.Now()
}

// startAll starts the nodes as a new cluster.
func (w *world) startAll() {
	for _, m := range w.nodes {
		m.initialNodes = nil
		for _, each := range w.nodes {
			m.initialNodes = append(m.initialNodes, each.name)
		}
		w.startNode(m)
	}
	w.awaitReady(w.nodes...)
}

func (w *world) startNode(m *machine) {
	if err := w.tryStart(m); err != nil {
		w.must(violated("a node starts", "%s: %v", m.name, err))
	}
}

func (w *world) tryStart(m *machine) error {
	w.noteWrongClocks() // a new process cannot know that its clock has jumped
	m.startedAt = time.Now()
	w.noteGuess(m)
	// Each process has its own path to the directory, because pebble remembers which paths are locked.
	mount := w.path(w.newCause("mount"))
	w.must(os.Symlink(".", mount))
	config := node.Config{
		ID: m.name, Dir: mount + strings.TrimPrefix(m.dir, w.dir), InitialNodes: m.initialNodes, Init: true, Insecure: true, Caps: node.Caps{Memory: memoryBudget},
		FreeMin: 1 << 20, DeadNodeGrace: drawn(w, "dead node grace", 5*time.Minute, 10*time.Second, 30*time.Second),
		Cluster: "combined", Shards: uint32(w.tree), Join: w.addresses(gossipPortNumber),
		GRPC: m.address(grpcPort), HTTP: m.address(httpPort), Gossip: m.address(gossipPortNumber), Raft: m.address(raftPort),
		Secrets: w.path("secrets"), Window: clusterWindow, RetryHorizon: retryHorizon, Kinds: w.kinds(m.release), Limits: w.limits,
		Clock: func() time.Time { return time.Now().Add(time.Duration(m.clockError.Load())).Round(0) }, ClockStepHold: clockStepHold,
	}
	if m.original != nil {
		config.ID, config.Kinds = m.original.name, nil
	}
	if m.seeds != nil {
		config.Join = m.seeds
	}
	config.Logger = slog.New(slog.NewTextHandler(nodeLog{w}, nil)).With(slog.String("node", m.name))
	w.credentials.Configure(&config)
	var err error
	if m.endRestart != nil {
		defer m.endRestart()
		m.endRestart = nil
	}
	m.process = &process{machine: m}
	m.process.run(func() { m.node, err = node.Start(w.ctx, config) })
	return err
}

// nodeLog checks what the nodes log. A cluster repairs a broken replica by itself, so clients may never notice
// one. But no fault of this test damages what was synced, so the cause is a bug, unless it is an I/O error.
type nodeLog struct{ w *world }

func (l nodeLog) Write(line []byte) (int, error) {
	l.w.debugf("%s", line)
	if bytes.Contains(line, []byte(invariants.Violated)) {
		l.w.report(violated("a node keeps its own invariants", "%s", line))
	}
	if p := currentProcess(); p != nil && p.machine.onCopy {
		return len(line), nil
	}
	l.w.noteReplicaEvent(line)
	says := func(text string) bool { return bytes.Contains(line, []byte(text)) }
	if says(`msg="snapshot installed"`) {
		l.w.count(snapshotInstalled)
	}
	if says(`msg="a sink function was passed on"`) {
		l.w.application.agents.notePassedOn(line)
	}
	if says(`msg="a sink function was taken over"`) {
		l.w.count(functionTakenOver)
	}
	if says(`msg="compacted the shard file"`) {
		l.w.count(fileRewritten)
	}
	if err := l.w.credentials.Unexpected(); err != nil {
		l.w.report(violated("no node refuses a call of another node, or of a token that the manual allows", "%q", err))
	}
	injected := says(syscall.EIO.Error())
	if says(`msg="replica failed"`) && !injected || says(`msg="replica quarantined"`) || says(" is corrupt") {
		l.w.report(violated("no replica breaks", "%s", line))
	}
	return len(line), nil
}

// killNode ends a node's process: none of its code runs again. Most kills are power cuts, which also lose
// unsynced writes.
func (w *world) killNode(m *machine) {
	m.process.frozen, m.process.dead = true, true
	m.node, m.process, m.beforeIO, m.downSince = nil, nil, nil, time.Now()
	<-time.After(time.Nanosecond) // goroutines that have not yet started reach their first write or wait
	w.network.CloseHost(m.name)
	panicOn(unlockFiles(m.dir))
	if r := random(w.seed, w.newCause("kill")); r.IntN(4) > 0 {
		lost, err := m.disk.cutPower(r)
		panicOn(err)
		if lost > 0 {
			w.count("kills that lose writes")
		}
	}
}

// stopNode stops a node as SIGTERM would, once its machine works.
func (w *world) stopNode(m *machine) {
	for m.beforeIO = nil; m.node == nil || m.process.frozen || time.Now().Before(m.disk.stalledUntil); {
		w.pass(100 * time.Millisecond)
	}
	m.endRestart = w.beginOn(restarting, m)
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	var err error
	stopping := m.node
	m.node, m.downSince = nil, time.Now()
	m.process.run(func() { err = stopping.Stop(ctx) })
	if err != nil {
		w.must(violated("a node stops", "%s: %v", m.name, err))
	}
	m.process.frozen, m.process.dead = true, true
	m.process = nil
	w.network.CloseHost(m.name)
}

func (w *world) running() []*machine {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(m *machine) bool { return m.node == nil })
}

func (w *world) checkNodesRun() {
	for _, m := range slices.DeleteFunc(w.running(), func(m *machine) bool { return m.onCopy }) {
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
			if r := m.readiness(); !r.Ready {
				w.acceptAfterRestore(m)
				return violated("nodes become ready", "%+v", r)
			}
		}
		return nil
	}))
}

// readiness asks a running node whether it is ready. A frozen process may hold a lock that this needs.
func (m *machine) readiness() (r node.Readiness) {
	n, answer := m.node, make(chan node.Readiness, 1)
	go func() { answer <- n.Readiness() }()
	select {
	case r = <-answer:
	case <-time.After(time.Second):
	}
	return r
}
