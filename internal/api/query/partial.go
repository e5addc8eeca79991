package query

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/persistence"
	writv1 "writ/proto/writ/v1"
)

const (
	typePrefix = "type.googleapis.com/"
	// maxScanned bounds the entities that one partial result scans, however few it
	// finds.
	maxScanned = 8192
)

// partialResult is what a replica collects for one answer.
type partialResult struct {
	limit, maxBytes int
	states          bool
	// further: it is not the first of its list.
	continued bool

	entities       []*writv1.Entity
	bytes, scanned int
	typeURL        string // of the last state
}

func (p *partialResult) hasSpace() bool {
	return p.scanned < maxScanned && (len(p.entities) == 0 || len(p.entities) < p.limit && p.bytes < p.maxBytes)
}

// take is a persistence.Visitor. States pass without being decoded.
func (p *partialResult) take(s persistence.Selected) bool {
	e := &writv1.Entity{Id: s.ID, Version: s.Version, Deleted: s.Deleted, IndexValue: s.Value}
	if p.states && !s.Deleted {
		message, data := s.State()
		if p.typeURL == "" || p.typeURL[len(typePrefix):] != string(message) {
			p.typeURL = typePrefix + string(message)
		}
		e.State = &anypb.Any{TypeUrl: p.typeURL, Value: bytes.Clone(data)}
	}
	p.entities = append(p.entities, e)
	p.bytes += sizeOf(e)
	return p.hasSpace()
}

// sizeOf is about the encoded size.
func sizeOf(e *writv1.Entity) int {
	return 20 + len(e.GetId()) + len(e.GetIndexValue()) + len(e.GetState().GetTypeUrl()) + len(e.GetState().GetValue())
}

// The cost of reading is estimated, not measured. Most of it arises later, in
// encoding, merging and garbage collection, and on a busy node a clock would
// measure the wait for a CPU.
const (
	scanCost   = 150 * time.Nanosecond
	entityCost = 1500 * time.Nanosecond
	byteCost   = 3 * time.Nanosecond
	// partialCost is that of the call between nodes, and of confirming the leader.
	partialCost = time.Millisecond
	// freeCost is about that of a read. A first page so small does not queue behind long lists.
	freeCost = 50 * time.Microsecond
)

func (s *Service) throttle(ctx context.Context, p *partialResult) error {
	cost := time.Duration(p.scanned)*scanCost + time.Duration(len(p.entities))*entityCost + time.Duration(p.bytes)*byteCost
	if cost <= freeCost && !p.continued {
		return nil
	}
	return s.reading.Throttle(ctx, cost+partialCost)
}

// upgraded replaces states of an earlier message. What cannot be upgraded goes out as it is
// stored, under its own type: one such entity must not end a list.
func (s *Service) upgraded(kind string, entities []*writv1.Entity) []*writv1.Entity {
	def := s.cfg.Registry.Kind(kind)
	if def == nil || len(entities) == 0 {
		return entities
	}
	current := typePrefix + string(proto.MessageName(def.NewState()))
	for _, e := range entities {
		if e.GetState() == nil || e.GetState().GetTypeUrl() == current {
			continue
		}
		if state, err := stateOf(def, e); err == nil {
			_ = e.GetState().MarshalFrom(state) // changes nothing if it fails
		}
	}
	return entities
}

func stateOf(def *entity.Definition, e *writv1.Entity) (proto.Message, error) {
	return def.DecodeState(e.GetState().GetTypeUrl()[len(typePrefix):], e.GetState().GetValue())
}
