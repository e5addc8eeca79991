package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// SplitPoints are the fault points of a split, in the order in which it reaches them.
func SplitPoints() []string {
	return []string{"halve", "before-seal", "after-seal", "child-seeded", "child-renamed", "between-children", "before-finish", "drop-parent"}
}

// Victims says which replicas of a splitting shard are killed.
type Victims string

// The victims. At the point before-finish, the leader is that of the meta group.
const (
	// TheLeader is started again at once, so it resumes its part of the split.
	TheLeader Victims = "leader"
	// AFollower stays down until the others have finished the split, unless they wait for its halves.
	AFollower Victims = "follower"
	// AllReplicas are started again at once.
	AllReplicas Victims = "all"
)

// Splitter splits the shards of a cluster through its admin API.
type Splitter struct {
	View  View
	Links *Links
}

func (s Splitter) running() []string {
	return slices.DeleteFunc(s.View.Nodes(), func(node string) bool { return !s.View.Running(node) })
}

// Meta is the newest meta state that a running node has.
func (s Splitter) Meta(ctx context.Context) (meta *nodev1.MetaState, err error) {
	err = eventually(ctx, "the meta state", func(ctx context.Context) error {
		last := errors.New("no node knows the shards")
		for _, node := range s.running() {
			if status, err := s.Links.StatusOnce(ctx, node); err != nil {
				last = err
			} else if status.GetMeta().GetVersion() > meta.GetVersion() {
				meta = status.GetMeta()
			}
		}
		if len(meta.GetShards()) == 0 {
			return last
		}
		return nil
	})
	return meta, err
}

// Order repeats an order until a node takes it, and returns the version of the meta state that holds it.
func (s Splitter) Order(ctx context.Context, req *nodev1.SplitRequest) (version uint64, err error) {
	err = eventually(ctx, fmt.Sprint("the order ", req), func(ctx context.Context) error {
		nodes := s.running()
		if len(nodes) == 0 {
			return errors.New("no node runs")
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		res, err := s.Links.Admin(nodes[rand.IntN(len(nodes))]).Split(ctx, req)
		version = res.GetVersion()
		return err
	})
	return version, err
}

// Begin orders one shard to split.
func (s Splitter) Begin(ctx context.Context, shard uint32) (version uint64, err error) {
	return s.Order(ctx, &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Parent{Parent: shard}})
}

// Await waits until every running node has that version of the meta state or a later one, without a split in it.
func (s Splitter) Await(ctx context.Context, version uint64) error {
	return eventually(ctx, "the end of all splits", func(ctx context.Context) error {
		for _, node := range s.running() {
			status, err := s.Links.StatusOnce(ctx, node)
			if err != nil {
				return err
			}
			if meta := status.GetMeta(); meta.GetVersion() < version || len(meta.GetSplits()) > 0 || meta.GetSplitTarget() > 0 {
				return fmt.Errorf("%s has %d shards in version %d; splits: %v", node, len(meta.GetShards()), meta.GetVersion(), status.GetSplits())
			}
		}
		return nil
	})
}

// Crash splits a shard and kills the victims at a fault point. When it returns, the split is
// finished and all nodes are ready. The nodes must have fault points.
func (s Splitter) Crash(ctx context.Context, p *Process, shard uint32, point string, who Victims) (killed []string, err error) {
	replicas, leader, err := s.replicasOf(ctx, shard)
	if err != nil {
		return nil, err
	}
	// Only a leader reaches these two points, so it is held there while the victims are killed.
	held := point == "before-seal" || point == "before-finish"
	armed, action := who.of(replicas, leader), "crash"
	if held {
		armed, action = p.Nodes(), "hold"
	}
	count := func(node string) int { return strings.Count(p.Since(node), "fault point "+point+": "+action) }
	before := map[string]int{}
	for _, node := range armed {
		before[node] = count(node)
		if err := Arm(p, node, point, action, 0); err != nil {
			return nil, err
		}
	}
	reached := func(node string) bool { return count(node) > before[node] }
	if err := s.beginUntil(ctx, shard, point, func() bool { return slices.ContainsFunc(armed, reached) }); err != nil {
		return nil, err
	}
	killed = armed
	if held {
		killed = who.of(replicas, armed[slices.IndexFunc(armed, reached)])
	} else {
		// The last replica may never get there without the others.
		grace, cancel := context.WithTimeout(ctx, time.Second)
		for _, node := range killed {
			_, _ = p.Exit(grace, node)
		}
		cancel()
	}
	for _, node := range killed {
		err = errors.Join(err, p.Kill(node))
	}
	for _, node := range s.running() {
		err = errors.Join(err, Arm(p, node, point, "none", 0))
	}
	if err == nil && who == AFollower && point != "halve" {
		err = s.awaitSplit(ctx, shard)
	}
	for _, node := range killed {
		err = errors.Join(err, p.Start(node))
	}
	if err == nil {
		err = s.awaitSplit(ctx, shard)
	}
	if err != nil {
		return killed, err
	}
	return killed, s.AwaitDropped(ctx, p)
}

