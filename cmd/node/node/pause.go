package node

import (
	"context"
	"slices"

	adminserver "writ/internal/admin/server"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// holdBack refuses events that must wait: those to a destination that an operator has
// paused, and all while the disk is nearly full. Their sources keep them and try again.
// What has lost its event, because an operator skipped it, passes: it only moves a mark.
func (p *parts) holdBack(req *nodev1.DeliverRequest) error {
	if !slices.ContainsFunc(req.GetRows(), func(row *recordv1.Row) bool { return row.GetEvent() != nil }) {
		return nil
	}
	if err := p.disk.Admit(); err != nil {
		return err
	}
	// Not at the cap of memory: events that wait keep their sources in memory.
	if err := p.refuseAt(p.caps.disk); err != nil {
		return err
	}
	return adminserver.Held(p.meta.State(), req.GetRows()[0].GetDestination())
}

// PauseDestination implements AdminService. It is a word in the meta group, not a
// change of lanes: a storm of events opens lanes faster than they could be changed.
func (a *admin) PauseDestination(ctx context.Context, req *nodev1.PauseDestinationRequest) (*nodev1.PauseDestinationResponse, error) {
	return atMetaLeader(ctx, a, req, nodev1.AdminServiceClient.PauseDestination, func(p *parts) (*nodev1.PauseDestinationResponse, error) {
		err := p.meta.Update(ctx, func(s *nodev1.MetaState) error { return adminserver.Pause(s, req, a.findKinds) })
		return &nodev1.PauseDestinationResponse{Paused: p.meta.State().GetPaused()}, err
	})
}
