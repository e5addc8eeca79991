package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/rpc"
	"writ/base/syncutil"
	writv1 "writ/proto/writ/v1"
)

// maxExhausted is the number of RESOURCE_EXHAUSTED responses from gRPC or a proxy after which a call gives
// up. The cause is often a message that is too large, which a retry cannot fix.
const maxExhausted = 3

// failoverDelay is the minimum delay before a call tries another node, after its node has just become
// unreachable. Jitter can double the delay. The other nodes need this time to notice the failure. Until they
// do, they forward the call to the dead node, which makes the call's outcome unknown.
const failoverDelay = 15 * time.Millisecond

// lastAttempt is the time that must remain until the call's deadline when a retry after NOT_YET or
// OVERLOADED starts. If less would remain, the client does not retry: the deadline could interrupt the attempt,
// and the caller would get an unknown outcome instead of knowing that the command was not executed. If the wait
// before the retry is shorter than lastAttempt, only as much time as that wait must remain.
const lastAttempt = 250 * time.Millisecond

// attempt is one try of a call on one node.
type attempt func(ctx context.Context, service writv1.EntityServiceClient, opts ...grpc.CallOption) error

// call holds the state of one call across its attempts.
type call struct {
	client *Client
	try    attempt
	// search is set for a call to the catalog service, such as List. It makes one attempt, in place of the
	// field "try". The attempt is limited by call.timeout or by Config.AttemptTimeout, whichever is longer.
	search  func(context.Context, writv1.CatalogServiceClient) error
	timeout time.Duration
	// entity is set if the call concerns one entity. The call is then sent to that entity's leader if
	// possible.
	entity *writv1.EntityRef
	// command and outcome hold the request and the response of a Submit. Other calls leave them nil.
	command *writv1.SubmitRequest
	outcome *writv1.SubmitResponse
	// read and state hold those of a Read.
	read  *writv1.ReadRequest
	state *writv1.ReadResponse
	// effect is set if the call can change something. Only such a call can end with an unknown outcome.
	effect bool
	// unknown is set if an attempt may have been executed.
	unknown  bool
	attempts int
	// exhausted counts the RESOURCE_EXHAUSTED responses that did not come from Writ. foreignAnswers counts
	// the consecutive attempts that reached a server that is not a Writ node.
	exhausted      int
	foreignAnswers int
	switches       int
	backoff        backoff.ExponentialBackOff
	budget         callBudget
	replayed       bool // from the metadata of the last response
	// lastFromWrit is the last error that came from a Writ node. The call prefers to report it, because it
	// says more about a failing cluster than a later connection error does.
	lastFromWrit *Error
	// token is that of the current attempt. renewed is set if it replaces one that the previous attempt was refused for.
	token   string
	renewed bool
	// expected is the tenant that the current attempt expects, and tenant the one that its answer has named. Both may be empty.
	expected, tenant string
}

func (c *Client) newCall(effect bool, try attempt) *call {
	return &call{client: c, try: try, effect: effect, budget: callBudget{shared: &c.retries}, backoff: backoff.ExponentialBackOff{
		InitialInterval:     c.cfg.BackoffMin,
		MaxInterval:         c.cfg.BackoffMax,
		Multiplier:          2,
		RandomizationFactor: 0.5,
	}}
}

