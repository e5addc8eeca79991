package gate

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Gate limits the calls in progress and the bytes of their requests, in total and by tenant. Calls to
// entities also wait here until the node has the CPU time for them.
type Gate struct {
	what     string
	maxCalls int
	maxBytes int64
	// limit is the name of the setting that determines maxCalls, and limitValue is that setting's value. Both
	// are used in error messages.
	limit      string
	limitValue int
	// byteShare limits the bytes that one tenant may have in progress: at most byteShare times the bytes that
	// are still free in the gate. fair.TenantFactor limits the number of calls in the same way.
	byteShare float64
	// streams is set if the gate admits long-lived calls. It then enforces the limit tenant.streams, instead
	// of tenant.rate and tenant.in_flight.
	streams bool
	// credentials define the tenants and their limits.
	credentials *auth.Credentials
	// forwarded is set if the gate admits calls from other nodes. It then does not apply the tenants' own
	// limits, because those nodes have already done so.
	forwarded bool
	// queue is nil unless the gate admits calls to entities, or lists. Its lock may be taken while mu is held.
	queue   *queue
	retries *retries // nil unless the gate admits calls to entities

	mu      sync.Mutex
	total   inProgress
	tenants map[string]*tenantLoad
	// forgetAt is the number of tracked tenants at which the entries of idle tenants are deleted.
	forgetAt int
	// contended is when a kind last found the gate full of the calls of others.
	contended time.Time
}

type inProgress struct {
	calls int
	waits int // how many of the calls are reads that may wait for a version
	bytes int64
}

// tenantLoad holds one tenant's calls in progress, counters and rate limiter.
type tenantLoad struct {
	inProgress
	kinds             map[string]*inProgress
	admitted, refused uint64
	limits            auth.TenantLimits
	// limiter is nil until the tenant has made a call under a rate limit.
	limiter *rate.Limiter
}

const (
	// waitShare limits reads that wait for an entity to reach a version: they may use 1/waitShare of the
	// gate's limit on calls. The version may never come, so such reads could otherwise lock out commands.
	waitShare = 4
	// maxTenantBytes limits the total size of one tenant's requests in progress in one gate. A node has one
	// gate for its own clients, and another for requests that other nodes forward. The limit is low enough
	// that a tenant's requests in both gates together stay below the default limit for one shard
	// (entities.ShardBytes).
	maxTenantBytes = 24 << 20
	// maxIdleTenants is the number of idle tenants whose counters are kept.
	maxIdleTenants = 1024
)

// WaitsForVersion reports whether a call is a read that waits for a version.
func WaitsForVersion(request proto.Message) bool {
	switch r := request.(type) {
	case *writv1.ReadRequest:
		return r.GetMinVersion() > 0 && r.GetConsistency() != writv1.Consistency_STALE
	case *nodev1.ForwardRequest:
		return WaitsForVersion(r.GetRead())
	}
	return false
}

func newGate(what string, limits rpc.Limits, credentials *auth.Credentials) *Gate {
	return &Gate{
		what: what, maxCalls: limits.InFlight, maxBytes: limits.InFlightBytes, limit: "gateway.InFlight", limitValue: limits.InFlight,
		byteShare: fair.TenantFactor, credentials: credentials, tenants: map[string]*tenantLoad{}, forgetAt: maxIdleTenants,
	}
}

// ForClients returns a gate for the commands and reads of clients.
func ForClients(limits rpc.Limits, credentials *auth.Credentials) *Gate {
	return forEntities("client calls", limits, credentials)
}

func forEntities(what string, limits rpc.Limits, credentials *auth.Credentials) *Gate {
	a := newGate(what, limits, credentials)
	a.queue = newQueue(a.errFull(), 1)
	a.retries = newRetries()
	// A tenant's requests in progress may take up byteShare times the bytes that are still free in the gate.
	// Choose byteShare so that this works out to maxTenantBytes on an otherwise idle node. But never let the
	// factor exceed its default, fair.TenantFactor.
	a.byteShare = min(fair.TenantFactor, maxTenantBytes/float64(max(1, limits.InFlightBytes-maxTenantBytes)))
	return a
}

// ForNodes returns a gate for the calls and events that other nodes send.
func ForNodes(limits rpc.Limits, credentials *auth.Credentials) *Gate {
	a := forEntities("calls of other nodes", limits, credentials)
	a.forwarded = true
	return a
}

// ForLists returns a gate for calls that search the stored entities, such as lists and counts. These calls
// activate no entity. The size of their responses counts toward the gate's memory limit.
func ForLists(limits rpc.Limits, credentials *auth.Credentials) *Gate {
	a := newGate("lists", limits, credentials)
	a.queue = newQueue(a.errFull(), listWeight)
	return a
}

