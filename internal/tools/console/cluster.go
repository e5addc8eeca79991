package console

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// caller returns the identity and permissions of the request's token, and the kinds, indexes and queries that
// the token gives access to.
func (c *console) caller(ctx context.Context, _ url.Values) (any, error) {
	who, err := c.security.WhoAmI(ctx, &nodev1.WhoAmIRequest{})
	indexes, queries, journals := map[string][]string{}, map[string][]string{}, map[string][]string{}
	for _, kind := range c.kinds(who) {
		def := c.Registry.Kind(kind)
		if def == nil { // its app has just been removed
			continue
		}
		indexes[kind], queries[kind] = def.Indexes(), def.Queries()
		for _, j := range def.Journals() {
			journals[kind] = append(journals[kind], j.Name)
		}
	}
	return object{"who": message{who}, "kinds": indexes, "queries": queries, "journals": journals, "node": c.Node, "cluster": c.Cluster, "version": c.Version}, err
}

// kinds returns the kinds that the caller has permission to read.
func (c *console) kinds(who *nodev1.WhoAmIResponse) []string {
	return slices.DeleteFunc(c.Registry.Kinds(), func(kind string) bool { return len(who.GetKinds()) > 0 && !slices.Contains(who.GetKinds(), kind) })
}

// withStatus gives a view the status of the cluster. It fails unless this node knows the shards.
func (c *console) withStatus(view func(context.Context, *nodev1.StatusResponse, url.Values) (any, error)) call {
	return func(ctx context.Context, q url.Values) (any, error) {
		cluster, err := adminclient.ShardsStatus(ctx, c.admin)
		if err != nil {
			return nil, err
		}
		return view(ctx, cluster, q)
	}
}

func (c *console) overview(ctx context.Context, cluster *nodev1.StatusResponse, _ url.Values) (any, error) {
	g, err := writv1.NewGuaranteeServiceClient(c.Conn).Get(ctx, &writv1.GetGuaranteeRequest{})
	if err != nil {
		return nil, err
	}
	o := adminclient.Look(ctx, c.admin, cluster, g)
	return struct {
		*adminclient.Overview
		Backup *moment `json:"backup"`
	}{o, momentOf(cluster.GetMeta().GetBackups().GetBackup())}, nil
}

const operationsShown = 200

// shardRow is a shard with its hash range. The range is text, because a JavaScript number cannot hold 64
// bits.
type shardRow struct {
	adminclient.Shard
	Range string  `json:"range"`
	Share float64 `json:"share"`
}

// shards lists the shards in the order of their ranges, and the splits in progress.
func (c *console) shards(ctx context.Context, cluster *nodev1.StatusResponse, _ url.Values) (any, error) {
	g, err := writv1.NewGuaranteeServiceClient(c.Conn).Get(ctx, &writv1.GetGuaranteeRequest{})
	if err != nil {
		return nil, err
	}
	meta := cluster.GetMeta()
	var rows []shardRow
	for i, shard := range adminclient.Shards(cluster, g) {
		first, last := meta.GetShards()[i].GetRangeFirst(), meta.GetShards()[i].GetRangeLast()
		rows = append(rows, shardRow{shard, fmt.Sprintf("%08x–%08x", first>>32, last>>32), float64(last-first) / math.MaxUint64})
	}
	splits := []object{}
	for i, status := range cluster.GetSplits() {
		splits = append(splits, object{"order": message{meta.GetSplits()[i]}, "status": message{status}})
	}
	return object{"shards": rows, "splits": splits, "target": meta.GetSplitTarget(), "automatic": meta.GetAutoSplit().GetEnabled()}, nil
}

func (c *console) activity(ctx context.Context, q url.Values) (any, error) {
	res, err := nodev1.NewMonitorServiceClient(c.Conn).Activity(ctx, &nodev1.ActivityRequest{LinksOnly: q.Has("links_only")})
	return message{res}, err
}

func (c *console) orders(ctx context.Context, q url.Values) (any, error) {
	res, err := c.security.ListOrders(ctx, &nodev1.ListOrdersRequest{Limit: operationsShown, Who: q.Get("who")})
	return message{res}, err
}
