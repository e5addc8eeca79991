package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

// Call describes a call of the client API for authorization and for the audit log.
type Call struct {
	Method     string
	Permission auth.Permission
	// Entity is the target of the call. Its id is empty if the call concerns a whole kind.
	Entity *writv1.EntityRef
	// Command is the name or the type URL of the command, if there is one.
	Command string
	// AllTenants is set if the call covers every tenant that the caller may read.
	AllTenants bool
}

// allow authenticates and authorizes a call.
func (s *EntityService) allow(ctx context.Context, call Call) (auth.Identity, error) {
	id, err := s.credentials.Authenticate(ctx)
	if err != nil {
		return id, err
	}
	return id, s.Authorize(ctx, id, call)
}

// Authorize returns DENIED if the caller may not make the call, and NOT_EXECUTED if this node does not serve
// the kind or the tenant. If the caller is an operator, Authorize records every command in the audit log, and also every
// read outside the operator's own tenant.
func (s *EntityService) Authorize(ctx context.Context, id auth.Identity, call Call) error {
	if err := s.permit(id, call.Permission, call.Entity.GetKind()); err != nil {
		return err
	}
	if s.checkKind != nil {
		if err := s.checkKind(call.Entity.GetKind()); err != nil {
			return err
		}
	}
	if s.checkTenant != nil && id.TenantIsImplied() && !call.AllTenants {
		if err := s.checkTenant(ctx, id.Tenant, call.Permission); err != nil {
			return err
		}
	}
	if s.audit != nil && s.credentials.Required() && id.IsOperator() && (call.Permission == auth.Write || id.Tenant != id.OwnTenant()) {
		record(ctx, s.audit, id.Name, id.Tenant, call)
	}
	return nil
}

// Reauthorize returns an error if the caller of an authorized call has lost the permission for it since. Call it
// before answering, because a call can wait for long. The answer must then be withheld, even if it is an error. A
// command may have been executed, so its error is OUTCOME_UNKNOWN.
func (s *EntityService) Reauthorize(ctx context.Context, id auth.Identity, permission auth.Permission, kind string) error {
	if s.credentials.Current(id) {
		return nil
	}
	now, err := s.credentials.Bearer(ctx)
	if err == nil {
		now, err = now.InTenant(id.Tenant)
	}
	if err == nil {
		err = s.permit(now, permission, kind)
	}
	if err != nil && permission == auth.Write {
		withheld := errAnswerWithheld(fmt.Sprintf("a valid token of the tenant %q", id.Tenant), err)
		withheld.Details = map[string]string{rpc.TenantDetail: id.Tenant}
		return withheld
	}
	return err
}

// errAnswerWithheld is the error of a change whose caller has lost its permission while it was in progress.
func errAnswerWithheld(needed string, refusal error) *model.Error {
	return model.Errorf(model.OutcomeUnknown, "the call may have taken effect, but its token was removed or changed meanwhile: repeat it with %s (%v)", needed, refusal)
}

// nameTenant tells the caller of a unary gRPC call for which tenant it acts. It uses a trailer, because gRPC does not
// retry a call that has received a header.
func nameTenant(ctx context.Context, id auth.Identity) {
	if call := grpc.ServerTransportStreamFromContext(ctx); call != nil && id.Tenant != "" {
		_ = call.SetTrailer(metadata.MD{rpc.TenantHeader: {url.PathEscape(id.Tenant)}}) // fails only if the call has ended
	}
}

// identify authenticates a call, which may be a message on a stream. Such a message can name or expect a tenant.
func (s *EntityService) identify(ctx context.Context, tenant *string, control *writv1.StreamControl) (auth.Identity, error) {
	id, err := s.credentials.Authenticate(ctx)
	if err == nil && tenant != nil {
		id, err = id.InTenant(*tenant)
	}
	if err != nil {
		return id, err
	}
	return id, id.Expect(control.GetExpectedTenant())
}

func record(ctx context.Context, audit AuditLog, who, tenant string, call Call) {
	audit.Allowed(who, call.Method, func() (from, request string) {
		request = fmt.Sprintf("entity=%q", rpc.ShortText(tenant+"/"+call.Entity.GetKind()+"/"+call.Entity.GetId(), 200))
		if call.Command != "" {
			request += fmt.Sprintf(" command=%q", rpc.ShortText(call.Command[strings.LastIndexByte(call.Command, '/')+1:], 120))
		}
		return origin(ctx), request
	})
}

// permit is like [auth.Identity.Allow], but requires the permission View for reading Writ's internal kinds.
// Those kinds hold sensitive data, such as the records that sources have refused.
func (s *EntityService) permit(id auth.Identity, permission auth.Permission, kind string) error {
	if permission == auth.Read && !id.May(auth.View) {
		if def := s.validator.registry.Kind(kind); def != nil && def.Internal() {
			permission = auth.View
		}
	}
	return id.Allow(permission, kind)
}

// NoteRefusal counts and logs an error if it is UNAUTHENTICATED or DENIED.
func (s *EntityService) NoteRefusal(ctx context.Context, method string, err error) {
	if e, ok := errors.AsType[*model.Error](err); ok {
		s.refusals.note(ctx, method, e.Reason, e.Message)
	}
}

// Refusals returns the number of calls that were refused as UNAUTHENTICATED and as DENIED.
func (s *EntityService) Refusals() (unauthenticated, denied uint64) {
	s.refusals.mu.Lock()
	defer s.refusals.mu.Unlock()
	return s.refusals.unauthenticated, s.refusals.denied
}

// These constants limit the refusals that are logged per minute, in total and for one address.
const (
	maxRefusalLines        = 60
	maxRefusalLinesPerHost = 5
)

// refusalLog counts and logs refused calls. It limits the rate of its lines, so that no caller can flood the
// log.
type refusalLog struct {
	log *slog.Logger

	mu                      sync.Mutex
	unauthenticated, denied uint64
	minute                  time.Time // when the current minute began
	lines                   int
	linesByHost             map[string]int
	unlogged                int
}

func (l *refusalLog) note(ctx context.Context, method string, reason model.Reason, message string) {
	if reason != model.Unauthenticated && reason != model.Denied {
		return
	}
	from := origin(ctx)
	if unlogged, due := l.count(from, reason); due {
		l.log.Warn("call refused", slog.String("from", from), slog.String("method", method), slog.String("reason", string(reason)),
			slog.String("detail", rpc.ShortText(message, 200)), slog.Int("unlogged_before", unlogged))
	}
}

func (l *refusalLog) count(from string, reason model.Reason) (unlogged int, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if reason == model.Denied {
		l.denied++
	} else {
		l.unauthenticated++
	}
	if now := time.Now(); now.Sub(l.minute) >= time.Minute {
		l.minute, l.lines, l.linesByHost = now, 0, map[string]int{}
	}
	if l.lines == maxRefusalLines || l.linesByHost[from] == maxRefusalLinesPerHost {
		l.unlogged++
		return 0, false
	}
	l.lines++
	l.linesByHost[from]++
	unlogged, l.unlogged = l.unlogged, 0
	return unlogged, true
}
