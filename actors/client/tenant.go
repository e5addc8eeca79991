package client

import (
	"context"
	"net/url"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

type tenantKey struct{}

// WithTenant makes all calls with this context act for a tenant, so that one client can serve many tenants.
// The token's entry in the token table must list the tenant under "tenants", or the calls are DENIED. An
// empty name is INVALID: it never stands for the token's own tenant.
func WithTenant(ctx context.Context, tenant string) context.Context {
	return context.WithValue(ctx, tenantKey{}, &tenant)
}

// tenant returns the tenant that a call acts for, or nil for the token's own tenant.
func (c *Config) tenant(ctx context.Context) *string {
	named, _ := ctx.Value(tenantKey{}).(*string)
	if named == nil && c.Tenant != "" {
		return &c.Tenant
	}
	return named
}

// followsToken reports whether a call acts for the tenant of the client's own token. A caller's own metadata can have
// another token or tenant.
func (k *call) followsToken(ctx context.Context) bool {
	own, _ := metadata.FromOutgoingContext(ctx)
	return k.token != "" && k.client.cfg.tenant(ctx) == nil && len(own["authorization"])+len(own[rpc.TenantHeader]) == 0
}

// expectTenant returns the tenant that the current attempt expects, or "". A command's key is unknown in any other
// tenant, to which a new token or a changed rule can lead. So a command that may have been executed keeps its tenant.
func (k *call) expectTenant(ctx context.Context, node *endpoint) (string, error) {
	switch cfg := &k.client.cfg; {
	case cfg.ExpectTenant != nil && cfg.tenant(ctx) == nil:
		return cfg.ExpectTenant(cfg.authorize(ctx, k.token), node.conn)
	case k.command == nil || !k.followsToken(ctx):
		return "", nil
	case k.unknown && k.expected != "":
		return k.expected, nil
	}
	if known := k.client.ownTenant.Load(); known != nil {
		return *known, nil
	}
	return k.lookUpTenant(ctx, node)
}

// lookUpTenant asks a node for the token's tenant. It asks for the command's outcome, which has no effect, and whose
// answer names the tenant even if it is a refusal.
func (k *call) lookUpTenant(ctx context.Context, node *endpoint) (string, error) {
	var trailer metadata.MD
	_, err := node.service.Outcome(k.client.cfg.authorize(ctx, k.token), &writv1.OutcomeRequest{
		Entity: k.command.GetEntity(), CommandType: string(k.command.GetCommand().MessageName()),
		IdempotencyKey: k.command.GetIdempotencyKey(), IdempotencyKeyBytes: k.command.GetIdempotencyKeyBytes(),
	}, grpc.Trailer(&trailer))
	tenant := tenantIn(trailer)
	// A proxy may refuse this method. The first answer to a command then names the tenant.
	if code := status.Code(err); tenant == "" && code != codes.OK && code != codes.Unimplemented && code != codes.PermissionDenied {
		return "", err
	}
	k.client.ownTenant.Store(&tenant)
	return tenant, nil
}

// noteTenant remembers the tenant that the last attempt's answer has named, and reports whether the command should follow
// its token there. a is nil after a success.
func (k *call) noteTenant(ctx context.Context, a *answer) (follows bool) {
	moved := a != nil && a.rejected == nil && a.err.Details[rpc.ExpectedTenantDetail] != ""
	if moved {
		k.tenant = a.err.Details[rpc.TenantDetail]
	}
	if known := k.client.ownTenant.Load(); k.tenant != "" && (known == nil || *known != k.tenant) && k.followsToken(ctx) {
		k.client.ownTenant.Store(new(k.tenant))
	}
	if moved && k.command != nil && k.unknown {
		a.err.Reason = ReasonOutcomeUnknown
		a.err.Message = "the command may have been executed, and is not repeated: " + a.err.Message
	}
	return moved && k.command != nil && !k.unknown && k.expected != "" && k.client.cfg.ExpectTenant == nil
}

// tenantIn returns the tenant that a unary call's trailer names, or "".
func tenantIn(trailer metadata.MD) string {
	tenant, _ := url.PathUnescape(strings.Join(trailer[rpc.TenantHeader], ""))
	return tenant
}
