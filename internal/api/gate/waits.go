package gate

import (
	"context"

	"google.golang.org/protobuf/proto"

	"writ/base/fair"
	nodev1 "writ/proto/writ/node/v1"
)

// A call that waits, for a deferred reply or for an entity to reach a version, still counts toward every
// limit. If waiting calls could fill a limit, they would lock out the command that they are waiting for. So a
// part of every limit is reserved for calls that do not wait. A node cannot know in advance whether a
// command's reply will be deferred. It therefore decides on admission: a call that uses the reserved part of
// any limit is not allowed to wait.

// NearlyFull reports whether more than three quarters of a limit are in use. The last quarter is reserved for
// calls that do not wait for a deferred reply or for an entity's version.
func NearlyFull(used, limit int) bool { return 4*used > 3*limit }

type noWaitKey struct{}

// WithoutWaiting returns a context that forbids a call to wait for a deferred reply or for an entity's
// version.
func WithoutWaiting(ctx context.Context, nearlyReachedLimit string) context.Context {
	return context.WithValue(ctx, noWaitKey{}, nearlyReachedLimit)
}

// Context returns the context for a call that has begun on the connection. The context forbids the call to
// wait (see [WithoutWaiting]) in two cases. The first is that the connection has few free streams. The second
// is that more than half of the allowed connections are busy, and this is the only call on its connection.
func (c *Conn) Context(ctx context.Context) context.Context {
	if c == nil {
		return ctx
	}
	switch calls, set := c.calls.Load(), c.set; {
	// Forbid the call to wait for a deferred reply or a version if over 7/8 of the connection's gRPC streams
	// are in use. The 3/4 of NearlyFull would be too low, because change streams alone may use that many.
	case 8*calls > 7*set.maxStreams:
		return WithoutWaiting(ctx, "gateway.ConnectionStreams")
	case calls == 1 && 2*set.busy.Load() > int64(set.max) && 2*set.Stats().Clients > set.max:
		// Forbid the call to wait for a deferred reply or a version if over half of the allowed connections
		// are busy. The 3/4 of NearlyFull would be too high: a tenant may be limited to 3/4 of the
		// connections (see fair.TenantFactor), so none would be left for its calls that do not wait.
		return WithoutWaiting(ctx, "gateway.Connections")
	}
	return ctx
}

// alwaysWaits reports whether a request may block and has no option to return immediately. There are two such
// requests: a read with a minimum version, and a cancel, which waits for a pending reply.
func alwaysWaits(request proto.Message) bool {
	if r, ok := request.(*nodev1.ForwardRequest); ok && r.GetCancel() != nil {
		return true
	}
	return WaitsForVersion(request)
}

// nearlyFull returns the name of a limit that would be nearly reached if the call were admitted, or "" if
// there is none. The caller holds a.mu.
func (a *Gate) nearlyFull(t *tenantLoad, c charge) string {
	shared := c.tenant != "" && a.credentials.Shared(c.tenant)
	calls, bytes := a.total.calls+1, a.total.bytes+c.bytes
	switch {
	case t.limits.InFlight > 0 && NearlyFull(t.calls+1, t.limits.InFlight):
		return "tenant.in_flight"
	case NearlyFull(calls, a.maxCalls), shared && fair.Exceeds(t.calls, a.maxCalls-calls, fair.TenantFactor/waitFactor):
		return a.limit
	case c.bytes*int64(a.maxCalls) <= a.maxBytes/32:
		// Ignore the limit on bytes for a very small request. Even if the maximum number of calls were in
		// progress, requests of this size would use at most 1/32 of that limit.
		return ""
	case 2*bytes > a.maxBytes, shared && fair.Exceeds(t.bytes, a.maxBytes-bytes, a.byteShare/waitFactor):
		return "gateway.InFlightBytes"
	}
	return ""
}

// waitFactor keeps a tenant's waiting calls (see [WithoutWaiting]) from using up its whole fair share of a
// limit. For such calls, fair.TenantFactor and Gate.byteShare are divided by waitFactor. For example, a tenant may
// use up to three times as many call slots as are still free on the node. But its new calls may wait only
// while it uses fewer slots than are free.
const waitFactor = 3
