package server

import (
	"iter"
	"slices"
	"strings"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// showRows and outboxRows are how many rows an operator gets unless more are
	// asked for; rowsMax is the most, and pageRows what is read at once.
	showRows   = 100
	outboxRows = 1000
	rowsMax    = 100_000
	maxReason  = 1024 // of a pause, bytes
	pageRows   = 256
	pageBytes  = 4 << 20
)

// Lanes are those whose sources are in one shard.
type Lanes struct {
	Store *persistence.Store
	// Trouble is what the rows of an active lane wait for.
	Trouble func(persistence.LaneName) string
	// Unpurged yields the source and destination of each closed lane that cannot be removed.
	Unpurged iter.Seq2[entity.Ref, entity.Ref]
}

// List sends the lanes that are asked for.
func (s Lanes) List(req *nodev1.ListLanesRequest, send func(*nodev1.LaneInfo) error) error {
	which := persistence.OpenLanes
	switch {
	case req.GetParkedOnly():
		which = persistence.StandingLanes
	case req.GetDrained():
		which = persistence.EveryLane
	}
	err := s.each(which, laneName(req.GetAfter()), req.GetFilter(), func(_ persistence.LaneState, info *nodev1.LaneInfo) (bool, error) { return true, send(info) })
	if err != nil || which != persistence.OpenLanes {
		return err
	}
	return s.listUnpurged(req.GetFilter(), send)
}

// listUnpurged sends the closed lanes that cannot be removed. They hold no events, but their sources
// cannot emit to the same destinations.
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

// Outbox sends rows that are not confirmed, without their events' bytes.
func (s Lanes) Outbox(req *nodev1.ListOutboxRequest, send func(*nodev1.OutboxRow) error) error {
	left := limitOf(req.GetLimit(), outboxRows, rowsMax)
	return s.each(persistence.OpenLanes, persistence.LaneName{}, req.GetFilter(), func(l persistence.LaneState, _ *nodev1.LaneInfo) (bool, error) {
		err := eachRow(s.Store, l, left, func(row *recordv1.Row, bytes uint64) error {
			left--
			return send(&nodev1.OutboxRow{Row: row, Bytes: bytes, Status: l.Lane.GetStatus()})
		})
		return left > 0, err
	})
}

// Show is one lane with its first rows.
func (s Lanes) Show(req *nodev1.ShowLaneRequest, at persistence.LaneName, lane *recordv1.Lane) (*nodev1.ShowLaneResponse, error) {
	rows, err := s.Store.Rows(at.Source, at.Destination, lane.GetConfirmed()+1, limitOf(req.GetLimit(), showRows, pageRows), pageBytes)
	if !req.GetPayloads() {
		for i, row := range rows {
			rows[i], _ = withoutPayload(row)
		}
	}
	return &nodev1.ShowLaneResponse{Lane: s.Info(at, lane), Rows: rows}, err
}

// Info describes a lane.
func (s Lanes) Info(at persistence.LaneName, lane *recordv1.Lane) *nodev1.LaneInfo {
	info := &nodev1.LaneInfo{Source: protoref.Of(at.Source), Destination: protoref.Of(at.Destination), Lane: lane}
	if lane.GetStatus() == recordv1.Lane_ACTIVE && waiting(lane) > 0 || lane.GetClosing() {
		info.Trouble = s.Trouble(at)
	}
	return info
}

func (s Lanes) each(which persistence.Which, at persistence.LaneName, filter *nodev1.LaneFilter, visit func(persistence.LaneState, *nodev1.LaneInfo) (more bool, err error)) error {
	for {
		lanes, err := s.Store.LanesOf(which, at, pageRows)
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

// eachRow visits the first rows of a lane, without their events' bytes. They are read
// by pages: a hundred events can be large, and what is read at once keeps Apply out.
func eachRow(store *persistence.Store, l persistence.LaneState, limit int, visit func(row *recordv1.Row, bytes uint64) error) error {
	for from := l.Lane.GetConfirmed() + 1; limit > 0; {
		rows, err := store.Rows(l.Source, l.Destination, from, min(limit, pageRows), pageBytes)
		if err != nil || len(rows) == 0 {
			return err
		}
		for _, row := range rows {
			if err := visit(withoutPayload(row)); err != nil {
				return err
			}
		}
		limit, from = limit-len(rows), rows[len(rows)-1].GetLaneSequence()+1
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

// withoutPayload is a row without its event's bytes, and their number. The row is the
// caller's own copy.
func withoutPayload(row *recordv1.Row) (out *recordv1.Row, bytes uint64) {
	if row.GetEvent() != nil {
		bytes = uint64(len(row.GetEvent().GetData()))
		row.Event.Data = nil
	}
	return row, bytes
}

// limitOf is how many items a listing returns: as many as were asked for, or the
// usual number if none was given, but never more than most.
func limitOf(asked uint32, usual, most int) int {
	if asked == 0 {
		return usual
	}
	return min(int(asked), most)
}
