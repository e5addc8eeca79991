package server

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/saga"
	"writ/actors/apps/stored"
	"writ/actors/sink"
	"writ/base/model"
	"writ/base/record"
	"writ/base/textutil"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// A response of ListSagas ends after this many sagas, bytes, or reads from the store.
	sagasPerResponse     = 1000
	sagaBytesPerResponse = 1 << 20
	readsPerResponse     = 256
	// pageSagas and pageSagaBytes limit the timers that one read from the store keeps in memory.
	pageSagas     = 64
	pageSagaBytes = 16 << 20
	// timelineJSONBytes limits the JSON of all messages in one timeline.
	timelineJSONBytes = 1 << 20
)

// ListSagas implements AdminService.
func (a *admin) ListSagas(ctx context.Context, req *nodev1.ListSagasRequest) (*nodev1.ListSagasResponse, error) {
	return a.listSagas(ctx, req)
}

// shardSagas asks a shard's leader for a page of its sagas, on this node's own behalf.
func (s *Server) shardSagas(ctx context.Context, filter *nodev1.ListSagasRequest) (*nodev1.ListSagasResponse, error) {
	req := &nodev1.ShardSagasRequest{ClusterId: s.ClusterID(), Request: filter}
	return askLeader(ctx, s, filter.GetShard(), req, control.ShardSagas, s.Peers.ShardSagas)
}

// ShardSagas implements gateway.Control.
func (c control) ShardSagas(ctx context.Context, req *nodev1.ShardSagasRequest) (*nodev1.ListSagasResponse, error) {
	return c.listSagas(ctx, req.GetRequest())
}

func (m *member) listSagas(ctx context.Context, req *nodev1.ListSagasRequest) (*nodev1.ListSagasResponse, error) {
	store, err := m.ledStore(ctx, req.GetShard())
	if err != nil {
		return nil, err
	}
	l := sagaListing{
		store: store, registry: m.node.Registry, restore: m.Restore(), now: m.node.Clocks.ClusterTime(),
		meta: m.Meta.State(), req: req, counts: map[string]*nodev1.SagaCount{},
	}
	if err := l.run(); err != nil {
		return nil, err
	}
	return &l.res, nil
}

// sagaListing builds one response of ListSagas.
type sagaListing struct {
	store    *persistence.Store
	registry *model.Registry
	restore  *nodev1.Restore
	meta     *nodev1.MetaState
	now      time.Time
	req      *nodev1.ListSagasRequest
	res      nodev1.ListSagasResponse
	counts   map[string]*nodev1.SagaCount
	bytes    int
}

func (l *sagaListing) run() error {
	of := model.Ref{Tenant: l.req.GetTenant(), Kind: l.req.GetKind(), ID: l.req.GetId()}
	if of.Tenant == "" || of.Kind == "" || of.ID == "" {
		of = model.Ref{}
	}
	limit := limitOf(l.req.GetLimit(), sagasPerResponse, sagasPerResponse)
	states, open := l.req.GetStates(), saga.OpenStates()
	// The ended sagas of a whole window usually outnumber the open ones by far, so decode them only if they are wanted.
	withEnded := len(states) == 0 || slices.ContainsFunc(states, func(s string) bool { return !slices.Contains(open, s) })
	wanted := func(role record.TimerRole) bool {
		return role == record.OpenSaga || (withEnded && role == record.EndedSaga)
	}
	l.res.Next = l.req.GetAfter()
	for range readsPerResponse {
		var page []timerAt
		size := 0
		next, err := l.store.TimersWhere(of, string(l.res.GetNext()), pageSagas, wanted, func(position string, ref model.Ref, _ string, t *recordv1.Timer) {
			if size < pageSagaBytes {
				page = append(page, timerAt{position: position, ref: ref, timer: t})
				size += proto.Size(t)
			}
		})
		if size >= pageSagaBytes {
			next = page[len(page)-1].position
		}
		for _, t := range page {
			if err := l.add(t.ref, t.timer); err != nil {
				return err
			}
			if len(l.res.GetSagas()) == limit || l.bytes >= sagaBytesPerResponse {
				l.res.Next = []byte(t.position)
				return nil
			}
		}
		l.res.Next = []byte(next)
		if next == "" || err != nil {
			return err
		}
	}
	return nil
}

// add adds the saga in a timer to the response, if there is one that the request selects.
func (l *sagaListing) add(ref model.Ref, timer *recordv1.Timer) (err error) {
	s := timer.GetSaga()
	if s == nil || !l.selects(ref, s) || !l.selectsCall(ref, s) {
		return nil
	}
	status := saga.StatusAt(l.now, l.registry.Kind(ref.Kind), timer, l.restore, func(kind, id string) (lane *recordv1.Lane) {
		if err == nil {
			lane, err = l.store.Lane(ref, model.Ref{Tenant: ref.Tenant, Kind: kind, ID: id})
		}
		return lane
	})
	switch states := l.req.GetStates(); {
	case err != nil, len(states) > 0 && !slices.Contains(states, status.State), !l.selectsStep(ref.Kind, s, status.Step):
		return err
	case l.req.GetCount():
		l.count(ref.Kind, s, status)
		return nil
	}
	info := &nodev1.SagaInfo{
		Entity: model.RecordRef(ref), Saga: s, Revision: timer.GetSet(), BeganAt: s.GetSteps()[0].GetAt(),
		State: status.State, Step: status.Step, Problem: status.Problem, WaitsFor: status.WaitsFor, Reason: status.Reason,
	}
	if by := s.GetRequestedBy(); by != nil {
		withoutPayload(by)
	}
	if l.req.GetTimeline() {
		l.messagesToJSON(ref.Kind, s)
	} else {
		s.Steps, s.Signals = nil, nil
	}
	l.res.Sagas, l.bytes = append(l.res.Sagas, info), l.bytes+proto.Size(info)
	return nil
}

