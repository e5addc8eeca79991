package client

import "context"

const tenantHeader = "writ-tenant"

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
