package localnode

import (
	"fmt"
	"slices"
	"time"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/system"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Admit refuses commands while the disk is nearly full, or a shard's flushes cannot keep up. After the node
// starts, Admit also refuses them until the meta state is current. Otherwise the node might use outdated
// deduplication windows, and forget new idempotency keys too early.
func (p *Parts) Admit(shard uint32) error {
	if ok, reason := p.CaughtUp(); !ok {
		return model.Errorf(model.NotExecuted, "node %s cannot accept commands until it has the current contract from the meta group: %s", p.node.ID, reason)
	}
	if reason := p.node.Schemas.Reason(); reason != "" {
		return model.Errorf(model.NotExecuted, "%s", reason)
	}
	if err := p.node.Disk.Admit(); err != nil {
		return err
	}
	r := p.Host.Replica(shard)
	if r == nil || r.Store() == nil {
		// Let the command through, because the shard actor refuses it with a more precise error.
		return nil
	}
	if p.Restore().GetPaused() {
		voters, _ := r.Members()
		if reason := p.UnderReplicated(shard, len(voters)); reason != "" {
			return model.Errorf(model.NotExecuted, "%s", reason)
		}
	}
	if size, limit := r.Store().UnflushedBytes(), p.node.MaxUnflushed; size > limit {
		return model.Overload("store.Unflushed", limit, "shard %d has %d bytes that are not flushed to disk yet", shard, size).Retry(time.Second)
	}
	return nil
}

// HoldBack refuses events to a paused destination, and all events while the disk is nearly full. Their
// emitters keep them and retry. Events that an operator has skipped are never refused, because they only
// advance the destination's applied mark.
func (p *Parts) HoldBack(req *nodev1.DeliverRequest) error {
	if !slices.ContainsFunc(req.GetRows(), func(event *recordv1.Row) bool { return event.GetEvent() != nil }) {
		return nil
	}
	if err := p.node.Disk.Admit(); err != nil {
		return err
	}
	// Apply the disk cap, but not the memory cap. An event waits for memory in its destination's activation.
	if err := p.refuseAt(p.node.DiskCap); err != nil {
		return err
	}
	return checkPaused(p.Meta.State(), req.GetRows()[0].GetDestination())
}

// Capped returns an OVERLOADED error while the node is at its memory cap. The runtime then refuses commands.
func (p *Parts) Capped() error { return p.refuseAt(p.node.MemoryCap) }

// DiskCapped returns an OVERLOADED error while the node is at its disk cap. The runtime then refuses the
// commands that need more disk space.
func (p *Parts) DiskCapped() error { return p.refuseAt(p.node.DiskCap) }

func (p *Parts) refuseAt(c *system.Cap) error {
	if c == nil || !c.Reached() {
		return nil
	}
	return model.Overload(c.Name, int64(c.Max>>20), "node %s has reached its cap and uses %d MiB", p.node.ID, c.Used()>>20).Retry(time.Second)
}

// StoredBytes returns the size of the data in all local shards: the bytes in use in their files, plus the
// changes that are not flushed yet. At the cap, it also has obsolete data merged, whose size is only an estimate.
func (n *Node) StoredBytes(atCap bool) (sum uint64) {
	for _, r := range n.Replicas() {
		if store := r.Store(); store != nil && store.Seal() == nil { // a sealed shard's data is counted in its children
			if atCap {
				store.Reclaim()
			}
			_, live := store.FileBytes()
			sum += uint64(max(0, live+store.UnflushedBytes()))
		}
	}
	return sum
}

// Restore returns the latest restore of the cluster, or nil.
func (p *Parts) Restore() *nodev1.Restore {
	return metastate.LatestRestore(p.Meta.State())
}

// UnderReplicated returns a message if a restored shard has too few replicas to accept commands, or "" if it
// has enough. The check applies only while the restored cluster is still paused. It holds commands back until
// the shard has been copied to the cluster's initial nodes, so that no command is stored on fewer disks than
// the operator expects.
func (p *Parts) UnderReplicated(shard uint32, voters int) string {
	if want := min(p.node.InitialNodes, int(p.Meta.State().GetReplication())); voters < want && p.Restore().GetPaused() {
		return fmt.Sprintf("restored shard %d has %d of %d replicas so far: start the other initial nodes on empty data directories", shard, voters, want)
	}
	return ""
}

// Paused reports whether events to a destination are paused.
func (p *Parts) Paused(to *recordv1.Ref) bool { return checkPaused(p.Meta.State(), to) != nil }

// checkPaused refuses events to a destination that is paused.
func checkPaused(s *nodev1.MetaState, to *recordv1.Ref) error {
	for _, paused := range s.GetPaused() {
		if paused.GetKind() == "*" {
			return model.Errorf(model.NotExecuted, `all events are paused (%s): "writ cluster resume" resumes them`, paused.GetReason())
		}
		if covers(paused, to) {
			return model.Errorf(model.NotExecuted, "events to %s are paused (%s): \"writ lanes resume --destination %[1]s\" resumes them", nameOfPaused(paused), paused.GetReason())
		}
	}
	return nil
}

func covers(paused *nodev1.PausedDestination, to *recordv1.Ref) bool {
	return paused.GetKind() == to.GetKind() && (paused.GetId() == "" || paused.GetId() == to.GetId()) &&
		(paused.GetTenant() == "" || paused.GetTenant() == to.GetTenant())
}

func nameOfPaused(d *nodev1.PausedDestination) string {
	if d.GetId() == "" {
		return d.GetKind()
	}
	return d.GetKind() + "/" + d.GetId()
}
