package sim_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors"
	"writ/base/invariants"
	"writ/persistence"
	"writ/persistence/consensus"
)

// node is one process; a crash replaces all but its number and its disks.
type node struct {
	world  *world
	number int
	starts int
	broken atomic.Bool // must not serve: the world has failed
	// logTime is the last log time of each store: of its peer's goroutine.
	logTime [allShards]int64

	mu     sync.Mutex
	up     bool
	rt     *actors.Runtime
	disks  [allShards]*disk // nil: the node has no replica of that shard
	peers  [allShards]*peer
	closed chan struct{} // by a crash: who waits for this process waits in vain
	// flushing has each shard's flush that is being synced.
	flushing [allShards]*flush
	replaced [allShards]bool // since the last look
}

func newNode(w *world, number int) *node {
	n := &node{world: w, number: number}
	for s := range shards {
		n.disks[s] = &disk{generation: 1}
		n.disks[s].change(func(log *logState) { log.write(consensus.Bootstrap(firstPlacement().committed.Voters)) })
		n.disks[s].sync(1)
	}
	return n
}

func (n *node) path(shard int) string {
	return filepath.Join(n.world.dir, fmt.Sprintf("n%d-s%d", n.number, shard))
}

// errorLog fails a world if one of its nodes logs that it has violated an invariant.
type errorLog struct{ w *world }

func (l errorLog) Write(line []byte) (int, error) {
	if _, details, found := strings.Cut(string(line), invariants.Violated); found {
		l.w.fail("%s:%s", invariants.Violated, strings.Trim(details, "\"\n"))
	}
	return len(line), nil
}

// start opens the files and starts the process.
func (n *node) start() {
	w := n.world
	if n.broken.Load() {
		return
	}
	n.starts++
	closed := make(chan struct{})
	cfg := actors.Config{
		Node: fmt.Sprint("n", n.number), Registry: w.registry, Map: w.meta, Transport: &transport{w, n.number},
		Logger: slog.New(slog.NewTextHandler(errorLog{w}, &slog.HandlerOptions{Level: slog.LevelError})),
	}
	w.settings.change(&cfg)
	rt, err := actors.New(cfg)
	if err != nil {
		w.t.Fatal(err)
	}
	n.followMeta()
	var peers [allShards]*peer
	for s := range uint32(allShards) {
		if n.disk(s) == nil {
			continue
		}
		peers[s] = n.openPeer(s, closed)
		if peers[s] == nil {
			close(closed)
			n.end(rt, peers)
			return
		}
		if err := rt.Open(s, peers[s].store); err != nil {
			w.t.Fatal(err)
		}
	}
	n.mu.Lock()
	n.rt, n.peers, n.up, n.closed = rt, peers, true, closed
	n.mu.Unlock()
	w.note("n%d starts", n.number)
	for _, p := range present(peers) {
		go p.run()
	}
}

func present(peers [allShards]*peer) []*peer {
	return slices.DeleteFunc(peers[:], func(p *peer) bool { return p == nil })
}

func (n *node) disk(shard uint32) *disk {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.disks[shard]
}

func (n *node) setDisk(shard uint32, d *disk) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.disks[shard] = d
}

// openPeer opens a replica from its log and file. If that fails, the node is broken and the result is nil.
func (n *node) openPeer(shard uint32, closed chan struct{}) *peer {
	store, err := n.open(int(shard), closed)
	if err != nil {
		n.world.fail("n%d, shard %d does not open: %v", n.number, shard, err)
		n.broken.Store(true)
		return nil
	}
	n.logTime[shard] = store.Meta().GetLogTime()
	p := newPeer(n, shard, n.disk(shard), store, closed)
	if !p.open() {
		n.broken.Store(true)
		_ = store.Close() // the world has failed already
		return nil
	}
	return p
}

// open opens a shard file. A flush takes its time: until the disk has synced it,
// nobody hears of it, and a power cut may undo it.
func (n *node) open(s int, closed chan struct{}) (*persistence.Store, error) {
	w := n.world
	dice := w.dice("flush %d %d", n.number, s)
	interval := 150*time.Millisecond + w.span(dice, 100*time.Millisecond)
	if w.roll(dice, 3) == 0 {
		interval *= 8
	}
	if w.settings.flush > 0 {
		interval = w.settings.flush
	}
	cfg := persistence.Config{
		Path: n.path(s), ClusterID: "sim", Shard: uint32(s), Range: tree.Range(uint32(s)), Epoch: 1, Generation: n.disk(uint32(s)).generation,
		GenerationWidth: cmp.Or(w.settings.slice, time.Hour), FlushInterval: interval,
		ExtentBytes: 2 << 10, // so that the store merges all the time
		OnFailure:   func(err error) { w.fail("n%d, shard %d: the store has failed: %v", n.number, s, err) },
		Flushing: func() func() {
			before := n.read(s)
			return func() {
				after := n.read(s)
				n.mu.Lock()
				n.flushing[s] = &flush{before, after}
				n.mu.Unlock()
				select {
				case <-time.After(w.span(dice, 40*time.Millisecond)):
				case <-closed:
				}
				n.mu.Lock()
				n.flushing[s] = nil
				n.mu.Unlock()
			}
		},
	}
	if _, err := os.Stat(cfg.Path); errors.Is(err, os.ErrNotExist) {
		return persistence.Create(cfg)
	}
	return persistence.Open(cfg)
}