// ForStreams returns a gate for change streams, which may stay open indefinitely. The gate keeps them from
// occupying all of a connection's gRPC streams. Otherwise commands could not get through, and the change
// streams would wait forever for the changes that those commands make.
func ForStreams(limits rpc.Limits, credentials *auth.Credentials) *Gate {
	a := newGate("streams of changes", limits, credentials)
	a.streams = true
	if maximum := max(1, limits.ConnectionStreams/4*3); maximum < a.maxCalls {
		a.maxCalls, a.limit, a.limitValue = maximum, "gateway.ConnectionStreams", limits.ConnectionStreams
	}
	return a
}

// charge is the capacity that one call uses while it is in progress.
type charge struct {
	// tenant is empty for work that counts toward the total limits, but toward no tenant's limits.
	tenant string
	kind   string // empty unless the call is for an entity
	bytes  int64
	waits  int
	// decoding is true if the charge covers only the memory for decoding a request. The call itself is
	// admitted separately afterwards.
	decoding bool
	// alwaysWaits is true for a call that may block, and that cannot be told to return immediately instead.
	// While a limit on calls or bytes is nearly reached, the gate refuses such a call unless its tenant has
	// no other call in progress.
	alwaysWaits bool
	// noWait names a limit outside the gate, such as the connection limit, that is nearly reached. If it is
	// not empty, the call must not wait for a deferred reply or a version.
	noWait string
}

// Enter admits a tenant's call or refuses it with OVERLOADED. When an admitted call ends, the caller must
// call the returned function exactly once. The result noWait is normally empty. If a limit is nearly reached,
// it is the name of that limit, and the call must not wait for a deferred reply.
func (a *Gate) Enter(ctx context.Context, tenant string, request proto.Message) (leave func(), noWait string, err error) {
	return a.admit(chargeOf(ctx, tenant, "", request))
}

func chargeOf(ctx context.Context, tenant, kind string, request proto.Message) charge {
	c := charge{tenant: tenant, kind: kind, bytes: int64(proto.Size(request)), alwaysWaits: alwaysWaits(request)}
	c.noWait, _ = ctx.Value(noWaitKey{}).(string)
	if WaitsForVersion(request) {
		c.waits = 1
	}
	return c
}

// ShareRetries makes the gate recognize the retries of calls that another gate has seen, and the other way round. Call
// it before the gates are used.
func (a *Gate) ShareRetries(other *Gate) { a.retries = other.retries }

// Pass is the admission of a call to an entity.
type Pass struct {
	// NoWait is as in [Gate.Enter].
	NoWait string

	gate      *Gate
	call      Call
	seniority fair.Seniority
	release   func()
	place     place
}

// Context returns the context in which to execute the call. It tells the later queues of the call's seniority.
func (p *Pass) Context(ctx context.Context) context.Context {
	return fair.WithSeniority(ctx, p.seniority)
}

// Leave ends the call, whose result is err.
func (p *Pass) Leave(err error) {
	p.release()
	p.gate.queue.leave(p.place)
	p.gate.retries.ended(p.call, p.seniority != 0, err)
}

// Await is like [Gate.Enter] for a call to an entity, and also waits for the call's turn.
func (a *Gate) Await(ctx context.Context, ref model.Ref, request proto.Message) (p Pass, err error) {
	p = Pass{gate: a, call: Call{ref, KeyOf(request)}}
	p.seniority = a.retries.seniority(p.call)
	work := workOf(ctx, ref, p.seniority)
	if forward, _ := request.(*nodev1.ForwardRequest); forward.GetOutcome() != nil {
		p.seniority, work.Seniority = fair.Begun, fair.Begun
	}
	c := chargeOf(ctx, ref.Tenant, ref.Kind, request)
	if err = a.shed(ref, work); err == nil {
		p.release, p.NoWait, err = a.admit(c)
	}
	if err == nil {
		a.mu.Lock()
		if c.waits > 0 {
			a.queue.allowFor(a.total.waits)
		}
		own := a.tenants[ref.Tenant].kinds[ref.Kind].calls
		light := own <= lightCalls
		if light && a.total.calls-own >= lightCalls {
			a.queue.share()
		}
		a.mu.Unlock()
		if p.place, err = a.queue.enter(ctx, ref, work, light); err != nil {
			p.release()
		}
	}
	if err != nil {
		a.retries.refused(p.call)
	}
	return p, err
}

func workOf(ctx context.Context, ref model.Ref, s fair.Seniority) fair.Work {
	deadline, _ := ctx.Deadline()
	return fair.Work{Owner: fair.Owner{Tenant: ref.Tenant, Kind: ref.Kind}, Deadline: deadline, Seniority: s}
}

