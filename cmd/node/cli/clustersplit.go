package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
	"writ/sharding/shardmap"
)

// clusterSplitCommand starts and cancels splits, and configures automatic ones.
type clusterSplitCommand struct {
	waitFlags `embed:""`
	Shard     *uint32 `arg:"" optional:"" help:"Number of the shard to split in two."`
	To        *uint32 `placeholder:"N" help:"Split the shards with the widest ranges until the cluster has this many."`
	Cancel    bool    `help:"Cancel all splits that are queued or still copying."`
	Auto      string  `placeholder:"on|off" help:"Turn automatic splits on or off."`

	MaxSizeMB     *uint32        `name:"max-size-mb" placeholder:"MIB" help:"With --auto: split a shard that holds more than this. Initially 1024."`
	ShardsPerNode *uint32        `placeholder:"N" help:"With --auto: split shards until there are this many for each node. Initially 4."`
	MinSizeMB     *uint32        `name:"min-size-mb" placeholder:"MIB" help:"With --auto: --shards-per-node splits only shards that hold at least this much, without waiting events. Initially 64."`
	MaxRate       *uint32        `placeholder:"N" help:"With --auto: split a shard that has this many changes per second, and three times as many as the others. Initially 2000."`
	BusyFor       *time.Duration `placeholder:"DURATION" help:"With --auto: how long a shard must stay above --max-rate. Initially 5m."`
}

// splitResult is the JSON output of a split. Shards is the cluster's latest known number of shards, or 0 if
// no status was received.
type splitResult struct {
	Shards int `json:"shards"`
	adminclient.Progress
}

func (c *clusterSplitCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	req, err := c.request()
	if err != nil {
		return nil, err
	}
	if c.DryRun {
		return c.preview(ctx, std, req)
	}
	w := c.cluster.Observe("")
	admin, err := w.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	res, err := admin.Split(ctx, req)
	switch {
	case err != nil:
		return nil, err
	case c.Shard != nil || c.To != nil:
		w.Require(res.GetVersion())
		return c.follow(ctx, std, w)
	case c.Cancel:
		printCancelled(std.out, res)
	default:
		fmt.Fprintln(std.out, autoSplitLine(res.GetAuto()))
	}
	return res, nil
}

func (c *clusterSplitCommand) preview(ctx context.Context, std streams, req *nodev1.SplitRequest) (any, error) {
	s, err := statusToPreview(ctx, c.cluster)
	if err != nil {
		return nil, err
	}
	res, shards, err := cluster.PreviewSplit(s.GetMeta(), req)
	switch {
	case err != nil:
		return nil, err
	case c.Cancel:
		fmt.Fprintf(std.out, "would cancel %s\n", count(len(res.GetCancelled()), "split"))
	case c.Auto != "":
		fmt.Fprintln(std.out, "afterwards,", autoSplitLine(res.GetAuto()))
	default:
		fmt.Fprintf(std.out, "the cluster would go from %d to %s\n", len(s.GetMeta().GetShards()), count(shards, "shard"))
		return splitResult{Shards: shards}, nil
	}
	return res, nil
}

func (c *clusterSplitCommand) request() (*nodev1.SplitRequest, error) {
	requests := slices.DeleteFunc([]bool{c.Shard != nil, c.To != nil, c.Cancel, c.Auto != ""}, func(given bool) bool { return !given })
	thresholds := c.MaxSizeMB != nil || c.MinSizeMB != nil || c.ShardsPerNode != nil || c.MaxRate != nil || c.BusyFor != nil
	switch {
	case thresholds && c.Auto == "":
		return nil, usage("the thresholds of automatic splits need --auto on or --auto off")
	case len(requests) != 1:
		return nil, usage("give exactly one of: a shard's number, --to, --cancel, --auto")
	case c.Shard != nil:
		return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Parent{Parent: *c.Shard}}, nil
	case c.To != nil:
		return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Total{Total: *c.To}}, nil
	case c.Cancel:
		return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Cancel{Cancel: true}}, nil
	case c.Auto != "on" && c.Auto != "off":
		return nil, usage("--auto is %q: it must be on or off", c.Auto)
	}
	bytes := func(mib *uint32) *int64 {
		if mib == nil {
			return nil
		}
		return new(int64(*mib) << 20)
	}
	return &nodev1.SplitRequest{Order: &nodev1.SplitRequest_Auto{Auto: &nodev1.AutoSplitChange{
		Enabled: new(c.Auto == "on"), MaxBytes: bytes(c.MaxSizeMB), MinBytes: bytes(c.MinSizeMB),
		ShardsPerNode: c.ShardsPerNode, MaxRate: c.MaxRate, BusyFor: (*int64)(c.BusyFor),
	}}}, nil
}

// splitReportEvery is the interval between progress reports on slow splits.
const splitReportEvery = 5 * time.Second

