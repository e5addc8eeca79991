package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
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

func (c *clusterSplitCommand) change(ctx context.Context, std streams) (any, error) {
	req, err := c.request()
	if err != nil {
		return nil, err
	}
	if c.Shard != nil || c.To != nil {
		return c.split(ctx, std, c.cluster.PlanSplit(req))
	}
	return perform(ctx, &c.changeFlags, c.cluster.PlanSplitSettings(req), func(res *nodev1.SplitResponse) {
		switch {
		case !c.Cancel:
			fmt.Fprintln(std.out, c.tense("", "afterwards, ")+autoSplitLine(res.GetAuto()))
		case c.preview:
			fmt.Fprintf(std.out, "would cancel %s\n", count(len(res.GetCancelled()), "split"))
		default:
			printCancelled(std.out, res)
		}
	})
}

func (c *clusterSplitCommand) request() (*nodev1.SplitRequest, error) {
	thresholds := c.MaxSizeMB != nil || c.MinSizeMB != nil || c.ShardsPerNode != nil || c.MaxRate != nil || c.BusyFor != nil
	switch {
	case thresholds && c.Auto == "":
		return nil, usage("the thresholds of automatic splits need --auto on or --auto off")
	case !exactlyOne(c.Shard != nil, c.To != nil, c.Cancel, c.Auto != ""):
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

// split runs a plan, and periodically prints what each split is waiting for.
func (c *clusterSplitCommand) split(ctx context.Context, std streams, plan *adminclient.Background) (any, error) {
	reported := time.Now()
	done, err := c.run(ctx, std, plan, "splitting shards", func(progress *tracker) float64 {
		if time.Since(reported) >= splitReportEvery {
			reported = time.Now()
			progress.aside(func() { printSplits(std.err, plan.Status) })
		}
		return c.copied(plan.Status)
	})
	if done == nil {
		return nil, err
	}
	return splitResult{Shards: cmp.Or(plan.Work, len(plan.Status.GetMeta().GetShards())), Progress: *done}, err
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
