package node

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/entity"
	"writ/actors/gateway"
	"writ/actors/sink"
	"writ/connectors/all"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding"
)

func (n *Node) openSinks(registry *prometheus.Registry) {
	known := all.Connectors()
	maps.Copy(known, n.cfg.Connectors)
	metrics := newSinkMetrics(n)
	n.sinks = sink.NewSet(sink.Config{
		Node: n.cfg.ID, Registry: n.registry, Connectors: known, Secrets: n.secrets,
		State: n.currentMeta, Clock: n.cfg.Clock, Count: metrics.count,
	})
	registry.MustRegister(metrics, metrics.replays, metrics.duplicates)
}

// currentMeta is the meta group's state, or nil if this node's may be from before its start.
func (n *Node) currentMeta() *nodev1.MetaState {
	p := n.parts()
	if p == nil {
		return nil
	}
	if !p.current.Load() {
		if ready, _ := p.meta.Ready(); !ready {
			return nil
		}
		p.current.Store(true)
	}
	return p.meta.State()
}

// SettleCall implements AdminService.
func (a *admin) SettleCall(ctx context.Context, req *nodev1.SettleCallRequest) (*nodev1.SettleCallResponse, error) {
	if a.node.table.Shards() == 0 {
		return nil, gateway.ToStatus(a.node.errNotFormed())
	}
	shard := sharding.Locate(a.node.table.Shards(), refOf(req.GetEntity()))
	p, lease, err := a.leading(shard)
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if lease == nil {
		return forwardUnary(ctx, a, shard, req, nodev1.AdminServiceClient.SettleCall)
	}
	return &nodev1.SettleCallResponse{}, gateway.ToStatus(p.runtime.SettleCall(ctx, shard, req))
}

// CountCalls implements AdminService. It finds ledgers by their marks: one without any has
// counted nothing.
func (a *admin) CountCalls(ctx context.Context, req *nodev1.CountCallsRequest) (*nodev1.CountCallsResponse, error) {
	store, err := a.storeIfLeading(ctx, req.GetShard())
	if err != nil {
		return nil, gateway.ToStatus(err)
	}
	if store == nil {
		return forwardUnary(ctx, a, req.GetShard(), req, nodev1.AdminServiceClient.CountCalls)
	}
	res := &nodev1.CountCallsResponse{BySink: map[string]*sinkv1.Counts{}}
	for at := (persistence.Pair{}); ctx.Err() == nil; {
		marks, err := store.MarksAfter(at, pageRows)
		if err != nil || len(marks) == 0 {
			return res, gateway.ToStatus(err)
		}
		for _, m := range marks {
			if to := m.Destination; to != at.Destination && a.node.sinks.MayBe(to.Kind) {
				ledger, err := ledgerIn(store, to)
				if err != nil {
					return nil, gateway.ToStatus(err)
				}
				res.BySink[to.Kind] = sink.AddCounts(res.GetBySink()[to.Kind], ledger.GetCounts())
			}
			at = m.Pair
		}
	}
	return nil, gateway.ToStatus(ctx.Err())
}

func ledgerIn(store *persistence.Store, ref entity.Ref) (*sinkv1.Ledger, error) {
	rec, err := store.Entity(ref)
	if err != nil {
		return nil, err
	}
	return sink.LedgerOf(rec)
}

func sinksReady(o observation) string {
	var reasons []string
	for _, s := range o.sinks {
		for _, problem := range s.GetProblems() {
			reasons = append(reasons, fmt.Sprintf("sink %s: %s", s.GetName(), problem))
		}
	}
	return list(reasons)
}

// sinkEvidence says what each sink can promise.
func sinkEvidence(o observation) (lines []string) {
	for _, s := range o.sinks {
		lines = append(lines, fmt.Sprintf("%s%s (%s): %s", sinkLine, s.GetName(), s.GetType(), s.GetPromise()))
	}
	return lines
}

const sinkLine = "sink "

// sinkEvidenceIn finds those lines in a node's view. They are the same on all nodes.
func sinkEvidenceIn(view *writv1.Guarantee) (lines []string) {
	for _, c := range view.GetClauses() {
		for _, line := range c.GetEvidence() {
			if strings.HasPrefix(line, sinkLine) {
				lines = append(lines, line)
			}
		}
	}
	return lines
}
