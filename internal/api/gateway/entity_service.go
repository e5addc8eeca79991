package gateway

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
	"writ/base/observe"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Forwarder carries a client's call to the leader of its entity's shard. It returns a *[model.Error] or the
// context's error. *[route.Router] implements it.
type Forwarder interface {
	Route(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error)
}

// EntityConfig holds what an [EntityService] needs. All fields but Names, Tracer, Audit, CheckKind and
// CheckTenant must be set.
type EntityConfig struct {
	Registry    *model.Registry
	Forwarder   Forwarder
	Credentials *auth.Credentials
	Limits      rpc.Limits
	// Names defaults to rpc.DefaultNameLimits.
	Names rpc.NameLimits
	// Tracer may be nil. The service then only passes on the client's traceparent.
	Tracer observe.Tracer
	// Audit records operators' commands; it may be nil.
	Audit AuditLog
	// CheckKind returns an error if this node must not serve a kind; it may be nil.
	CheckKind func(kind string) error
	// CheckTenant returns an error if this node must not serve a tenant that only a token implies; it may be nil.
	CheckTenant func(ctx context.Context, tenant string, needs auth.Permission) error
	Logger      *slog.Logger
}

// EntityService is the entry point for clients. It is safe for concurrent use.
type EntityService struct {
	writv1.UnimplementedEntityServiceServer
	forwarder   Forwarder
	credentials *auth.Credentials
	validator   *validator
	gate        *gate.Gate
	audit       AuditLog
	checkKind   func(kind string) error
	checkTenant func(ctx context.Context, tenant string, needs auth.Permission) error
	refusals    *refusalLog
	unserved    unserved
	limits      rpc.Limits
	tracer      observe.Tracer
	log         *slog.Logger
	stopping    <-chan struct{} // set by NewServer
	observe     Observer        // set by NewServer
}

// NewEntityService returns a service, which must be registered with a [Server].
func NewEntityService(cfg EntityConfig) (*EntityService, error) {
	if cfg.Registry == nil || cfg.Forwarder == nil || cfg.Credentials == nil || cfg.Logger == nil {
		return nil, errors.New("entity service: registry, forwarder, credentials and logger must be set")
	}
	if err := cfg.Limits.Validate(); err != nil {
		return nil, err
	}
	if cfg.Names == (rpc.NameLimits{}) {
		cfg.Names = rpc.DefaultNameLimits()
	}
	return &EntityService{
		forwarder:   cfg.Forwarder,
		credentials: cfg.Credentials,
		validator:   newValidator(cfg.Registry, cfg.Limits, cfg.Names),
		gate:        gate.ForClients(cfg.Limits, cfg.Credentials),
		audit:       cfg.Audit,
		checkKind:   cfg.CheckKind,
		checkTenant: cfg.CheckTenant,
		refusals:    &refusalLog{log: cfg.Logger},
		unserved:    unserved{registry: cfg.Registry, byKind: map[string]*unservedRun{}},
		limits:      cfg.Limits,
		tracer:      cfg.Tracer,
		log:         cfg.Logger,
	}, nil
}

// NewConnections returns a new connection limiter that uses the service's credentials and limits.
func (s *EntityService) NewConnections() *gate.Connections {
	return gate.NewConnections(s.limits, s.credentials)
}

// Submit sends one command. It returns a stored rejection as an error status with the handler's code. A
// replayed reply or rejection carries the metadata "idempotency-replayed: true" in the header and the
// trailer.
func (s *EntityService) Submit(ctx context.Context, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	id, err := s.sender(ctx, req)
	nameTenant(ctx, id)
	if err != nil {
		return nil, s.status(err)
	}
	answer, err := s.submitFor(ctx, id, req)
	if err != nil {
		return nil, s.status(err)
	}
	if answer.GetReplayed() {
		markReplayed(ctx)
	}
	if answer.GetRejection() != nil {
		return nil, rejectionError(answer)
	}
	return answer, nil
}

// sender authenticates and authorizes the sender of a command. If the command names a tenant, the returned
// identity acts for that tenant.
func (s *EntityService) sender(ctx context.Context, req *writv1.SubmitRequest) (auth.Identity, error) {
	id, err := s.identify(ctx, req.Tenant, req.GetControl())
	// Clear the request's tenant field. The command is forwarded to its leader inside a ForwardRequest,
	// which has its own tenant field, and that is the one that every version of Writ reads.
	req.Tenant = nil
	if err == nil && req.GetPrivate() {
		err = id.Allow(auth.Repair, req.GetEntity().GetKind())
	}
	if err != nil {
		return id, err
	}
	return id, s.Authorize(ctx, id, Call{Method: "Submit", Permission: auth.Write, Entity: req.GetEntity(), Command: req.GetCommand().GetTypeUrl()})
}