// follow waits until the requested splits have finished, and prints the result. Meanwhile it periodically
// prints what each split is waiting for.
func (c *clusterSplitCommand) follow(ctx context.Context, std streams, w *adminclient.Observer) (any, error) {
	var last *nodev1.MetaState
	reported := time.Now()
	total, progress := 0, newTracker(std.err)
	done, err := adminclient.Await(ctx, c.Wait, w.Status, func(s *nodev1.StatusResponse) (int, error) {
		last = s.GetMeta()
		if time.Since(reported) >= splitReportEvery {
			reported = time.Now()
			progress.aside(func() { printSplits(std.err, s) })
		}
		left, err := c.left(last)
		total = max(total, left)
		progress.set("splitting shards", float64(total-left)+min(c.copied(s), float64(left)), total)
		return left, err
	})
	progress.end()
	result := splitResult{Shards: len(last.GetShards()), Progress: done}
	if done.Done {
		if c.Shard != nil {
			low, high := shardmap.Tree(last).Children(*c.Shard)
			fmt.Fprintf(std.out, "shard %d has split into %d and %d\n", *c.Shard, low, high)
		}
		fmt.Fprintf(std.out, "the cluster has %s\n", count(len(last.GetShards()), "shard"))
		return result, err
	}
	return result, printProgress(std, done, err)
}

// copied adds up how far the requested splits have copied their shards, from 0 to 1 for each.
func (c *clusterSplitCommand) copied(s *nodev1.StatusResponse) (sum float64) {
	for _, split := range s.GetSplits() {
		if c.Shard != nil && *c.Shard != split.GetParent() {
			continue
		}
		for _, replica := range split.GetReplicas() {
			share := 1.0
			if replica.GetStage() <= nodev1.SplitProgress_COPYING {
				share = float64(replica.GetPercent()) / 100
			}
			sum += share / float64(len(split.GetReplicas()))
		}
	}
	return sum
}

// left counts the requested splits that have not finished.
func (c *clusterSplitCommand) left(s *nodev1.MetaState) (left int, err error) {
	var requested bool
	if c.To != nil {
		left, requested = max(0, int(*c.To)-len(s.GetShards())), s.GetSplitTarget() >= *c.To
	} else if slices.ContainsFunc(s.GetShards(), func(p *nodev1.ShardPlacement) bool { return p.GetShard() == *c.Shard }) {
		left, requested = 1, slices.ContainsFunc(s.GetSplits(), func(split *nodev1.Split) bool { return split.GetParent() == *c.Shard })
	}
	if left > 0 && !requested {
		return left, errors.New("the split was cancelled, or replaced by another order: see writ cluster status")
	}
	return left, nil
}

func printCancelled(w io.Writer, res *nodev1.SplitResponse) {
	for _, shard := range res.GetCancelled() {
		fmt.Fprintf(w, "the split of shard %d is cancelled\n", shard)
	}
	for _, shard := range res.GetSealing() {
		fmt.Fprintf(w, "shard %d is being sealed: its split can no longer be cancelled, and will finish\n", shard)
	}
	if res.GetAuto().GetEnabled() {
		fmt.Fprintln(w, "automatic splits are on and may start new ones: \"writ cluster split --auto off\" turns them off")
	} else {
		fmt.Fprintln(w, "no more splits will start")
	}
}

func autoSplitLine(a *nodev1.AutoSplit) string {
	if !a.GetEnabled() {
		return "automatic splits are off"
	}
	return fmt.Sprintf("automatic splits are on: above %d MiB, at %d changes per second for %v, and from %d MiB up to %s per node",
		a.GetMaxBytes()>>20, a.GetMaxRate(), time.Duration(a.GetBusyFor()), a.GetMinBytes()>>20, count(int(a.GetShardsPerNode()), "shard"))
}

// printSplitStatus prints the settings for automatic splits, and the splits in progress.
func printSplitStatus(w io.Writer, s *nodev1.StatusResponse) {
	fmt.Fprintln(w, autoSplitLine(cluster.AutoSplitOf(s.GetMeta())))
	printSplits(w, s)
}

func printSplits(w io.Writer, s *nodev1.StatusResponse) {
	meta := s.GetMeta()
	if target := meta.GetSplitTarget(); target > 0 {
		fmt.Fprintf(w, "splitting: %d of %d shards\n", len(meta.GetShards()), target)
	}
	for i, split := range meta.GetSplits() {
		low, high := shardmap.Tree(meta).Children(split.GetParent())
		line := fmt.Sprintf("shard %d splits into %d and %d, because %s: %s", split.GetParent(), low, high, split.GetReason(), strings.ToLower(split.GetPhase().String()))
		if i < len(s.GetSplits()) {
			line += ", waiting for " + s.GetSplits()[i].GetWaitingFor()
		}
		fmt.Fprintln(w, oneLine(line))
	}
}

// withChildren returns the placements of all shards, for display. If a shard is being split and its children
// already appear in statuses, the children are listed after their parent. The second result is the set of
// those parents, which have been sealed.
func withChildren(meta *nodev1.MetaState, statuses map[uint32]*nodev1.ShardStatus) (places []*nodev1.ShardPlacement, sealed map[uint32]bool) {
	children := map[uint32][]*nodev1.ShardPlacement{}
	for _, split := range meta.GetSplits() {
		children[split.GetParent()] = split.GetChildren()
	}
	sealed = map[uint32]bool{}
	for _, place := range meta.GetShards() {
		places = append(places, place)
		for _, child := range children[place.GetShard()] {
			if statuses[child.GetShard()] != nil {
				places, sealed[place.GetShard()] = append(places, child), true
			}
		}
	}
	return places, sealed
}