// KeyOf returns the idempotency key of a command, and "" for any other request.
func KeyOf(request proto.Message) string {
	switch r := request.(type) {
	case *writv1.SubmitRequest:
		return r.GetIdempotencyKey()
	case *nodev1.ForwardRequest:
		return r.GetSubmit().GetIdempotencyKey()
	}
	return ""
}

// Shed returns OVERLOADED if the node has too much work for a call. It reserves nothing, and costs little.
func (a *Gate) Shed(c Call, deadline time.Time) error {
	owner := fair.Owner{Tenant: c.Tenant, Kind: c.Kind}
	err := a.shed(c.Ref, fair.Work{Owner: owner, Deadline: deadline, Seniority: a.retries.seniority(c)})
	if err != nil {
		a.retries.refused(c)
	}
	return err
}

func (a *Gate) shed(ref model.Ref, work fair.Work) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	full := a.total.calls >= a.maxCalls
	if full {
		a.noteFull(a.tenant(ref.Tenant).kind(ref.Kind))
	}
	err := a.queue.shed(ref, work, full)
	if err != nil {
		a.tenant(ref.Tenant).refused++
	}
	return err
}

// AwaitList is like [Gate.EnterSized] for a list of a kind's entities, and also waits for its turn.
func (a *Gate) AwaitList(ctx context.Context, ref model.Ref, bytes int64) (leave func(), err error) {
	work := workOf(ctx, ref, 0)
	if err := a.shed(ref, work); err != nil {
		return nil, err
	}
	// A list that waits holds no memory, so it counts only once its turn has come.
	place, err := a.queue.enter(ctx, ref, work, false)
	if err != nil {
		return nil, err
	}
	release, err := a.EnterSized(ref.Tenant, bytes)
	if err != nil {
		a.queue.leave(place)
		return nil, err
	}
	return func() {
		release()
		a.queue.leave(place)
	}, nil
}

// Pace delays a request briefly while the node is saturated. Call it before any other work on the request.
func (a *Gate) Pace() { a.queue.intake.pass() }

// Saturated reports whether calls have had to wait for a CPU in the last few seconds. It takes no lock.
func (a *Gate) Saturated() bool { return a.queue.saturated.Load() > 0 }

// Queue describes the calls that wait in [Gate.Await].
func (a *Gate) Queue() QueueStats { return a.queue.stats() }

// EnterSized is like [Gate.Enter], but counts the given number of bytes toward the memory limit instead of
// the size of the request. It is for calls with large responses.
func (a *Gate) EnterSized(tenant string, bytes int64) (leave func(), err error) {
	return a.take(charge{tenant: tenant, bytes: min(bytes, a.maxBytes)})
}

// Reserve sets aside the memory that is needed to decode a request, or returns an error if it is not available.
// The decoded call must still be admitted separately.
func (a *Gate) Reserve(tenant string, bytes int) (leave func(), err error) {
	if int64(bytes) > a.maxBytes { // no retry would help
		return nil, model.OverLimit("decoded request", "gateway.InFlightBytes", bytes, int(a.maxBytes))
	}
	return a.take(charge{tenant: tenant, bytes: int64(bytes), decoding: true})
}

func (a *Gate) take(c charge) (leave func(), err error) {
	leave, _, err = a.admit(c)
	return leave, err
}

func (a *Gate) admit(c charge) (leave func(), noWait string, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := a.tenant(c.tenant)
	noWait = cmp.Or(c.noWait, a.nearlyFull(t, c))
	kind := t.kind(c.kind)
	err = a.checkTotal(c)
	switch {
	case c.kind == "":
	case err != nil:
		a.noteFull(kind)
	default:
		err = a.checkKind(c.kind, kind)
	}
	// While a limit is nearly reached, refuse a call that might block. Make an exception if the tenant has no
	// other call in progress. Otherwise the call could never run under a limit of 1, which is always nearly
	// reached.
	if err == nil && c.alwaysWaits && noWait != "" && t.calls > 0 {
		err = model.Errorf(model.Overloaded, "this call may have to wait, and the rest of limit %s is kept for calls that do not: retry", noWait).
			With("limit", noWait)
	}
	if err == nil && c.tenant != "" {
		err = a.checkTenant(t, c)
	}
	if err != nil {
		t.refused++
		return nil, "", err
	}
	if !c.decoding {
		t.admitted++
	}
	waits, bytes := c.waits, c.bytes
	a.total.add(1, waits, bytes)
	t.add(1, waits, bytes)
	kind.add(1, waits, bytes)
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.total.add(-1, -waits, -bytes)
		t.add(-1, -waits, -bytes)
		kind.add(-1, -waits, -bytes)
	}, noWait, nil
}

