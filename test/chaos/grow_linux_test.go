package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	nodev1 "writ/proto/writ/node/v1"
)

// relayPoints lie between the commit of an event and its confirmation.
var relayPoints = []string{"before-send", "after-send", "consumer-before-commit", "consumer-after-commit", "mid-batch"}

// A cluster grows from 3 nodes and 8 shards to 7 nodes and 64 shards, under transfers, timers, a
// sink, a change stream and log archiving. Nodes are killed at every fault point of a split, and
// in mid-relay. Without CHAOS_LONG=1, it grows from 2 shards to 8 on 4 nodes, with some of the points.
func TestProcessGrow(t *testing.T) {
	beside(t)
	random := rand.New(rand.NewPCG(seed(t), 41))
	o := &original{in: newInbox(t)}
	o.in.binary, o.in.shards = buildAlarm(t, "faults"), pick(2, 8)
	// Start the time limit only now, because the build can take minutes on a busy machine.
	ctx, began := within(t, pick(5*time.Minute, 30*time.Minute)), time.Now()
	nodes, shards := pick(4, 7), pick(8, 64)
	r := o.in.original(t, 3)
	say := func(format string, args ...any) {
		t.Helper()
		t.Logf("%5.1f s: %s", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	r.succeeds("cluster", "split", "--auto", "off", "--addr", r.addr())

	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	var hedge *Hedge
	o.load, hedge = r.load(WorkloadConfig{Seed: random.Uint64(), Clients: 8, Accounts: pick(24, 128), Registers: pick(4, 16), Think: pick(40*time.Millisecond, 100*time.Millisecond)})
	items := watchItems(ctx, r)
	defer items.stop()
	timers := &alarms{rig: r, entities: pick(20, 200), span: pick(8*time.Second, 2*time.Minute)}
	timers.set(ctx, random)
	log, first := filepath.Join(t.TempDir(), "log"), r.addr()
	wg.Go(func() { o.load.Run(running) })
	wg.Go(func() { items.write(running) })
	wg.Go(func() {
		if res, err := r.cli.Run(running, "backup", "run", "--to", log, "--log-every", "1s", "--share", "100", "--addr", first); err == nil {
			t.Errorf("log archiving has ended: exit %d: %s", res.Code, res.Stderr)
		}
	})
	r.awaitPoint(ctx, log, time.Now())
	timers.move(ctx, random, time.Now().Add(3*time.Second))

	splitter, points, victims := Splitter{r.cluster, r.links}, SplitPoints(), []Victims{TheLeader, AFollower, AllReplicas}
	offset := random.IntN(len(victims))
	var between time.Time
	for shard, i := range random.Perm(len(points))[:o.in.shards] {
		if shard == o.in.shards/2 {
			// The restore goes to the last point of the archive before this time, which must follow the splits so far.
			r.awaitPoint(ctx, log, time.Now())
			between = time.Now()
			r.awaitPoint(ctx, log, between)
		}
		who := victims[(shard+offset)%len(victims)]
		killed, err := splitter.Crash(ctx, r.process, uint32(shard), points[i], who)
		if err != nil {
			t.Fatalf("shard %d, %s killed at %s: %v", shard, who, points[i], err)
		}
		say("shard %d has split; killed at %s: %s %v", shard, points[i], who, killed)
	}

	for i := 3; i < nodes; i++ {
		must(t, r.process.Add(fmt.Sprint("old-", i)))
		must(t, r.cluster.Start(fmt.Sprint("old-", i)))
	}
	all := r.cluster.Nodes()
	wide := &rig{t: t, cluster: r.cluster, process: r.process, cli: r.cli, side: r.side}
	wide.connect() // the load keeps its connections
	defer func() { _ = wide.links.Close(); _ = wide.client.Close() }()
	must(t, AwaitReady(ctx, r.cluster, all...))
	splitter.Links = wide.links
	version, err := splitter.Order(ctx, &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Total{Total: uint32(shards)}})
	must(t, err)
	for _, i := range random.Perm(len(relayPoints))[:pick(1, len(relayPoints))] {
		killed := wide.killFirstAt(ctx, relayPoints[i])
		meta, err := splitter.Meta(ctx)
		must(t, err)
		say("killed at %s: %v; there are %d shards and %d splits", relayPoints[i], killed, len(meta.GetShards()), len(meta.GetSplits()))
	}
	must(t, splitter.Await(ctx, version))
	wide.awaitShare(ctx, splitter, shards)
	must(t, splitter.AwaitDropped(ctx, r.process))
	say("%d shards on %d nodes", shards, nodes)

	pause(ctx, time.Until(timers.first.Add(timers.span)))
	r.awaitPoint(ctx, log, time.Now())
	stop()
	wg.Wait()
	late := timers.fired(ctx)
	for _, by := range late {
		if by < 0 {
			t.Errorf("a timer fired %v early", -by)
		}
	}
	wide.verify(o.load, hedge)
	postings := wide.statement(ctx).GetByCurrency()[currency].GetPostings()
	if got := o.in.count("old"); got != int(postings) {
		t.Errorf("the sink has %d event ids for %d postings", got, postings)
	}
	items.verify(ctx)
	say("%d timers fired once each, the sink has %d events, and the stream %d items", len(late), postings, items.written.Load())

	r.kill(all...)
	report := o.restore(t, "restored", cut{[]string{"--from", log, "--at", between.Format(time.RFC3339Nano)}, 0, between.Sub(o.began())}, pick(1, 3))
	if want := o.in.shards * 3 / 2; len(report.Shards) != want {
		t.Errorf("the restored cluster has %d shards, want %d", len(report.Shards), want)
	}
}

// killFirstAt lets the nodes run into a fault point, one more each second, until one of them
// dies there. It starts the dead again.
func (r *rig) killFirstAt(ctx context.Context, point string) (killed []string) {
	r.t.Helper()
	nodes := r.cluster.Nodes()
	for i := rand.IntN(len(nodes)); len(killed) == 0; i++ {
		must(r.t, ctx.Err())
		node := nodes[i%len(nodes)]
		err := Arm(r.cluster, node, point, "crash", 0)
		brief, cancel := context.WithTimeout(ctx, time.Second)
		if _, alive := r.process.Exit(brief, node); alive != nil {
			err = errors.Join(err, Arm(r.cluster, node, point, "none", 0))
		}
		cancel()
		if strings.Contains(r.process.Since(node), "fault point "+point+": crash") {
			r.kill(node)
			killed = append(killed, node)
		} else {
			must(r.t, err)
		}
	}
	r.up(killed...)
	return killed
}

// awaitShare waits until there are so many shards, and each node has at least half of its share of the replicas.
func (r *rig) awaitShare(ctx context.Context, s Splitter, shards int) {
	r.t.Helper()
	nodes := r.cluster.Nodes()
	must(r.t, eventually(ctx, "replicas on all nodes", func(ctx context.Context) error {
		meta, err := s.Meta(ctx)
		if err == nil && len(meta.GetShards()) != shards {
			return &finalError{fmt.Errorf("there are %d shards, want %d", len(meta.GetShards()), shards)}
		}
		held := map[string]int{}
		for _, place := range meta.GetShards() {
			for _, replica := range place.GetReplicas() {
				held[replica.GetNode()]++
			}
		}
		for _, node := range nodes {
			if held[node] < 3*shards/len(nodes)/2 {
				pause(ctx, time.Second) // the status of a large cluster is not cheap
				return fmt.Errorf("replicas by node: %v", held)
			}
		}
		return err
	}))
	r.awaitSettled(ctx, nodes)
}

func (in *inbox) count(cluster string) int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.events[cluster])
}

