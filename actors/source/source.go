package source

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/connectors"
	"writ/internal/api/gateway"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// Config holds what [Sources] need. All fields must be set.
type Config struct {
	// Registry is one from [NewRegistry].
	Registry *entity.Registry
	// Service takes the commands of webhooks, and Forwarder the calls for intakes.
	Service   *gateway.EntityService
	Forwarder gateway.Forwarder
	// Meta is the state of the meta group, nil until this node has caught up with it.
	Meta func() *nodev1.MetaState
	// Leads tells whether this node leads an entity's shard. It may be wrong for a while.
	Leads   func(entity.Ref) bool
	Window  func(*nodev1.Contract, *entity.Definition) time.Duration
	Secrets connectors.Secrets
	Limits  Limits
	Logger  *slog.Logger
}

// Limits are those of the entities that a batch must keep to.
type Limits struct {
	// Message bounds commands and events, and ID an entity's id, bytes.
	Message, ID int
	// Rows is the number of events that one command may emit.
	Rows int
}

// record bounds one record, bytes. A batch ends when it has as much, so it stays well below Message.
func (l Limits) record() int { return l.Message / 4 }

// Sources are all sources, on one node. They are safe for concurrent use.
type Sources struct {
	cfg      Config
	webhooks *prometheus.CounterVec
	parsed   sync.Map // name → the latest *definition
}

// New prepares the sources of a node. [Sources.Run] reads them.
func New(cfg Config) *Sources { return &Sources{cfg: cfg, webhooks: newWebhookCounter()} }

// definition is parse for what is stored, remembered.
func (s *Sources) definition(name string, stored *nodev1.Definition) (*definition, error) {
	known, _ := s.parsed.Load(name)
	if d, ok := known.(*definition); ok && d.text == stored.GetJson() {
		return d, nil
	}
	d, err := s.parse(name, stored.GetJson())
	if err == nil {
		s.parsed.Store(name, d)
	}
	return d, err
}

// Status tells how far a source has got, with a page's worth of its problems.
func (s *Sources) Status(ctx context.Context, req *sourcev1.StatusRequest) (*sourcev1.StatusResponse, error) {
	state, name := s.cfg.Meta(), req.GetName()
	if state == nil {
		return nil, errStarting()
	}
	stored := state.GetSources()[name]
	if stored == nil {
		return nil, entity.Errorf(entity.Invalid, "source %.64q is not defined; defined: [%s]", name, strings.Join(slices.Sorted(maps.Keys(state.GetSources())), ", "))
	}
	d, _ := s.definition(name, stored) // its intake tells of that error
	res := &sourcev1.StatusResponse{Intake: &sourcev1.Intake{}, Type: d.system, Paused: stored.GetPaused()}
	if err := s.read(ctx, d.intake, writv1.Consistency_LINEARIZABLE, res.GetIntake()); err != nil {
		return nil, err
	}
	next, last := req.GetFrom(), problemCount(res.GetIntake())
	if next == 0 {
		next = last + 1 - min(last, pageSize)
	}
	for next <= last && len(res.GetProblems()) < pageSize {
		page := &sourcev1.Problems{}
		if err := s.read(ctx, entity.Ref{Tenant: d.intake.Tenant, Kind: problemsKind, ID: pageOf(name, next)}, writv1.Consistency_LINEARIZABLE, page); err != nil {
			return nil, err
		}
		found := slices.DeleteFunc(page.GetProblems(), func(p *sourcev1.Problem) bool { return p.GetNumber() < next })
		if len(found) == 0 { // they are on their way to the page
			break
		}
		res.Problems, next = append(res.Problems, found...), found[len(found)-1].GetNumber()+1
	}
	return res, nil
}

func errStarting() error { return entity.Errorf(entity.NotExecuted, "the node is starting: try again") }

// callTimeout bounds a call to an intake.
const callTimeout = 30 * time.Second

func (s *Sources) read(ctx context.Context, ref entity.Ref, fresh writv1.Consistency, state proto.Message) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	res, err := s.cfg.Forwarder.Forward(ctx, &nodev1.ForwardRequest{Tenant: ref.Tenant, Call: &nodev1.ForwardRequest_Read{
		Read: &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}, Consistency: fresh},
	}})
	if err != nil {
		return err
	}
	return res.GetRead().GetState().UnmarshalTo(state)
}

func (s *Sources) submit(ctx context.Context, ref entity.Ref, key string, command proto.Message) error {
	packed, err := anypb.New(command)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	res, err := s.cfg.Forwarder.Forward(ctx, &nodev1.ForwardRequest{Tenant: ref.Tenant, Call: &nodev1.ForwardRequest_Submit{
		Submit: &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}, IdempotencyKey: key, Command: packed},
	}})
	if rejection := gateway.RejectionOf(res.GetSubmit()); rejection != nil {
		return rejection
	}
	return err
}