func (n *node) read(shard int) []byte {
	content, err := os.ReadFile(n.path(shard))
	if err != nil {
		n.world.fail("read: %v", err)
	}
	return content
}

// readSettled returns a shard file as it was at one instant. A single read could overlap the commits of a merge.
func (n *node) readSettled(shard int) []byte {
	for {
		if content := n.read(shard); bytes.Equal(content, n.read(shard)) {
			return content
		}
	}
}

// replacing takes notice that the shard file is about to be another one.
func (n *node) replacing(shard uint32) {
	n.mu.Lock()
	n.replaced[shard] = true
	n.mu.Unlock()
}

// crash is a power cut: of the log remains what was synced and perhaps a piece
// more, of the shard files what was flushed, or a flush cut in the middle.
func (n *node) crash() {
	w := n.world
	dice := w.dice("crash %d %d", n.number, n.starts)
	n.mu.Lock()
	if !n.up {
		n.mu.Unlock()
		return
	}
	n.up = false
	rt, peers, flushing := n.rt, n.peers, n.flushing
	n.replaced = [allShards]bool{}
	close(n.closed)
	n.mu.Unlock()
	w.note("n%d crashes", n.number)
	w.count("crashes")
	files := map[int][]byte{}
	for _, p := range present(peers) {
		s := int(p.shard)
		<-p.over
		files[s] = n.readSettled(s)
		n.mu.Lock()
		replaced := n.replaced[s]
		n.mu.Unlock()
		if flushing[s] != nil && !replaced {
			// The number of rolls depends on the file's size, and so on how far its merges have come.
			files[s] = powerCut(flushing[s].before, flushing[s].after, w.dice("cut %d %d %d", n.number, n.starts, s))
			w.count("flushes cut off")
		}
		if p.disk.lose(dice) {
			w.count("torn ends of logs")
		}
	}
	n.end(rt, peers)
	for s, content := range files {
		if err := os.WriteFile(n.path(s), content, 0o600); err != nil {
			w.fail("write: %v", err)
		}
	}
}

// end ends what a process consists of.
func (n *node) end(rt *actors.Runtime, peers [allShards]*peer) {
	for _, p := range present(peers) {
		if p.leadership != nil {
			p.leadership.end(errEnded)
			<-p.leadership.over
		}
	}
	if err := rt.Close(context.Background()); err != nil {
		n.world.fail("n%d: close: %v", n.number, err)
	}
	for _, p := range present(peers) {
		if err := p.store.Close(); err != nil {
			n.world.fail("n%d: close: %v", n.number, err)
		}
	}
}

// stop ends a process for good, without harm.
func (n *node) stop() {
	n.mu.Lock()
	if !n.up {
		n.mu.Unlock()
		return
	}
	n.up = false
	close(n.closed)
	n.mu.Unlock()
	for _, p := range present(n.peers) {
		<-p.over
	}
	n.end(n.rt, n.peers)
}

// process is the running process of a node, nil if there is none.
func (n *node) process() (*actors.Runtime, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.up {
		return nil, nil
	}
	return n.rt, n.closed
}

// peer is a replica of the running process, nil if there is none.
func (n *node) peer(shard uint32) *peer {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.up {
		return nil
	}
	return n.peers[shard]
}

// harm does what the dice say.
func (w *world) harm(dice *rand.Rand) {
	live := w.newest().Shards()
	a, b, s := w.roll(dice, nodes), w.roll(dice, nodes), live[w.roll(dice, len(live))]
	switch w.roll(dice, 24) / 2 {
	case 0, 1:
		w.nodes[a].crash()
	case 2: // the lights go out
		if w.roll(dice, 3) == 0 {
			w.count("power cuts of all")
			for _, n := range w.nodes {
				n.crash()
			}
		}
	case 3, 4: // an election for no reason, and perhaps back again
		before := w.hinted(s)
		w.elect(a, s)
		if w.roll(dice, 2) == 0 {
			pause(w.span(dice, 150*time.Millisecond))
			w.elect(before, s)
		}
	case 5:
		w.cutOff(a, b, false)
	case 6:
		for other := range nodes {
			w.cutOff(a, other, true)
		}
	case 10:
		if w.roll(dice, 2) == 0 {
			w.move(a, s)
		}
	case 11:
		w.split(s)
	default:
		w.join()
		for _, n := range w.nodes {
			if rt, _ := n.process(); rt == nil && w.roll(dice, 4) > 0 {
				n.start()
			}
		}
	}
}

// appoint has a replica stand for election until it has a leadership.
func (w *world) appoint(n int, shard uint32) {
	p := w.nodes[n].peer(shard)
	for leads := false; !leads; {
		w.elect(n, shard)
		pause(100 * time.Millisecond)
		answer := make(chan bool, 1)
		p.do(func() { answer <- p.leadership != nil && p.leadership.Term() == p.leads })
		leads = <-answer
	}
}

// elect makes a replica lead if it can: a leader hands over to it, and the others take
// their leader for lost.
func (w *world) elect(n int, shard uint32) {
	for _, other := range w.nodes {
		if p := other.peer(shard); p != nil {
			p.do(func() {
				if leader := p.core.Status().Leader.Node; p.leads != 0 {
					_ = p.core.HandOver(server(n, 0).Node)
				} else if leader != "" && !w.settings.calm {
					p.core.Lost(leader)
				}
				if other.number == n {
					p.core.Campaign()
				}
			})
		}
	}
}