// itemStream writes each item once, so a change that its stream misses is never made up for.
type itemStream struct {
	*rig
	written atomic.Int64
	// first is a cursor from before any item and any split.
	first string
	stop  func()

	mu   sync.Mutex
	seen map[string]bool
}

func watchItems(ctx context.Context, r *rig) *itemStream {
	r.t.Helper()
	s := &itemStream{rig: r, seen: map[string]bool{}}
	for batch, err := range client.Watch[item](ctx, r.client, "item") {
		must(r.t, err)
		s.first = batch.Cursor
		break
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	s.stop = func() { cancel(); wg.Wait() }
	wg.Go(func() {
		for cursor := s.first; ctx.Err() == nil; pause(ctx, pollInterval) {
			for batch, err := range client.Watch[item](ctx, r.client, "item", client.WatchOptions{Cursor: cursor}) {
				if err != nil {
					if ctx.Err() == nil && clientFailure(err).Verdict != Unknown {
						r.t.Errorf("the stream is refused: %v", err)
						return
					}
					break
				}
				s.mu.Lock()
				for _, e := range batch.Entities {
					s.seen[e.ID] = true
				}
				s.mu.Unlock()
				cursor = batch.Cursor
			}
		}
	})
	return s
}

// write adds items until ctx ends. It finishes the one that it has begun.
func (s *itemStream) write(ctx context.Context) {
	for ; ctx.Err() == nil; pause(ctx, 30*time.Millisecond) {
		id := strconv.FormatInt(s.written.Load(), 10)
		one, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Minute)
		err := eventually(one, "item "+id, func(ctx context.Context) error {
			_, err := s.client.Submit(ctx, "item", id, "put", wrapperspb.String("0"), client.SubmitOptions{})
			return err
		})
		cancel()
		if err != nil {
			s.t.Error(err)
			return
		}
		s.written.Add(1)
	}
}

// verify wants every item in the stream that ran all along, in one that resumes from the first cursor, and in the index.
func (s *itemStream) verify(ctx context.Context) {
	s.t.Helper()
	want := int(s.written.Load())
	brief, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	s.check("the running stream", eventually(brief, "all items", func(context.Context) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.seen) != want {
			return fmt.Errorf("it has delivered %d of %d", len(s.seen), want)
		}
		return nil
	}))
	s.stop()
	resumed := map[string]bool{}
	for batch, err := range client.Watch[item](ctx, s.client, "item", client.WatchOptions{Cursor: s.first}) {
		must(s.t, err)
		for _, e := range batch.Entities {
			resumed[e.ID] = true
		}
		if batch.CaughtUp {
			break
		}
	}
	if len(resumed) != want {
		s.t.Errorf("the cursor from before the splits yields %d of %d items", len(resumed), want)
	}
	index := &shelved{size: want}
	s.check("the index", index.through(ctx, s.client, client.ListOptions{Index: "shelf", Value: "0"}, &index.queryToken, &index.found, 1))
}
