package node

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"writ/base/task"
	"writ/internal/node/telemetry"
	recordv1 "writ/proto/writ/record/v1"
)

// Propose puts a record into the log of a shard that this node leads.
func (n *Node) Propose(ctx context.Context, shard uint32, rec *recordv1.Record) error {
	p := n.local.Parts()
	if p == nil || p.Host.Replica(shard) == nil || p.Host.Replica(shard).Leadership() == nil {
		return errors.New("this node does not lead the shard")
	}
	done := make(chan error, 1)
	p.Host.Replica(shard).Leadership().Propose(rec, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Recount does one round of the background auditor now.
func (n *Node) Recount(ctx context.Context) { n.auditor.Round(ctx) }

// Current reports whether the node has had the newest state of the meta group.
func (n *Node) Current() bool { return n.local.Parts() != nil && n.local.Parts().HasCaughtUp() }

// Registry returns the registry of the node's metrics.
func (n *Node) Registry() *prometheus.Registry { return n.metrics.Registry }

// TenantLoad returns the collector that the node adds to its registry for each request.
func (n *Node) TenantLoad() prometheus.Collector { return telemetry.TenantLoad{Tenants: n.tenants} }

// SetJoinSize changes verify.Config.JoinSize between two audits.
func (n *Node) SetJoinSize(size int) { n.auditor.JoinSize = size }

// SetBuild makes a node pass for another binary.
func SetBuild(c *Config, build string) { c.build = build }

// Tasks returns the node's scheduler.
func (n *Node) Tasks() *task.Runner { return n.local.Tasks }

// TaskProblems lists the problems of background work.
var TaskProblems = taskProblems