// beginUntil orders a split and waits for a point. It does not wait for the answer to the order:
// the nodes may crash at the point before they give it.
func (s Splitter) beginUntil(ctx context.Context, shard uint32, point string, reached func() bool) error {
	ordering, stop := context.WithCancel(ctx)
	ordered := make(chan error, 1)
	go func() {
		_, err := s.Begin(ordering, shard)
		ordered <- err
	}()
	err := eventually(ctx, "the point "+point, func(context.Context) error {
		if !reached() {
			return errors.New("no armed node has reached it")
		}
		return nil
	})
	stop()
	if orderErr := <-ordered; err != nil {
		return errors.Join(err, orderErr)
	}
	return nil
}

// awaitSplit waits until every running node knows that a shard's split is finished.
func (s Splitter) awaitSplit(ctx context.Context, shard uint32) error {
	var meta *nodev1.MetaState
	if err := eventually(ctx, fmt.Sprint("the end of shard ", shard), func(ctx context.Context) (err error) {
		if meta, err = s.Meta(ctx); err == nil && hasShard(meta, shard) {
			err = errors.New("it is still in the map")
		}
		return err
	}); err != nil {
		return err
	}
	return s.Await(ctx, meta.GetVersion())
}

func hasShard(meta *nodev1.MetaState, shard uint32) bool {
	return slices.ContainsFunc(meta.GetShards(), func(place *nodev1.ShardPlacement) bool { return place.GetShard() == shard })
}

func (v Victims) of(replicas []string, leader string) []string {
	followers := slices.DeleteFunc(slices.Clone(replicas), func(node string) bool { return node == leader })
	switch v {
	case TheLeader:
		return []string{leader}
	case AFollower:
		return followers[:1]
	case AllReplicas:
	}
	return append(followers, leader)
}

func (s Splitter) replicasOf(ctx context.Context, shard uint32) (replicas []string, leader string, err error) {
	leaders, err := s.Links.Leaders(ctx, s.View.Nodes())
	if err != nil {
		return nil, "", err
	}
	meta, err := s.Meta(ctx)
	for _, place := range meta.GetShards() {
		if place.GetShard() == shard {
			for _, r := range place.GetReplicas() {
				replicas = append(replicas, r.GetNode())
			}
		}
	}
	if err == nil && len(replicas) < 2 {
		err = fmt.Errorf("shard %d has the replicas %v", shard, replicas)
	}
	return replicas, leaders[shard], err
}

// AwaitDropped waits until all nodes are ready, and none keeps the file of a shard that has split.
func (s Splitter) AwaitDropped(ctx context.Context, p *Process) error {
	if err := AwaitReady(ctx, p, p.Nodes()...); err != nil {
		return err
	}
	meta, err := s.Meta(ctx)
	if err != nil {
		return err
	}
	return eventually(ctx, "the removal of the parents", func(context.Context) error {
		for _, node := range p.Nodes() {
			files, _ := filepath.Glob(filepath.Join(p.Dir(node), "shards", "shard-*.db")) // the pattern is valid
			for _, file := range files {
				var shard uint32
				_, _ = fmt.Sscanf(filepath.Base(file), "shard-%d-", &shard)
				if !hasShard(meta, shard) {
					return fmt.Errorf("%s is still there", file)
				}
			}
		}
		return nil
	})
}

// nemesisShards is the number of shards at which the nemesis stops splitting them.
const nemesisShards = 32

func (n *Nemesis) withSplitter(ctx context.Context, do func(context.Context, Splitter) error) error {
	links, err := Dial(n.Cluster)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*n.Ready)
	defer cancel()
	return errors.Join(do(ctx, Splitter{n.Cluster, links}), links.Close())
}

// split orders a random shard to split, and does not wait for it.
func (n *Nemesis) split(ctx context.Context, random *rand.Rand) error {
	return n.withSplitter(ctx, func(ctx context.Context, s Splitter) error {
		meta, err := s.Meta(ctx)
		if err != nil || len(meta.GetShards()) >= nemesisShards {
			return err
		}
		shard := meta.GetShards()[random.IntN(len(meta.GetShards()))].GetShard()
		version, err := s.Begin(ctx, shard)
		n.note("ordered shard %d to split", shard)
		n.mu.Lock()
		defer n.mu.Unlock()
		n.ordered = max(n.ordered, version)
		return err
	})
}

func (n *Nemesis) splitsFinish(ctx context.Context) error {
	return n.withSplitter(ctx, func(ctx context.Context, s Splitter) error { return s.Await(ctx, n.ordered) })
}
