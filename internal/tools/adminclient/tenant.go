package adminclient

import (
	"context"
	"net/url"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/rpc"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
)

// TenantOr returns the given tenant name, or the tenant of the caller's token if the name is empty. It is
// used for admin calls, which must name their tenant explicitly.
func (c *Cluster) TenantOr(ctx context.Context, named string) (string, error) {
	switch own := c.ownTenant.Load(); {
	case named != "":
		return named, nil
	case c.Token == "":
		return auth.DefaultTenant, nil
	case own != nil && *own != "":
		return *own, nil
	}
	who, err := c.WhoAmI(ctx)
	if err != nil {
		return "", err
	}
	c.ownTenant.CompareAndSwap(nil, &who.Tenant)
	return who.GetTenant(), nil
}

// expectedTenant returns the tenant that all calls must act for, or "" if there is none to check. The first time, it
// asks the given node, for which ctx must carry the token.
func (c *Cluster) expectedTenant(ctx context.Context, node grpc.ClientConnInterface) (string, error) {
	if !c.KeepTenant || c.Tenant != "" || c.Token == "" {
		return "", nil
	}
	if own := c.ownTenant.Load(); own != nil {
		return *own, nil
	}
	select {
	case c.asking <- struct{}{}:
		defer func() { <-c.asking }()
	case <-ctx.Done():
		return "", status.FromContextError(ctx.Err()).Err()
	}
	if c.ownTenant.Load() == nil {
		who, err := nodev1.NewSecurityServiceClient(node).WhoAmI(ctx, &nodev1.WhoAmIRequest{})
		if err != nil && !isBlocked(err) {
			return "", err
		}
		c.ownTenant.CompareAndSwap(nil, new(who.GetTenant()))
	}
	return *c.ownTenant.Load(), nil
}

// isBlocked reports whether a proxy has refused a call, as one does that publishes only the API for clients.
func isBlocked(err error) bool {
	st := status.Convert(err)
	return ReasonOf(st) == "" && (st.Code() == codes.Unimplemented || st.Code() == codes.PermissionDenied)
}

// authorize returns a context whose calls carry the token, and the expected tenant if there is one.
func (n *nodeConn) authorize(ctx context.Context, token string) (context.Context, error) {
	if token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	tenant, err := n.cluster.expectedTenant(ctx, n.ClientConn)
	if tenant != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpc.ExpectedTenantHeader, url.PathEscape(tenant))
	}
	return ctx, err
}

// TenantChanged reports whether a call was refused because the token has left the tenant of [Config.KeepTenant].
func TenantChanged(err error) bool { return hasDetail(err, rpc.ExpectedTenantDetail) }
