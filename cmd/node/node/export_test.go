package node

import (
	"context"
	"errors"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"writ/internal/telemetry"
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

// DescribedMetrics are the names of what the runtime and the proposals are counted
// by, those included that have no value yet.
func DescribedMetrics() map[string]bool {
	registry := telemetry.NewMetrics().Registry
	described := make(chan *prometheus.Desc)
	go func() {
		registry.Describe(described)
		telemetry.NewProjections(nil).Describe(described)
		close(described)
	}()
	names := map[string]bool{}
	for d := range described {
		_, name, _ := strings.Cut(d.String(), `fqName: "`)
		name, _, _ = strings.Cut(name, `"`)
		names[name] = true
	}
	return names
}
