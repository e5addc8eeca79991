package server

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// Held refuses events to a destination that is paused.
func Held(s *nodev1.MetaState, to *recordv1.Ref) error {
	for _, paused := range s.GetPaused() {
		if paused.GetKind() == "*" {
			return entity.Errorf(entity.NotExecuted, `all events are paused (%s): "writ cluster resume" lets them go on`, paused.GetReason())
		}
		if covers(paused, to) {
			return entity.Errorf(entity.NotExecuted, "events to %s are paused (%s): \"writ lanes resume --destination %[1]s\" lets them go on", nameOfPaused(paused), paused.GetReason())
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

// maxPaused bounds what every delivery is compared with.
const maxPaused = 100

// Pause pauses or resumes a destination in a state of the meta group. findKinds refuses
// kinds that do not exist.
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
		return entity.Errorf(entity.Invalid, "name the destination's kind")
	case len(s.GetPaused()) >= maxPaused:
		return entity.Errorf(entity.Invalid, "%d destinations are paused, which is the most: pause a kind as a whole", maxPaused)
	}
	d.Reason = cut(d.GetReason(), maxReason)
	s.Paused = append(s.Paused, d)
	return findKinds(d.GetKind())
}