func (l *sagaListing) selects(ref model.Ref, s *recordv1.Saga) bool {
	req := l.req
	for _, part := range []struct{ want, have string }{
		{req.GetTenant(), ref.Tenant}, {req.GetKind(), ref.Kind}, {req.GetId(), ref.ID}, {req.GetSaga(), s.GetId()}, {string(req.GetKey()), string(s.GetKey())},
	} {
		if part.want != "" && part.want != part.have {
			return false
		}
	}
	is := func(name protoreflect.FullName) bool {
		return req.GetCommand() == string(name) || req.GetCommand() == string(name.Name())
	}
	if req.GetCommand() == "" || is(protoreflect.FullName(s.GetCommand())) {
		return true
	}
	h := l.handler(ref.Kind, s)
	return h != nil && is(h.Type.Descriptor().FullName())
}

// selectsCall reports whether a saga has the external id that the request asks for, if any. A saga stores that id only with a
// call's answer, so it is added to a call that lacks one.
func (l *sagaListing) selectsCall(ref model.Ref, s *recordv1.Saga) bool {
	want := l.req.GetExternalId()
	if want == "" || saga.HasExternalID(s, want) {
		return true
	}
	for at := range saga.SinkCalls(s) {
		isStored := at.Call.GetExternalId() != "" && at.Call.GetAnsweredAt() != 0
		if !isStored && sink.KeyOfCall(l.meta, ref, s, at) == want {
			at.Call.ExternalId = want
			return true
		}
	}
	return false
}

// selectsStep reports whether the request asks for a step, by its original name or by a later one.
func (l *sagaListing) selectsStep(kind string, s *recordv1.Saga, step string) bool {
	if want := l.req.GetStep(); want == "" || want == step {
		return true
	}
	h := l.handler(kind, s)
	return h != nil && model.OriginalName(model.FindStep(h.Saga, l.req.GetStep())) == step
}

// handler returns the command of a saga, or nil if a deploy has removed it.
func (l *sagaListing) handler(kind string, s *recordv1.Saga) *model.Handler {
	if def := l.registry.Kind(kind); def != nil {
		return def.Command(s.GetCommand())
	}
	return nil
}

func (l *sagaListing) count(kind string, s *recordv1.Saga, status saga.Status) {
	if status.Problem == saga.StepMissing { // a signal that it has kept must not prevent the rollback that repairs it
		s.Signals = nil
	}
	steps, requests := saga.Needs(s)
	key, began := fmt.Sprintln(kind, s.GetCommand(), status.State, status.Step, status.Problem, steps, requests), s.GetSteps()[0].GetAt()
	c := l.counts[key]
	if c == nil {
		c = &nodev1.SagaCount{
			Kind: kind, Command: s.GetCommand(), State: status.State, Step: status.Step, Problem: status.Problem,
			NeededSteps: steps, NeededRequests: requests, Oldest: began,
		}
		l.counts[key], l.res.Counts, l.bytes = c, append(l.res.Counts, c), l.bytes+proto.Size(c)
	}
	c.Count, c.Oldest = c.GetCount()+1, min(c.GetOldest(), began)
}

// messagesToJSON replaces the data of a saga's messages, as ListSagasRequest.timeline describes.
func (l *sagaListing) messagesToJSON(kind string, s *recordv1.Saga) {
	types, left := stored.TypesOf(l.registry, kind), timelineJSONBytes
	convert := func(p *recordv1.Payload, wanted bool) {
		if p == nil {
			return
		}
		var text []byte
		if wanted {
			text = payloadJSON(types, p)
		}
		p.Data = nil
		if len(text) <= left {
			p.Data, left = text, left-len(text)
		}
	}
	for _, signal := range s.GetSignals() {
		convert(signal.GetMessage(), true)
	}
	for _, step := range s.GetSteps() {
		convert(step.GetSignal().GetMessage(), true)
		for _, r := range step.GetRequests() {
			for _, call := range []*recordv1.SagaCall{r.GetCall(), r.GetUndo()} {
				convert(call.GetMessage(), l.req.GetPayloads())
				convert(call.GetReply(), true)
			}
		}
	}
}

// payloadJSON returns a message as JSON, or nil if its data was dropped or cannot be decoded.
func payloadJSON(types stored.Types, p *recordv1.Payload) []byte {
	var text bytes.Buffer
	out := json.NewEncoder(&text) // it writes nothing if it fails
	out.SetEscapeHTML(false)
	switch {
	case p.GetType() == "" && len(p.GetData()) > 0: // a receiver's body
		_ = out.Encode(textutil.Truncate(string(p.GetData()), maxReason))
	case p.GetSchema() != 0:
		if j, err := types.JSON(&anypb.Any{TypeUrl: p.GetType(), Value: p.GetData()}, protojson.MarshalOptions{UseProtoNames: true}); err == nil {
			_ = out.Encode(j.Whole())
		}
	}
	return bytes.TrimSpace(text.Bytes())
}
