package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"writ/internal/tools/adminclient"

	"writ/base/record"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// entitiesWalked limits the entities that a walk visits, and eventsWalked the waiting events that it reads
	// from one shard.
	entitiesWalked = 100
	eventsWalked   = 1000
)

// effect stands for consecutive events in one lane that result from a command.
type effect struct {
	step     int
	from, to *recordv1.Ref
	// first and last are positions in the lane, or 0 if they are not known.
	first, last uint64
	// row is set if the effect is one event that is still in the outbox.
	row *recordv1.Row
}

func (e effect) sameLane(other effect) bool {
	return adminclient.NameOf(e.from) == adminclient.NameOf(other.from) && adminclient.NameOf(e.to) == adminclient.NameOf(other.to)
}

// uncertain reports whether only its time of acceptance ties an event to the command.
func (e effect) uncertain() bool { return e.row.GetChain() == 0 && e.row.GetParent() != nil }

// walk finds what has resulted from one command. It finds every waiting event and timer, because it asks all shards
// for the command's mark. An acknowledged event is gone, and is found only if the command itself has emitted it, if it
// is the latest of its lane, or if it is the parent of a waiting one.
type walk struct {
	admin   nodev1.AdminServiceClient
	root    *recordv1.Ref
	key     *recordv1.Key
	outcome *recordv1.Outcome
	mark    uint64

	effects  []effect
	timers   []*nodev1.TimerInfo
	entities map[string]*nodev1.InspectResponse // nil for an entity whose leader does not answer
	missed   []string                           // what could not be checked, and why
}

func walkFrom(ctx context.Context, admin nodev1.AdminServiceClient, root *recordv1.Ref, key *recordv1.Key, outcome *recordv1.Outcome) *walk {
	w := &walk{
		admin: admin, root: root, key: key, outcome: outcome, entities: map[string]*nodev1.InspectResponse{},
		mark: record.ChainMark(root.GetKind(), root.GetId(), string(key.GetKey()), key.GetAcceptedAt()),
	}
	for _, row := range w.waitingRows(ctx) {
		w.addRow(row)
	}
	w.visit(ctx, root, nil)
	for _, t := range w.waitingTimers(ctx) {
		w.visit(ctx, t.GetEntity(), nil)
	}
	for i := 0; i < len(w.effects); i++ { // visits add effects
		e := w.effects[i]
		w.visit(ctx, e.from, e.row.GetParent().GetSource())
		w.visit(ctx, e.to, e.from)
	}
	for _, e := range w.effects {
		parent := effect{step: e.step - 1, from: e.row.GetParent().GetSource(), to: e.from}
		if parent.from != nil && !e.uncertain() && !slices.ContainsFunc(w.effects, func(e effect) bool { return e.sameLane(parent) && e.step == parent.step }) {
			w.effects = append(w.effects, parent)
		}
	}
	slices.SortStableFunc(w.effects, func(a, b effect) int {
		return cmp.Or(a.step-b.step, strings.Compare(adminclient.NameOf(a.from), adminclient.NameOf(b.from)), strings.Compare(adminclient.NameOf(a.to), adminclient.NameOf(b.to)), cmp.Compare(a.first, b.first))
	})
	return w
}

// owns reports whether an event results from the command. An event from before format 7 has no mark, but has
// inherited the command's time of acceptance.
func (w *walk) owns(row *recordv1.Row) bool {
	switch {
	case row.GetChain() != 0:
		return record.SameChain(row.GetChain(), w.mark)
	case adminclient.NameOf(row.GetSource()) == adminclient.NameOf(w.root) && emittedBy(w.key, w.outcome, row):
		return true
	}
	return row.GetParent() != nil && row.GetAcceptedAt() == w.key.GetAcceptedAt() && w.outcome.GetRows() > 0
}

// fromAllShards joins the answers of all shards, and records those that are missing.
func fromAllShards[T any](ctx context.Context, w *walk, ask func(context.Context, uint32) ([]T, error)) []T {
	cluster, err := w.admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		w.miss("the shards could not be listed: %s", adminclient.Plain(err.Error()))
	}
	all, missed := adminclient.Gather(ctx, cluster, ask)
	for _, text := range missed {
		w.miss("%s", text)
	}
	return all
}

// waitingTimers asks all shards for the command's timers, because later events may have used the lanes that lead to them.
func (w *walk) waitingTimers(ctx context.Context) []*nodev1.TimerInfo {
	return fromAllShards(ctx, w, func(ctx context.Context, shard uint32) ([]*nodev1.TimerInfo, error) {
		return w.timersOf(ctx, shard, nil)
	})
}

// timersOf returns the command's timers at an entity, or in the whole shard if that is nil.
func (w *walk) timersOf(ctx context.Context, shard uint32, at *recordv1.Ref) ([]*nodev1.TimerInfo, error) {
	timers, err := adminclient.Timers(ctx, w.admin, &nodev1.ListTimersRequest{
		Shard: shard, Tenant: w.root.GetTenant(), Kind: at.GetKind(), Id: at.GetId(), Chain: w.mark, Limit: timersShown,
	})
	return slices.DeleteFunc(timers, func(t *nodev1.TimerInfo) bool { return !record.SameChain(t.GetTimer().GetChain(), w.mark) }), err
}

