package server

import (
	"context"
	"iter"
	"slices"
	"strings"

	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

const (
	// defaultShown is the default number of events in the listing of a lane.
	// defaultOutboxEvents and maxListed are the default and the maximum number in the listing of an outbox.
	// pageSize is the number of items in one read from the store.
	defaultShown        = 100
	defaultOutboxEvents = 1000
	maxListed           = 100_000
	maxReason           = 1024 // the maximum length of a pause's reason, in bytes
	pageSize            = 256
	pageBytes           = 4 << 20
)

// Lanes reads the outgoing lanes of the entities in one shard.
type Lanes struct {
	Store *persistence.Store
	// Trouble returns the reason why a lane's events are waiting although it is neither parked nor paused.
	Trouble func(persistence.LaneName) string
	// Unpurged yields the emitter and destination of each lane that has been closed for removal, but whose
	// removal is stuck.
	Unpurged iter.Seq2[model.Ref, model.Ref]
}

// List sends the lanes that match a request.
func (s Lanes) List(req *nodev1.ListLanesRequest, send func(*nodev1.LaneInfo) error) error {
	which := persistence.OpenLanes
	switch {
	case req.GetParkedOnly():
		which = persistence.StoppedLanes
	case req.GetDrained():
		which = persistence.EveryLane
	}
	err := s.each(which, laneName(req.GetAfter()), req.GetFilter(), func(_ persistence.LaneState, info *nodev1.LaneInfo) (bool, error) { return true, send(info) })
	if err != nil || which != persistence.OpenLanes {
		return err
	}
	return s.listUnpurged(req.GetFilter(), send)
}

// listUnpurged sends the lanes that have been closed for removal, but whose removal is stuck. Operators need
// to see them although they hold no events, because such a lane keeps its emitter from sending to the same
// destination again.
func (s Lanes) listUnpurged(filter *nodev1.LaneFilter, send func(*nodev1.LaneInfo) error) error {
	for source, destination := range s.Unpurged {
		at := persistence.LaneName{Source: source, Destination: destination}
		lane, err := s.Store.Lane(source, destination)
		if info := s.Info(at, lane); lane.GetClosing() && laneMatches(filter, at, info.GetTrouble()) {
			err = send(info)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Outbox sends the unacknowledged events, without their payloads.
func (s Lanes) Outbox(req *nodev1.ListOutboxRequest, send func(*nodev1.OutboxRow) error) error {
	left := limitOf(req.GetLimit(), defaultOutboxEvents, maxListed)
	return s.each(persistence.OpenLanes, persistence.LaneName{}, req.GetFilter(), func(l persistence.LaneState, _ *nodev1.LaneInfo) (bool, error) {
		err := eachEvent(s.Store, l, left, func(event *recordv1.Row, bytes uint64) error {
			left--
			return send(&nodev1.OutboxRow{Row: event, Bytes: bytes, Status: l.Lane.GetStatus()})
		})
		return left > 0, err
	})
}

// Chain is like Outbox for the events that result from one command. It reads all waiting events, until ctx ends.
func (s Lanes) Chain(ctx context.Context, req *nodev1.ListOutboxRequest, send func(*nodev1.OutboxRow) error) error {
	left := limitOf(req.GetLimit(), defaultOutboxEvents, maxListed)
	return s.each(persistence.OpenLanes, persistence.LaneName{}, req.GetFilter(), func(l persistence.LaneState, _ *nodev1.LaneInfo) (bool, error) {
		err := eachEvent(s.Store, l, int(waiting(l.Lane)), func(event *recordv1.Row, bytes uint64) error {
			own := record.SameChain(event.GetChain(), req.GetChain()) || event.GetChain() == 0 && event.GetAcceptedAt() == req.GetAcceptedAt()
			if !own || left == 0 {
				return ctx.Err()
			}
			left--
			return send(&nodev1.OutboxRow{Row: event, Bytes: bytes, Status: l.Lane.GetStatus()})
		})
		return left > 0, err
	})
}

// Show returns one lane with its first waiting events.
func (s Lanes) Show(req *nodev1.ShowLaneRequest, at persistence.LaneName, lane *recordv1.Lane) (*nodev1.ShowLaneResponse, error) {
	events, err := s.Store.Rows(at.Source, at.Destination, lane.GetConfirmed()+1, limitOf(req.GetLimit(), defaultShown, pageSize), pageBytes)
	if !req.GetPayloads() {
		for i, event := range events {
			events[i], _ = withoutPayload(event)
		}
	}
	return &nodev1.ShowLaneResponse{Lane: s.Info(at, lane), Rows: events}, err
}

// Info describes a lane.
func (s Lanes) Info(at persistence.LaneName, lane *recordv1.Lane) *nodev1.LaneInfo {
	info := &nodev1.LaneInfo{Source: model.RecordRef(at.Source), Destination: model.RecordRef(at.Destination), Lane: lane}
	if lane.GetStatus() == recordv1.Lane_ACTIVE && waiting(lane) > 0 || lane.GetClosing() {
		info.Trouble = s.Trouble(at)
	}
	return info
}

func (s Lanes) each(which persistence.Which, at persistence.LaneName, filter *nodev1.LaneFilter, visit func(persistence.LaneState, *nodev1.LaneInfo) (more bool, err error)) error {
	for {
		lanes, err := s.Store.LanesOf(which, at, pageSize)
		if err != nil || len(lanes) == 0 {
			return err
		}
		for _, l := range lanes {
			at = l.LaneName
			if info := s.Info(at, l.Lane); laneMatches(filter, at, l.Lane.GetReason(), info.GetTrouble()) {
				if more, err := visit(l, info); !more || err != nil {
					return err
				}
			}
		}
	}
}

// eachEvent visits a lane's first waiting events, without their payloads. It reads in pages, because events can
// be large and each read blocks Apply.
func eachEvent(store *persistence.Store, l persistence.LaneState, limit int, visit func(event *recordv1.Row, bytes uint64) error) error {
	for from := l.Lane.GetConfirmed() + 1; limit > 0; {
		events, err := store.Rows(l.Source, l.Destination, from, min(limit, pageSize), pageBytes)
		if err != nil || len(events) == 0 {
			return err
		}
		for _, event := range events {
			if err := visit(withoutPayload(event)); err != nil {
				return err
			}
		}
		limit, from = limit-len(events), events[len(events)-1].GetLaneSequence()+1
	}
	return nil
}

// laneMatches reports whether a lane passes an operator's filter.
func laneMatches(f *nodev1.LaneFilter, at persistence.LaneName, reasons ...string) bool {
	for _, part := range []struct{ want, have string }{
		{f.GetTenant(), at.Source.Tenant},
		{f.GetSourceKind(), at.Source.Kind},
		{f.GetSourceId(), at.Source.ID},
		{f.GetDestinationKind(), at.Destination.Kind},
		{f.GetDestinationId(), at.Destination.ID},
	} {
		if part.want != "" && part.want != part.have {
			return false
		}
	}
	return slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(reason, f.GetReason()) })
}

// withoutPayload removes an event's payload in place, and returns the payload's size. The caller must own the
// event.
func withoutPayload(event *recordv1.Row) (out *recordv1.Row, bytes uint64) {
	if event.GetEvent() != nil {
		bytes = uint64(len(event.GetEvent().GetData()))
		event.Event.Data = nil
	}
	if direct := event.GetDirect(); direct != nil {
		direct.Call.Body = nil
		if direct.GetAnswer() != nil {
			direct.Answer = &sinkv1.Answer{}
		}
	}
	return event, bytes
}

// limitOf returns how many items a listing may have: the requested number, capped at limit, or the given
// default if no number was requested.
func limitOf(asked uint32, usual, limit int) int {
	if asked == 0 {
		return usual
	}
	return min(int(asked), limit)
}
