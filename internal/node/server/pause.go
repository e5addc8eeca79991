package server

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
)

// maxPaused limits the number of paused destinations, because every delivery is checked against all of them.
const maxPaused = 100

// Pause pauses or resumes a destination by changing the given meta state. The function findKinds must return
// an error for a kind that does not exist.
func Pause(s *nodev1.MetaState, req *nodev1.PauseDestinationRequest, findKinds func(...string) error) error {
	d := proto.CloneOf(req.GetDestination())
	s.Paused = slices.DeleteFunc(s.GetPaused(), func(old *nodev1.PausedDestination) bool {
		if req.GetResume() && d.GetKind() == "" {
			return d.GetTenant() == "" || d.GetTenant() == old.GetTenant()
		}
		return old.GetKind() == d.GetKind() && old.GetId() == d.GetId() && old.GetTenant() == d.GetTenant()
	})
	switch {
	case req.GetResume():
		return nil
	case d.GetKind() == "":
		return model.Errorf(model.Invalid, "the destination needs a kind")
	case len(s.GetPaused()) >= maxPaused:
		return model.Errorf(model.Invalid, "%d destinations are paused, which is the maximum: pause a whole kind instead", maxPaused)
	}
	d.Reason = textutil.Truncate(d.GetReason(), maxReason)
	s.Paused = append(s.Paused, d)
	return findKinds(d.GetKind())
}

// PauseDestination implements AdminService. It records the pause in the meta state instead of pausing each
// lane, because a burst of events can open lanes faster than they could be paused.
func (a *admin) PauseDestination(ctx context.Context, req *nodev1.PauseDestinationRequest) (*nodev1.PauseDestinationResponse, error) {
	err := a.Meta.Update(ctx, func(s *nodev1.MetaState) error { return Pause(s, req, a.findKinds) })
	return &nodev1.PauseDestinationResponse{Paused: a.Meta.State().GetPaused()}, err
}