// run makes attempts until it gets a response that a retry would not change. The error is an *Error or a
// *RejectedError.
func (k *call) run(ctx context.Context) error {
	if k.effect && rpc.IsPreview(ctx) && k.command.GetIfVersion() != rpc.UnreachableVersion {
		return rpc.ErrChangeInPreview
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, k.client.cfg.CallTimeout)
		defer cancel()
	}
	k.client.nodes.begin(ctx)
	var node *endpoint
	for at := k.client.first(ctx, k.entity); ; {
		k.attempts++
		node, at = k.client.pick(at)
		a, v := k.once(ctx, node)
		k.unknown = k.unknown || v.unknown
		v.again = k.noteTenant(ctx, a) || v.again
		if k.renew(ctx, a) {
			continue
		}
		switch {
		case a == nil || a.rejected != nil || !v.again || v.notYet || a.deferred():
			k.budget.answered()
		case v.awaitsVersion:
			k.budget.reset()
		default:
			k.budget.failed(v.overloaded)
		}
		if a == nil {
			node.markHealthy()
			return nil
		}
		if a.rejected != nil {
			node.markHealthy()
			a.rejected.Replayed = k.replayed
			a.rejected.Attempts = k.attempts
			return a.rejected
		}
		if k.effect && k.unknown {
			// The retry may need only the outcome, so it must not compete with a crowd of refused calls for tokens.
			k.budget.shared = &k.client.outcomes
		}
		a.err.Address = node.address
		if v.nodeFailing {
			v.wasReachable = v.unknown || node.connected.Load()
			node.markFailed(time.Now())
			k.client.nodes.resolve(func() {})
		}
		if a.info {
			k.lastFromWrit = a.err
		}
		if !v.again || k.givesUp(*a, v) {
			return k.failed(*a.err, nil)
		}
		if a.deferred() || v.awaitsVersion {
			// The reply or the version takes longer than one attempt. That is not a failure, so do not back
			// off further.
			k.backoff.Reset()
		} else if ctx.Err() == nil {
			k.forgetRoutes(v)
			k.reportRetry(a.err)
		}
		if !k.pause(ctx, v, a.err.RetryAfter) {
			if k.lastFromWrit != nil {
				a.err = k.lastFromWrit
			}
			return k.failed(*a.err, context.Cause(ctx))
		}
		if leader, ok := k.client.leader(ctx, k.entity); ok && (v.overloaded || a.deferred()) {
			at = leader // another node would only forward the call, and does not know of its earlier attempts
		}
	}
}

// renew reports whether an attempt was refused for a token that has a replacement. It never does so twice in a row,
// because a function may return another bad token each time.
func (k *call) renew(ctx context.Context, a *answer) bool {
	k.renewed = !k.renewed && a != nil && a.refusesToken() && k.client.nodes.tokens.Renewed(ctx, k.token)
	return k.renewed
}

// forgetRoutes discards the cached list of shard leaders after a failed attempt, because the list may point
// to a node that is cut off from the cluster. It keeps the list after NOT_YET and OVERLOADED, which give no
// reason to doubt it.
func (k *call) forgetRoutes(v retryDecision) {
	if !v.notYet && !v.overloaded {
		k.client.nodes.routes.Store(nil)
	}
}

// reportRetry passes the error of an attempt that will be retried to Config.Troubled.
func (k *call) reportRetry(last *Error) {
	if k.client.cfg.Troubled == nil {
		return
	}
	if k.lastFromWrit != nil {
		last = k.lastFromWrit
	}
	e := *last
	e.Attempts = k.attempts
	e.Unknown = k.effect && k.unknown
	k.client.cfg.Troubled(&e)
}

// once makes one attempt. It returns a nil answer on success.
func (k *call) once(ctx context.Context, node *endpoint) (*answer, retryDecision) {
	var err error
	k.tenant = ""
	if k.token, err = k.client.nodes.tokens.Token(ctx); err != nil {
		return &answer{err: &Error{Reason: ReasonNotExecuted, Code: codes.Unavailable, Message: err.Error()}}, retryDecision{again: true}
	}
	ctx, cancel := context.WithTimeout(ctx, max(k.timeout, k.client.cfg.AttemptTimeout))
	defer cancel()
	// A call that is slow by nature, such as List or a read that waits for a version, says nothing about the
	// node's responsiveness. It must not make the client avoid the node for commands.
	waits := k.read.GetMinVersion() > 0 && k.read.GetConsistency() != writv1.Consistency_STALE
	if k.timeout == 0 && !waits {
		node.beginAttempt(time.Now())
		defer node.endAttempt()
	}
	sent, err := k.send(ctx, node)
	if err == nil {
		return nil, retryDecision{}
	}
	a := read(status.Convert(err))
	if a.err.Code == codes.ResourceExhausted && !a.info && k.command != nil && strings.Contains(a.err.Message, fmt.Sprintf("received message larger than max (%d vs.", proto.Size(k.command))) {
		a.err.Reason, a.info = ReasonTooLarge, true // the node's limit is lower than Config.MessageMax
	}
	if waits && sent && !a.info && a.err.Code == codes.DeadlineExceeded {
		return &a, retryDecision{again: true, awaitsVersion: true}
	}
	if failure := node.monitor.Failure(); failure != nil && !a.info && a.err.Code == codes.Unavailable {
		a.err.Message = failure.Error()
		if failure.Misconfigured() {
			return &a, retryDecision{again: true, unknown: sent, nodeFailing: true, foreign: true}
		}
	}
	return &a, classify(a, sent)
}

