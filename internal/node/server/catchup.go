package server

import (
	"cmp"
	"context"
	"fmt"

	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding/shardmap"
)

// ShardBacklog asks the leader of a shard whether the shard has caught up after a restore, and returns "" if
// it has. Otherwise it names a source that still has input to read, or a lane that still holds an event
// emitted at or before the given time. If that time is 0, it checks only sources.
func (s *Server) ShardBacklog(ctx context.Context, shard uint32, through int64) (string, error) {
	req := &nodev1.ReplicaStatusRequest{ClusterId: s.ClusterID(), Shard: shard, CaughtUpThrough: &through}
	res, err := askLeader(ctx, s, shard, req, control.ReplicaStatus, s.Peers.ReplicaStatus)
	return res.GetWaitingFor(), err
}

// shardWaitsFor answers ShardBacklog for a shard that this node leads.
func (m *member) shardWaitsFor(ctx context.Context, shard uint32, through int64) (waiting string, err error) {
	store, err := m.ledStore(ctx, shard)
	if err != nil {
		return "", err
	}
	s := m.node
	// A restored cluster starts out paused. Report a wait until this node knows that the cluster has been
	// resumed. Before that, the node sees its sources as paused, so the check below would skip them.
	if ok, _ := m.CaughtUp(); !ok || m.Restore().GetPaused() {
		return fmt.Sprintf("node %s to learn that the cluster is resumed", s.ID), nil
	}
	if name := s.Sources.Behind(func(intake model.Ref) bool { return shardmap.Owns(s.Table.Map().Tree(), shard, intake) }); name != "" {
		return fmt.Sprintf("source %s to read its backlog", name), nil
	}
	if through == 0 {
		return "", nil
	}
	err = m.lanes(shard, store).each(persistence.OpenLanes, persistence.LaneName{}, nil, func(l persistence.LaneState, _ *nodev1.LaneInfo) (bool, error) {
		// Do not wait for a lane whose destination's handler returned NotYet. That handler may need a timer
		// to fire, and after a restore no timer fires until the shard has caught up.
		if l.Lane.GetStatus() != recordv1.Lane_ACTIVE || m.Runtime.LanePostponed(shard, l.Source, l.Destination) {
			return true, ctx.Err()
		}
		events, err := store.Rows(l.Source, l.Destination, l.Lane.GetConfirmed()+1, 1, 0)
		if len(events) > 0 && events[0].GetAcceptedAt() <= through && m.reachesAHandler(events[0]) {
			waiting = fmt.Sprintf("events to %s from shard %d", l.Destination.Kind, shard)
		}
		return waiting == "", cmp.Or(err, ctx.Err())
	})
	return waiting, err
}

// reachesAHandler reports whether delivering an event will run a handler. After a restore, timers must not
// fire until such events are delivered, because the handler could cancel a timer. For an event to a sink, the
// result is true only if the emitter handles the sink's answer. For a paused destination, it is always false.
func (m *member) reachesAHandler(event *recordv1.Row) bool {
	if m.Paused(event.GetDestination()) {
		return false
	}
	if m.node.Registry.Kind(event.GetDestination().GetKind()) != nil {
		return true
	}
	sink, emitter := m.Meta.State().GetSinks()[event.GetDestination().GetKind()], m.node.Registry.Kind(event.GetSource().GetKind())
	return sink != nil && !sink.GetPaused() && !event.GetCopy() && emitter != nil && emitter.WantsAnswer(event.GetDestination().GetKind(), event.GetEvent().GetType())
}
