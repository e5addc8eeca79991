package admission

import (
	"context"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

// A call that waits, for a deferred reply or for a version, keeps its place under every limit. If waiting calls
// could fill a limit, they would lock out the command that they wait for. The node that accepts a command
// cannot know whether its reply will be deferred, so it decides at admission: a call may wait only if every
// limit still has a reserve after it has entered. Waiting calls therefore never use up that reserve.

// NearlyFull reports whether more than three quarters of a limit are in use, so that no further call may wait.
func NearlyFull(used, limit int) bool { return 4*used > 3*limit }

type noWaitKey struct{}

// WithoutWaiting returns a context whose call must not wait, because the named limit is nearly reached.
func WithoutWaiting(ctx context.Context, limit string) context.Context {
	return context.WithValue(ctx, noWaitKey{}, limit)
}

// Context returns the context for a call that has begun on the connection. The call must not wait if the
// connection has few free streams, or if the call would keep one of the last free connections busy.
func (c *Conn) Context(ctx context.Context) context.Context {
	if c == nil {
		return ctx
	}
	switch calls, set := c.calls.Load(), c.set; {
	case 8*calls > 7*set.maxStreams: // change streams alone may take three quarters
		return WithoutWaiting(ctx, "gateway.ConnectionStreams")
	case calls == 1 && 2*set.busy.Load() > int64(set.max) && 2*set.Stats().Clients > set.max:
		// The threshold is a half, because one tenant may be limited to three quarters.
		return WithoutWaiting(ctx, "gateway.Connections")
	}
	return ctx
}

// alwaysWaits reports whether a call may wait, and has no way to be told not to: a read with a minimum
// version, or a cancel, which waits for a pending reply.
func alwaysWaits(request proto.Message) bool {
	if r, ok := request.(*nodev1.ForwardRequest); ok && r.GetCancel() != nil {
		return true
	}
	return waitsForVersion(request)
}

// nearlyFull returns the name of a limit whose reserve the call would enter, or "". The caller holds a.mu.
func (a *Gate) nearlyFull(t *tenantLoad, c charge) string {
	shared := c.tenant != "" && a.credentials.Shared(c.tenant)
	calls, bytes := a.total.calls+1, a.total.bytes+c.bytes
	switch {
	case t.limits.InFlight > 0 && NearlyFull(t.calls+1, t.limits.InFlight):
		return "tenant.in_flight"
	case NearlyFull(calls, a.maxCalls), shared && overShare(t.calls, a.maxCalls-calls, fairShare/waitFactor):
		return a.limit
	case c.bytes*int64(a.maxCalls) <= a.maxBytes/32:
		return "" // the limit on calls keeps requests this small from using much memory
	case 2*bytes > a.maxBytes, shared && overShare(t.bytes, a.maxBytes-bytes, a.byteShare/waitFactor):
		return "gateway.InFlightBytes"
	}
	return ""
}

// waitFactor divides the factor of a tenant's fair share to give the share in which its calls may wait.
const waitFactor = 3
