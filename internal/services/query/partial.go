package query

import (
	"bytes"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	writv1 "writ/proto/writ/v1"
)

const (
	typePrefix = "type.googleapis.com/"
	// maxScanned limits the entities that a replica scans for one response, even if few of them match.
	maxScanned = 8192
)

// partialResult collects the entities that a scan of one shard finds, such as one page of a list. It also
// counts the work done, for throttling.
type partialResult struct {
	limit, maxBytes int
	states          bool
	// continued is true if this is not the first page of its list.
	continued bool
	// shards is the number of shards, if the result is that of several.
	shards int
	// room is SearchRequest.max_bytes. needed is set to the size of a result that exceeds it.
	room, needed uint64

	entities       []*writv1.Entity
	bytes, scanned int
	typeURL        string // the type URL of the last state, cached
}

func (p *partialResult) hasSpace() bool {
	return p.needed == 0 && p.scanned < maxScanned && (len(p.entities) == 0 || len(p.entities) < p.limit && p.bytes < p.maxBytes)
}

// take adds an entity to the result without decoding its state. It is a persistence.Visitor.
func (p *partialResult) take(s persistence.Selected) bool { return p.takeOf("", s) }

// takeOf is like take, and labels the entity with a tenant.
func (p *partialResult) takeOf(tenant string, s persistence.Selected) bool {
	e := &writv1.Entity{Tenant: tenant, Id: s.ID, Version: s.Version, Deleted: s.Deleted, IndexValue: s.Value}
	if p.states && !s.Deleted {
		message, data := s.State()
		if p.typeURL == "" || p.typeURL[len(typePrefix):] != string(message) {
			p.typeURL = typePrefix + string(message)
		}
		e.State = &anypb.Any{TypeUrl: p.typeURL, Value: data}
		if size := uint64(p.bytes + sizeOf(e)); p.room > 0 && size > p.room {
			p.needed = size
			return false
		}
		e.State.Value = bytes.Clone(data)
	}
	p.entities = append(p.entities, e)
	p.bytes += sizeOf(e)
	return p.hasSpace()
}

// sizeOf estimates an entity's encoded size.
func sizeOf(e *writv1.Entity) int {
	return 20 + len(e.GetTenant()) + len(e.GetId()) + len(e.GetIndexValue()) + len(e.GetState().GetTypeUrl()) + len(e.GetState().GetValue())
}

// These constants estimate the CPU time of reading. The time is not measured, for two reasons. Most of it is
// spent later, in encoding, merging and garbage collection. And on a busy node, a measurement would include
// the wait for a CPU.
const (
	scanCost   = 150 * time.Nanosecond
	entityCost = 1500 * time.Nanosecond
	byteCost   = 3 * time.Nanosecond
	// partialCost is the fixed cost of getting one response from a replica. It covers the call between nodes
	// and the leader's read barrier.
	partialCost = time.Millisecond
	// freeCost is the estimated cost up to which the first page of a list is not throttled, so that a short
	// list does not wait behind long ones. It is about the cost of a call that reads a single entity.
	freeCost = 50 * time.Microsecond
	// Under full load, clients' long lists get less of the time than other bulk work. A stream that has fallen behind gets
	// more, or it might never catch up.
	listShare, catchUpShare = 0.01, 0.5
)

func (s *Service) throttle(ctx context.Context, p *partialResult) error {
	return p.throttle(ctx, s.tasks, listShare)
}

func (p *partialResult) throttle(ctx context.Context, tasks *task.Runner, share float64) error {
	cost := time.Duration(p.scanned)*scanCost + time.Duration(len(p.entities))*entityCost + time.Duration(p.bytes)*byteCost
	if cost <= freeCost*time.Duration(max(1, p.shards)) && !p.continued {
		return nil
	}
	return tasks.Account(ctx, "lists", task.Result{Class: task.Bulk, Share: share, Items: len(p.entities), Cost: cost + partialCost})
}

// upgraded converts states of a former message type to the kind's current type. A state that cannot be
// converted keeps its stored type, so that one entity cannot fail a whole list.
func (s *Service) upgraded(kind string, entities []*writv1.Entity) []*writv1.Entity {
	def := s.cfg.Registry.Kind(kind)
	if def == nil || len(entities) == 0 {
		return entities
	}
	of := def.NewState().ProtoReflect().Descriptor()
	current, rewrites := typePrefix+string(of.FullName()), fieldtype.Rewrites(of)
	for _, e := range entities {
		if e.GetState() == nil || (e.GetState().GetTypeUrl() == current && !rewrites) {
			continue
		}
		if e.GetState().GetTypeUrl() == current {
			if data, err := stored.Normalized(of, e.GetState().GetValue()); err == nil {
				e.State.Value = data
			}
		} else if state, err := stateOf(def, e); err == nil {
			fieldtype.Normalize(state)
			_ = e.GetState().MarshalFrom(state) // on failure the state stays unchanged
		}
	}
	return entities
}

func stateOf(def *model.Definition, e *writv1.Entity) (proto.Message, error) {
	return def.DecodeState(e.GetState().GetTypeUrl()[len(typePrefix):], e.GetState().GetValue())
}