func (p *inProgress) add(calls, waits int, bytes int64) {
	p.calls += calls
	p.waits += waits
	p.bytes += bytes
}

// tenant returns a tenant's counters, and creates them if necessary.
func (a *Gate) tenant(name string) *tenantLoad {
	t := a.tenants[name]
	if t == nil {
		if len(a.tenants) >= a.forgetAt {
			now := time.Now()
			maps.DeleteFunc(a.tenants, func(_ string, t *tenantLoad) bool {
				return t.calls == 0 && t.bytes == 0 && (t.limiter == nil || t.limiter.TokensAt(now) >= float64(t.limiter.Burst()))
			})
			a.forgetAt = len(a.tenants) + maxIdleTenants
		}
		t = &tenantLoad{kinds: map[string]*inProgress{}}
		a.tenants[name] = t
	}
	if !a.forwarded {
		t.limits = a.credentials.TenantLimits(name)
	}
	return t
}

func (a *Gate) maxWaits() int { return max(1, a.maxCalls/waitShare) }

func (a *Gate) errFull() *model.Error {
	return model.Overload(a.limit, int64(a.limitValue), "%d %s are in progress on this node", a.maxCalls, a.what)
}

func (a *Gate) errBytes() *model.Error {
	return model.Overload("gateway.InFlightBytes", a.maxBytes, "%d bytes of %s are in progress on this node", a.total.bytes, a.what)
}

func (a *Gate) checkTotal(c charge) error {
	switch {
	case a.total.calls >= a.maxCalls:
		return a.errFull()
	case a.total.bytes+c.bytes > a.maxBytes:
		return a.errBytes()
	case c.waits > 0 && a.total.waits >= a.maxWaits():
		return model.Overload("gateway.InFlight", int64(a.maxCalls),
			"%d reads that wait for a version are in progress among the %s of this node; they are limited to 1/%d of the capacity", a.total.waits, a.what, waitShare)
	}
	return nil
}

// checkTenant returns an error if a call would exceed its tenant's own limits, or the tenant's fair share of
// the gate's capacity. It checks the rate limit last, because a call that passes that check is counted
// against the rate.
func (a *Gate) checkTenant(t *tenantLoad, c charge) error {
	name, maximum := "tenant.in_flight", t.limits.InFlight
	if a.streams {
		name, maximum = "tenant.streams", t.limits.Streams
	}
	if maximum > 0 && t.calls >= maximum {
		return model.Overload(name, int64(maximum), "tenant %q has %d %s in progress on this node", c.tenant, t.calls, a.what)
	}
	if a.credentials.Shared(c.tenant) {
		switch {
		case fair.Exceeds(t.calls, a.maxCalls-a.total.calls, fair.TenantFactor):
			return errShare(a.limit, int64(a.limitValue), c.tenant, a.what)
		case fair.Exceeds(t.bytes, a.maxBytes-a.total.bytes, a.byteShare):
			return errShare("gateway.InFlightBytes", a.maxBytes, c.tenant, "bytes of "+a.what)
		case c.waits > 0 && fair.Exceeds(t.waits, a.maxWaits()-a.total.waits, fair.TenantFactor):
			return errShare("gateway.InFlight", int64(a.maxCalls), c.tenant, "reads that wait for a version")
		}
	}
	if t.limits.Rate == 0 || a.streams || c.decoding {
		return nil
	}
	if wait := t.pay(time.Now()); wait > 0 {
		return model.Overload("tenant.rate", int64(t.limits.Rate), "tenant %q sends too many %s per second to this node", c.tenant, a.what).Retry(wait)
	}
	return nil
}

// pay applies the tenant's rate limit, which allows one second's worth of calls at once. If the rate allows
// another call, it counts the call and returns 0. Otherwise it returns how long the caller must wait.
func (t *tenantLoad) pay(now time.Time) time.Duration {
	if perSecond := t.limits.Rate; t.limiter == nil || t.limiter.Burst() != perSecond {
		t.limiter = rate.NewLimiter(rate.Limit(perSecond), perSecond)
	}
	if !t.limiter.AllowN(now, 1) {
		return max(1, time.Duration((1-t.limiter.TokensAt(now))*float64(time.Second)/float64(t.limits.Rate)))
	}
	return 0
}

// EachLoad calls visit with the load of each tenant. It holds the gate's lock meanwhile.
func (a *Gate) EachLoad(visit func(tenant string, load *nodev1.TenantLoad)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, t := range a.tenants {
		if name == "" {
			continue
		}
		load := &nodev1.TenantLoad{Calls: t.admitted, Refused: t.refused, InFlight: uint64(t.calls)}
		if a.streams {
			load.InFlight, load.Streams = 0, uint64(t.calls)
		}
		visit(name, load)
	}
}
