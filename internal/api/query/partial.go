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
	// maxLook bounds the entities that one partial result scans, however few it
	// finds.
	maxLook = 8192
)

// partialResult is what a replica collects for one answer.
type partialResult struct {
	maximum, maxBytes int
	states            bool
	// further: it is not the first of its list.
	further bool

	entities      []*writv1.Entity
	bytes, looked int
	typeURL       string // of the last state
}

func (p *partialResult) hasSpace() bool {
	return p.looked < maxLook && (len(p.entities) == 0 || len(p.entities) < p.maximum && p.bytes < p.maxBytes)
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
	lookCost   = 150 * time.Nanosecond
	entityCost = 1500 * time.Nanosecond
	byteCost   = 3 * time.Nanosecond
	// partialCost is that of the call between nodes, and of confirming the leader.
	partialCost = time.Millisecond
	// freeCost is about that of a read. A first page so small does not queue behind long lists.
	freeCost = 50 * time.Microsecond
)

func (c *Service) rest(ctx context.Context, p *partialResult) error {
	cost := time.Duration(p.looked)*lookCost + time.Duration(len(p.entities))*entityCost + time.Duration(p.bytes)*byteCost
	if cost <= freeCost && !p.further {
		return nil
	}
	return c.reading.Throttle(ctx, cost+partialCost)
}

// upgraded replaces states of an earlier message. What cannot be upgraded goes out as it is
// stored, under its own type: one such entity must not end a list.
func (c *Service) upgraded(kind string, entities []*writv1.Entity) []*writv1.Entity {
	def := c.cfg.Registry.Kind(kind)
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
