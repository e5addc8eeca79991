package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"writ/actors/entity"
	"writ/internal/lineage"
	"writ/internal/localnode"
	"writ/internal/shardmap"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	catchUpInterval = 250 * time.Millisecond
	catchUpTimeout  = 30 * time.Second
	// cleanPasses: an event can move from a shard that a pass has yet to ask to one that it has asked.
	cleanPasses = 2
)

// ReleaseTimers lets the timers of a resumed cluster fire once the sources have read their backlog
// and the events until then have arrived. It acts while this node leads the meta group, and returns
// when there is nothing left to do or the context ends.
func (s *Server) ReleaseTimers(ctx context.Context, p *localnode.Parts) {
	tick := time.NewTicker(catchUpInterval)
	defer tick.Stop()
	through, clean := int64(0), 0 // when the sources had caught up, and the passes since without a backlog
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		switch state := p.Meta.State(); {
		case len(state.GetShards()) > 0 && !lineage.TimersHeld(lineage.Latest(state)):
			return
		case !lineage.Latest(state).GetTimersHeld() || p.Meta.Leader() != s.ID:
			continue
		}
		waiting := s.clusterWaitsFor(ctx, through)
		switch {
		case waiting != "":
			clean = 0
		case through == 0:
			through = s.Clock().UnixNano()
		default:
			clean++
		}
		_ = p.Meta.Update(ctx, func(state *nodev1.MetaState) error { // after a failure, the next pass tries again
			if r := lineage.Latest(state); clean >= cleanPasses {
				r.TimersHeld, r.WaitingFor = false, ""
			} else if r.GetTimersHeld() {
				r.WaitingFor = cmp.Or(waiting, r.GetWaitingFor())
			}
			return nil
		})
	}
}

// clusterWaitsFor names the first thing that has not caught up, "" if there is none.
func (s *Server) clusterWaitsFor(ctx context.Context, through int64) string {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	for _, shard := range s.Table.Map().Shards() { // after a split, the next pass has the children
		req := &nodev1.ReplicaStatusRequest{ClusterId: s.ClusterID(), Shard: shard, CaughtUpThrough: &through}
		res, err := askLeader(ctx, s, shard, req, control.ReplicaStatus, s.Peers.ReplicaStatus)
		if err != nil {
			return fmt.Sprintf("the leader of shard %d to answer", shard)
		}
		if res.GetWaitingFor() != "" {
			return res.GetWaitingFor()
		}
	}
	return ""
}

// shardWaitsFor is clusterWaitsFor for a shard that this node leads.
func (s *Server) shardWaitsFor(ctx context.Context, shard uint32, through int64) (waiting string, err error) {
	a := &admin{node: s}
	store, err := a.storeIfLeading(ctx, shard)
	if store == nil {
		return "", cmp.Or[error](err, entity.Errorf(entity.NotExecuted, "node %s does not lead shard %d", s.ID, shard))
	}
	p := s.Parts()
	if ok, _ := p.CaughtUp(); !ok || p.Restore().GetPaused() { // its sources would seem to be paused
		return fmt.Sprintf("node %s to learn that the cluster is resumed", s.ID), nil
	}
	if name := s.Sources.Behind(func(intake entity.Ref) bool { return shardmap.Owns(s.Table.Map().Tree(), shard, intake) }); name != "" {
		return fmt.Sprintf("source %s to read its backlog", name), nil
	}
	if through == 0 {
		return "", nil
	}
	err = a.lanes(shard, store).each(persistence.OpenLanes, persistence.LaneName{}, nil, func(l persistence.LaneState, info *nodev1.LaneInfo) (bool, error) {
		// A handler that says "not yet" may be waiting for a timer.
		if l.Lane.GetStatus() != recordv1.Lane_ACTIVE || strings.Contains(info.GetTrouble(), string(entity.NotYet)) {
			return true, ctx.Err()
		}
		rows, err := store.Rows(l.Source, l.Destination, l.Lane.GetConfirmed()+1, 1, 0)
		if len(rows) > 0 && rows[0].GetAcceptedAt() <= through && s.reachesAHandler(p, rows[0]) {
			waiting = fmt.Sprintf("events to %s from shard %d", l.Destination.Kind, shard)
		}
		return waiting == "", cmp.Or(err, ctx.Err())
	})
	return waiting, err
}

// reachesAHandler reports whether a row, or a sink's answer to it, is on its way to a handler that
// could cancel a timer. What an operator has paused is not.
func (s *Server) reachesAHandler(p *localnode.Parts, row *recordv1.Row) bool {
	if p.Paused(row.GetDestination()) {
		return false
	}
	if s.Registry.Kind(row.GetDestination().GetKind()) != nil {
		return true
	}
	sink, emitter := p.Meta.State().GetSinks()[row.GetDestination().GetKind()], s.Registry.Kind(row.GetSource().GetKind())
	return sink != nil && !sink.GetPaused() && !row.GetCopy() && emitter != nil && emitter.WantsAnswer(row.GetDestination().GetKind(), row.GetEvent().GetType())
}
