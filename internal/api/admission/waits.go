package admission

import (
	"context"

	"google.golang.org/protobuf/proto"

	nodev1 "writ/proto/writ/node/v1"
)

// A call that waits, for a deferred reply or for a version, still counts toward every limit. If waiting calls
// could fill a limit, they would lock out the command that they are waiting for. The node that accepts a
// command cannot know whether its reply will be deferred, so it decides in advance: it allows a call to wait
// only if a part of every limit is still free after the call is admitted. Waiting calls therefore never use
// up that reserve.

// NearlyFull reports whether more than three quarters of a limit are in use, so that no further call may wait.
func NearlyFull(used, limit int) bool { return 4*used > 3*limit }

type noWaitKey struct{}

// WithoutWaiting returns a context whose call must not wait, because the named limit is nearly reached.
func WithoutWaiting(ctx context.Context, limit string) context.Context {
	return context.WithValue(ctx, noWaitKey{}, limit)
}

// Context returns the context for a call that has begun on the connection. The context forbids waiting (see
// [WithoutWaiting]) if the connection has few free streams, or if the call is on an otherwise idle connection
// and more than half of the allowed connections are busy.
func (c *Conn) Context(ctx context.Context) context.Context {
	if c == nil {
		return ctx
	}
	switch calls, set := c.calls.Load(), c.set; {
	// The threshold is seven eighths, because change streams alone may use three quarters of a connection's
	// streams.
	case 8*calls > 7*set.maxStreams:
		return WithoutWaiting(ctx, "gateway.ConnectionStreams")
	case calls == 1 && 2*set.busy.Load() > int64(set.max) && 2*set.Stats().Clients > set.max:
		// The threshold is half of the connections, because a tenant's fair share may be only three quarters
		// of them.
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
	return waitsForVersion(request)
}

// nearlyFull returns the name of a limit that would be nearly reached if the call were admitted, or "" if
// there is none. The caller holds a.mu.
func (a *Gate) nearlyFull(t *tenantLoad, c charge) string {
	shared := c.tenant != "" && a.credentials.Shared(c.tenant)
	calls, bytes := a.total.calls+1, a.total.bytes+c.bytes
	switch {
	case t.limits.InFlight > 0 && NearlyFull(t.calls+1, t.limits.InFlight):
		return "tenant.in_flight"
	case NearlyFull(calls, a.maxCalls), shared && overShare(t.calls, a.maxCalls-calls, fairShare/waitFactor):
		return a.limit
	case c.bytes*int64(a.maxCalls) <= a.maxBytes/32:
		// Skip the limit on bytes for a request this small. The limit on calls already keeps such requests
		// from using much memory.
		return ""
	case 2*bytes > a.maxBytes, shared && overShare(t.bytes, a.maxBytes-bytes, a.byteShare/waitFactor):
		return "gateway.InFlightBytes"
	}
	return ""
}

// waitFactor keeps a tenant's waiting calls from using up its whole fair share of a resource. A call may wait
// only while the tenant stays within a smaller share. For example, the factor for the number of calls is then
// fairShare/waitFactor instead of fairShare.
const waitFactor = 3