// send sends the request to a node. If possible, it uses a stream that this client's calls share, and
// otherwise it makes a unary call. It reports whether the request may have left this process.
func (k *call) send(ctx context.Context, node *endpoint) (_ bool, err error) {
	if k.expected, err = k.expectTenant(ctx, node); err != nil {
		return false, err
	}
	shares := k.shares(ctx)
	if shares {
		if sendStatus, err := k.onStream(ctx, node); sendStatus == rpc.Sent {
			return true, err
		}
	}
	if k.expected != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, rpc.ExpectedTenantHeader, url.PathEscape(k.expected))
	}
	ctx, sent := rpc.WithSent(k.client.cfg.authorize(ctx, k.token))
	if k.search != nil {
		err := k.search(ctx, writv1.NewCatalogServiceClient(node.conn))
		return sent.Load(), err
	}
	var head, trailer metadata.MD
	err = k.try(ctx, node.service, grpc.Header(&head), grpc.Trailer(&trailer))
	k.replayed = len(head.Get(rpc.ReplayedHeader))+len(trailer.Get(rpc.ReplayedHeader)) > 0
	k.tenant = tenantIn(trailer)
	// An overloaded node needs the stream most, because calls on it cost less.
	if shares && (err == nil || status.Code(err) == codes.ResourceExhausted) {
		k.prepareStream(node)
	}
	return sent.Load(), err
}

// givesUp reports whether further attempts are pointless, because a message exceeds a limit or no address
// leads to a Writ node.
func (k *call) givesUp(a answer, v retryDecision) bool {
	if a.err.Code == codes.ResourceExhausted && !a.info {
		k.exhausted++
	}
	if v.foreign {
		k.foreignAnswers++
	} else {
		k.foreignAnswers = 0
	}
	return k.exhausted >= maxExhausted || k.foreignAnswers >= len(k.client.nodes.all())
}

// pause waits before the next attempt, and returns false if the call's deadline comes first. It normally
// waits for the backoff delay or the node's retry hint, whichever is longer, and then backs off further until
// the retry budget allows the attempt.
//
// If the node or its connection has failed and another node is still untried, the call moves on sooner. It
// waits failoverDelay plus jitter if the failed node was reachable earlier, and otherwise does not wait.
func (k *call) pause(ctx context.Context, v retryDecision, hint time.Duration) bool {
	if ctx.Err() != nil {
		return false
	}
	var wait time.Duration
	switch {
	case !v.nodeFailing || k.switches >= len(k.client.nodes.all())-1:
		wait = max(hint, k.backoff.NextBackOff())
	case v.wasReachable:
		k.switches++
		wait = failoverDelay + rand.N(failoverDelay)
	default:
		k.switches++
	}
	for sleep(ctx, v, wait) {
		if k.budget.allowsRetry() {
			return true
		}
		wait = k.backoff.NextBackOff()
	}
	return false
}

// sleep waits for the given time, and reports whether enough of the call's time remains for another attempt.
func sleep(ctx context.Context, v retryDecision, wait time.Duration) bool {
	if end, _ := ctx.Deadline(); (v.notYet || v.overloaded) && time.Until(end)-wait < min(wait, lastAttempt) {
		<-ctx.Done()
		return false
	}
	return syncutil.Sleep(ctx, wait) && ctx.Err() == nil
}

// failed builds the error that the call returns, from the error e of its last attempt. ctxErr is nil unless
// the call's context has ended.
func (k *call) failed(e Error, ctxErr error) error {
	e.Attempts = k.attempts
	e.Unknown = k.effect && k.unknown
	if ctxErr == nil {
		return &e
	}
	e.Err = ctxErr
	last := e.Message
	if e.Reason == "" {
		last = e.Code.String() + ": " + last
	}
	if !k.effect {
		e.Reason = ""
		e.Message = fmt.Sprintf("%s; last answer: %s", ctxErr, last)
		return &e
	}
	if e.Reason != ReasonNotYet {
		e.Reason = ReasonNotExecuted
	}
	if e.Unknown {
		e.Reason = ReasonOutcomeUnknown
	}
	e.Message = fmt.Sprintf("%s: retry with the same key; last answer: %s", ctxErr, last)
	return &e
}