// waitingRows asks all shards for the command's events.
func (w *walk) waitingRows(ctx context.Context) []*recordv1.Row {
	return fromAllShards(ctx, w, func(ctx context.Context, shard uint32) (own []*recordv1.Row, _ error) {
		list, err := adminclient.Outbox(ctx, w.admin, &nodev1.ListOutboxRequest{
			Shard: shard, Filter: &nodev1.LaneFilter{Tenant: w.root.GetTenant()}, Limit: eventsWalked, Chain: w.mark, AcceptedAt: w.key.GetAcceptedAt(),
		})
		for _, r := range list {
			if w.owns(r.GetRow()) { // for events without a chain, the node compares only the time
				own = append(own, r.GetRow())
			}
		}
		if len(list) == eventsWalked {
			err = fmt.Errorf("only its first %d waiting events were read", eventsWalked)
		}
		return own, err
	})
}

func (w *walk) addRow(row *recordv1.Row) {
	at := row.GetLaneSequence()
	w.add(effect{cmp.Or(record.ChainStep(row.GetChain()), int(row.GetHops())), row.GetSource(), row.GetDestination(), at, at, row})
}

// add adds those events of an effect that come before the known ones of its lane, or after them.
func (w *walk) add(e effect) {
	for _, known := range w.effects {
		if known.first <= e.last && e.first <= known.last && known.sameLane(e) {
			e.last = known.first - 1
		}
	}
	if e.first <= e.last {
		w.effects = append(w.effects, e)
	}
}

// visit adds the lanes and timers of an entity that carry the command's mark. The entity has got an event from
// source, which may be nil.
func (w *walk) visit(ctx context.Context, at, source *recordv1.Ref) {
	if _, visited := w.entities[adminclient.NameOf(at)]; visited {
		return
	}
	if len(w.entities) == entitiesWalked {
		w.miss("only %d entities were inspected", entitiesWalked)
		return
	}
	req, isRoot := &nodev1.InspectRequest{Entity: at, Source: source, Chain: w.mark}, len(w.entities) == 0
	if isRoot {
		req.CommandType, req.Key = w.key.GetCommandType(), w.key.GetKey()
	}
	seen, err := w.admin.Inspect(ctx, req)
	w.entities[adminclient.NameOf(at)] = seen
	for _, l := range seen.GetOutgoing() {
		for _, row := range l.GetRows() {
			if w.owns(row) {
				w.addRow(row)
			}
		}
	}
	if isRoot {
		for _, e := range w.outcome.GetEmitted() {
			to := &recordv1.Ref{Tenant: at.GetTenant(), Kind: e.GetKind(), Id: e.GetId()}
			w.add(effect{step: 1, from: at, to: to, first: e.GetLaneSequence(), last: e.GetLaneSequence() + uint64(e.GetRows()) - 1})
		}
	}
	for _, l := range seen.GetOutgoing() {
		if lane := l.GetLane(); record.SameChain(lane.GetChain(), w.mark) {
			w.add(effect{step: record.ChainStep(lane.GetChain()), from: at, to: l.GetDestination(), first: lane.GetNumbered(), last: lane.GetNumbered()})
		}
	}
	if err == nil && seen.GetLedger() == nil {
		var timers []*nodev1.TimerInfo
		timers, err = w.timersOf(ctx, seen.GetShard(), at)
		w.timers = append(w.timers, timers...)
		for _, t := range timers {
			w.visitRequested(ctx, at, t.GetTimer().GetSaga())
		}
	}
	if err != nil {
		w.miss("%s could not be inspected: %s", adminclient.NameOf(at), adminclient.Plain(err.Error()))
	}
}

// visitRequested visits the entities to which a saga, which may be nil, has sent requests or undos.
func (w *walk) visitRequested(ctx context.Context, at *recordv1.Ref, s *recordv1.Saga) {
	for _, step := range s.GetSteps() {
		for _, r := range step.GetRequests() {
			for _, call := range []*recordv1.SagaCall{r.GetCall(), r.GetUndo()} {
				if call.GetNumber() != 0 && !call.GetSink() {
					w.visit(ctx, &recordv1.Ref{Tenant: at.GetTenant(), Kind: call.GetKind(), Id: call.GetId()}, at)
				}
			}
		}
	}
}

// lane returns the lane of an effect, or nil if it has been removed or was not inspected.
func (w *walk) lane(e effect) *nodev1.InspectedLane {
	return laneTo(w.entities[adminclient.NameOf(e.from)], e.to)
}

// waiting returns how many events of an effect are not acknowledged.
func (w *walk) waiting(e effect) uint64 {
	switch l := w.lane(e); {
	case e.row != nil:
		return 1
	case l == nil || e.last <= l.GetLane().GetConfirmed():
		return 0
	default:
		return e.last - max(e.first-1, l.GetLane().GetConfirmed())
	}
}

// miss records that something could not be checked.
func (w *walk) miss(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(w.missed, text) {
		w.missed = append(w.missed, text)
	}
}