// submitFor executes the command of an authorized client.
func (s *EntityService) submitFor(ctx context.Context, id auth.Identity, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	answer, err := s.submit(ctx, id.Tenant, id.Caller(), req)
	if refusal := s.Reauthorize(ctx, id, auth.Write, req.GetEntity().GetKind()); refusal != nil {
		return nil, refusal
	}
	if err != nil {
		return nil, err
	}
	answer.Tenant = id.Tenant
	return answer, nil
}

// submit executes one command, from a unary call or a stream, within a trace span.
func (s *EntityService) submit(ctx context.Context, tenant string, from model.Caller, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
	traceparent := traceOf(ctx)
	span := s.begin(traceparent, tenant, req)
	if span == nil {
		return s.forward(ctx, tenant, traceparent, from, req)
	}
	answer, err := s.forward(ctx, tenant, span.Traceparent(), from, req)
	if err == nil {
		span.Set(slog.Bool("writ.replayed", answer.GetReplayed()), slog.Bool("writ.rejected", answer.GetRejection() != nil))
	}
	span.End(err)
	return answer, err
}

// begin starts the span of a command, within the caller's trace if there is one. It returns nil if the
// command is not traced.
func (s *EntityService) begin(traceparent, tenant string, req *writv1.SubmitRequest) observe.Span {
	if s.tracer == nil {
		return nil
	}
	return s.tracer.Begin(traceparent, observe.SubmitSpan, slog.String("writ.entity.tenant", tenant),
		slog.String("writ.entity.kind", req.GetEntity().GetKind()), slog.String("writ.entity.id", req.GetEntity().GetId()),
		slog.String("writ.command", string(req.GetCommand().MessageName())))
}

// forward admits and validates a command, and sends it to its leader.
func (s *EntityService) forward(ctx context.Context, tenant, traceparent string, from model.Caller, req *writv1.SubmitRequest) (_ *writv1.SubmitResponse, err error) {
	kind, command, began := req.GetEntity().GetKind(), string(req.GetCommand().MessageName()), time.Now()
	defer func() { s.unserved.noteCommand(ctx, kind, command, began, err) }()
	pass, err := s.gate.Await(ctx, s.owner(refOf(tenant, req.GetEntity())), req)
	if err != nil {
		return nil, err
	}
	defer func() { pass.Leave(err) }()
	checked, refusal := current(s.validator, req.GetEntity(), func() (*writv1.SubmitRequest, error) { return s.validator.submit(ctx, from, req) })
	if refusal != nil {
		checked = s.validator.retry(ctx, req, refusal)
		if checked == nil {
			return nil, refusal
		}
	}
	var m struct { // one allocation
		call   nodev1.ForwardRequest
		submit nodev1.ForwardRequest_Submit
	}
	m.submit.Submit = checked
	m.call = nodev1.ForwardRequest{Tenant: tenant, Trace: traceparent, Client: from.Client, Source: from.Source, Call: &m.submit}
	resp, err := execute(pass.Context(ctx), &m.call, pass.NoWait, s.forwarder.Route)
	if err != nil {
		return nil, firstRefusal(refusal, err)
	}
	answer := resp.GetSubmit()
	if answer == nil {
		return nil, errMismatchedAnswer()
	}
	return copyAnswer(answer, req.GetTag()), nil
}

// Read returns an entity's state or the answer to a query.
func (s *EntityService) Read(ctx context.Context, req *writv1.ReadRequest) (*writv1.ReadResponse, error) {
	id, err := s.credentials.Authenticate(ctx)
	nameTenant(ctx, id)
	if err != nil {
		return nil, s.status(err)
	}
	answer, err := s.read(ctx, id, req)
	if err != nil {
		return nil, s.status(err)
	}
	return answer, nil
}

// read authorizes, admits, validates and routes one read, from a unary call or a stream.
func (s *EntityService) read(ctx context.Context, id auth.Identity, req *writv1.ReadRequest) (_ *writv1.ReadResponse, err error) {
	if err := s.Authorize(ctx, id, Call{Method: "Read", Permission: auth.Read, Entity: req.GetEntity()}); err != nil {
		return nil, err
	}
	began := time.Now()
	pass, err := s.gate.Await(ctx, s.owner(refOf(id.Tenant, req.GetEntity())), req)
	if err != nil {
		s.unserved.note(req.GetEntity().GetKind(), began, err)
		return nil, err
	}
	defer func() { pass.Leave(err) }()
	if _, err := current(s.validator, req.GetEntity(), func() (*writv1.ReadRequest, error) { return req, s.validator.read(req) }); err != nil {
		return nil, err
	}
	resp, err := s.forwarder.Route(pass.Context(ctx), &nodev1.ForwardRequest{Tenant: id.Tenant, Call: &nodev1.ForwardRequest_Read{Read: req}})
	if refusal := s.Reauthorize(ctx, id, auth.Read, req.GetEntity().GetKind()); refusal != nil {
		return nil, refusal
	}
	if err != nil {
		// A version may never come, so a long wait for one says nothing about the cluster.
		if !gate.WaitsForVersion(req) || time.Since(began) < longCall {
			s.unserved.note(req.GetEntity().GetKind(), began, err)
		}
		return nil, err
	}
	if resp.GetRead() == nil {
		return nil, errMismatchedAnswer()
	}
	return resp.GetRead(), nil
}

// Outcome returns the state of an idempotency key. It is linearizable.
func (s *EntityService) Outcome(ctx context.Context, req *writv1.OutcomeRequest) (*writv1.OutcomeResponse, error) {
	return s.outcome(ctx, "Outcome", auth.Read, req, func(call *nodev1.ForwardRequest, checked *writv1.OutcomeRequest) {
		call.Call = &nodev1.ForwardRequest_Outcome{Outcome: checked}
	})
}

// Cancel prevents an idempotency key from ever being executed. If the key was already executed, Cancel
// returns its outcome.
func (s *EntityService) Cancel(ctx context.Context, req *writv1.OutcomeRequest) (*writv1.OutcomeResponse, error) {
	return s.outcome(ctx, "Cancel", auth.Write, req, func(call *nodev1.ForwardRequest, checked *writv1.OutcomeRequest) {
		call.Call = &nodev1.ForwardRequest_Cancel{Cancel: checked}
	})
}

func (s *EntityService) outcome(ctx context.Context, method string, permission auth.Permission, req *writv1.OutcomeRequest,
	set func(*nodev1.ForwardRequest, *writv1.OutcomeRequest),
) (*writv1.OutcomeResponse, error) {
	id, err := s.allow(ctx, Call{Method: method, Permission: permission, Entity: req.GetEntity(), Command: req.GetCommandType()})
	nameTenant(ctx, id)
	if err != nil {
		return nil, s.status(err)
	}
	checked, refusal := current(s.validator, req.GetEntity(), func() (*writv1.OutcomeRequest, error) { return s.validator.outcome(ctx, req) })
	if refusal != nil {
		checked = s.validator.lookup(ctx, req, refusal)
		if checked == nil {
			return nil, s.status(refusal)
		}
	}
	call := &nodev1.ForwardRequest{Tenant: id.Tenant}
	set(call, checked)
	pass, err := s.gate.Await(ctx, s.owner(refOf(id.Tenant, req.GetEntity())), call)
	if err != nil {
		return nil, s.status(err)
	}
	resp, err := s.forwarder.Route(pass.Context(ctx), call)
	pass.Leave(err)
	if withheld := s.Reauthorize(ctx, id, permission, req.GetEntity().GetKind()); withheld != nil {
		return nil, s.status(withheld)
	}
	if err != nil {
		return nil, s.status(firstRefusal(refusal, err))
	}
	answer := resp.GetOutcome()
	if answer == nil {
		return nil, s.status(errMismatchedAnswer())
	}
	own := &writv1.OutcomeResponse{State: answer.GetState()}
	if answer.GetOutcome() != nil {
		own.Outcome = copyAnswer(answer.GetOutcome(), 0)
	}
	return own, nil
}

// status converts an error to a gRPC status. It logs unexpected errors, whose text clients do not get.
func (s *EntityService) status(err error) error {
	logUntyped(s.log, err)
	return rpc.ToStatus(err)
}

// logUntyped logs err if it has no [model.Reason] and is not a context's error. An error that is logged here
// indicates a bug in Writ, and its text is hidden from callers.
func logUntyped(log *slog.Logger, err error) {
	if model.ReasonOf(err) == "" && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded) {
		log.Error("call failed without a reason", slog.Any("error", err))
	}
}

func errMismatchedAnswer() error {
	return model.Errorf(model.OutcomeUnknown, "the leader's answer is of another kind than the call: retry with the same key")
}

// traceOf returns the call's W3C traceparent, or "" if it is missing or malformed. Of several, which a proxy may
// have joined with commas, it returns the last: the instrumentation of Node.js's fetch adds its own to that of a client.
func traceOf(ctx context.Context) string {
	const maxLength = 128
	all := strings.Join(metadata.ValueFromIncomingContext(ctx, rpc.TraceHeader), ",")
	last := strings.TrimLeft(all[strings.LastIndexByte(all, ',')+1:], " ")
	if len(last) > maxLength {
		return ""
	}
	for i := range len(last) {
		if c := last[i]; c <= ' ' || c > '~' {
			return ""
		}
	}
	return last
}
