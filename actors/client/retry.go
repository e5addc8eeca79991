package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/actors/entity"
	"writ/internal/api/dial"
	"writ/internal/api/mux"
	writv1 "writ/proto/writ/v1"
)

// exhaustedMax bounds attempts that end in a RESOURCE_EXHAUSTED of gRPC itself
// or of a proxy: often a message over a limit, which no retry makes smaller.
const exhaustedMax = 3

// settle is the least pause, at most doubled at random, before a call goes to another
// node when its own has just been lost. If the node has died, the others are about to
// notice; one that has not yet would forward the call to the dead node, and the
// outcome would be unknown.
const settle = 15 * time.Millisecond

// lastAttempt is the time that a call must have left to try again after "not yet": an attempt
// that the deadline cuts off would turn a certain "not executed" into an unknown outcome.
const lastAttempt = 250 * time.Millisecond

// attempt is one try of a call on one node.
type attempt func(ctx context.Context, service writv1.EntityServiceClient, opts ...grpc.CallOption) error

// call is a call with its retries.
type call struct {
	client *Client
	try    attempt
	// search stands for try in a call of the catalog, whose attempts have a
	// longer minimum timeout.
	search  func(context.Context, writv1.CatalogServiceClient) error
	timeout time.Duration
	// entity is set if the call is best sent to this entity's leader.
	entity *writv1.EntityRef
	// command and its outcome are set in a call of Submit.
	command *writv1.SubmitRequest
	outcome *writv1.SubmitResponse
	// effect: the call can change something, so its outcome may be unknown.
	effect bool
	// unknown: an attempt may have been executed.
	unknown  bool
	attempts int
	// exhausted counts answers of RESOURCE_EXHAUSTED that Writ did not make, foreignAnswers
	// the last attempts, one after the other, that met no node of Writ.
	exhausted      int
	foreignAnswers int
	switches       int
	backoff        backoff.ExponentialBackOff
	replayed       bool // flag in the metadata of the last answer
	// told is the last response from Writ itself. It says more about a failing
	// cluster than a refused connection to a node that is down.
	told *Error
}

func (c *Client) newCall(effect bool, try attempt) *call {
	return &call{client: c, try: try, effect: effect, backoff: backoff.ExponentialBackOff{
		InitialInterval:     c.cfg.BackoffMin,
		MaxInterval:         c.cfg.BackoffMax,
		Multiplier:          2,
		RandomizationFactor: 0.5,
	}}
}

// run repeats attempts until one has an answer that repeating does not change.
// The error is an *Error or a *RejectedError.
func (k *call) run(ctx context.Context) error {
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
		if a == nil {
			node.works()
			return nil
		}
		if a.rejected != nil {
			node.works()
			a.rejected.Replayed = k.replayed
			a.rejected.Attempts = k.attempts
			return a.rejected
		}
		k.unknown = k.unknown || v.unknown
		a.err.Address = node.address
		if v.link {
			v.lost = v.unknown || node.met.Load()
			node.markFailed(time.Now())
			k.client.nodes.look(ctx)
		}
		if a.info {
			k.told = a.err
		}
		if !v.again || k.givesUp(*a, v) {
			return k.failed(*a.err, nil)
		}
		if a.err.Details[entity.PendingUntil] != "" { // nothing is wrong: the reply takes longer than one attempt
			k.backoff.Reset()
		} else if ctx.Err() == nil {
			k.doubtRoutes(a.err)
			k.tell(a.err)
		}
		if !k.pause(ctx, v, a.err.RetryAfter) {
			if k.told != nil {
				a.err = k.told
			}
			return k.failed(*a.err, context.Cause(ctx))
		}
	}
}

// doubtRoutes forgets the routes, which may lead to a node that is cut off, unless a handler
// has answered.
func (k *call) doubtRoutes(last *Error) {
	if last.Reason != ReasonNotYet {
		k.client.nodes.routes.Store(nil)
	}
}

// tell reports an attempt that will be made again.
func (k *call) tell(last *Error) {
	if k.client.cfg.Troubled == nil {
		return
	}
	if k.told != nil {
		last = k.told
	}
	e := *last
	e.Attempts = k.attempts
	e.Unknown = k.effect && k.unknown
	k.client.cfg.Troubled(&e)
}

// once makes one attempt. A nil answer means OK.
func (k *call) once(ctx context.Context, node *endpoint) (*answer, retryDecision) {
	ctx, cancel := context.WithTimeout(ctx, max(k.timeout, k.client.cfg.AttemptTimeout))
	defer cancel()
	if k.timeout == 0 { // a slow list must not turn commands away from the node
		node.ask(time.Now())
		defer node.heard()
	}
	sent, err := k.send(ctx, node)
	if err == nil {
		return nil, retryDecision{}
	}
	a := read(status.Convert(err))
	if failure := node.monitor.Failure(); failure != nil && !a.info && a.err.Code == codes.Unavailable {
		a.err.Message = failure.Error()
		if failure.Misconfigured() {
			return &a, retryDecision{again: true, unknown: sent, link: true, foreign: true}
		}
	}
	return &a, judge(a, sent)
}

// send uses the shared stream if it can, and else a unary call. It reports whether the
// request may have left this process.
func (k *call) send(ctx context.Context, node *endpoint) (bool, error) {
	shares := k.shares(ctx)
	if shares {
		if sendStatus, err := k.onStream(ctx, node); sendStatus == mux.Sent {
			return true, err
		}
	}
	ctx, sent := dial.WithSent(k.client.cfg.authorize(ctx))
	if k.search != nil {
		err := k.search(ctx, writv1.NewCatalogServiceClient(node.conn))
		return sent.Load(), err
	}
	var header, trailer metadata.MD
	err := k.try(ctx, node.service, grpc.Header(&header), grpc.Trailer(&trailer))
	k.replayed = len(header.Get(replayedHeader))+len(trailer.Get(replayedHeader)) > 0
	if shares && err == nil {
		node.stream.Prepare()
	}
	return sent.Load(), err
}

// givesUp reports whether going on is no use: something is over a limit, or nobody at
// any address is a node.
func (k *call) givesUp(a answer, v retryDecision) bool {
	if a.err.Code == codes.ResourceExhausted && !a.info {
		k.exhausted++
	}
	if v.foreign {
		k.foreignAnswers++
	} else {
		k.foreignAnswers = 0
	}
	return k.exhausted >= exhaustedMax || k.foreignAnswers >= len(k.client.nodes.all())
}

// pause waits before the next attempt. A node that could not be reached costs no
// pause as long as there is another address to try, and one that was lost just now
// a short one. It returns false if the call's time ends first.
func (k *call) pause(ctx context.Context, v retryDecision, hint time.Duration) bool {
	if ctx.Err() != nil {
		return false
	}
	var wait time.Duration
	switch {
	case !v.link || k.switches >= len(k.client.nodes.all())-1:
		wait = max(hint, k.backoff.NextBackOff())
	case v.lost:
		k.switches++
		wait = settle + rand.N(settle)
	default:
		k.switches++
		return true
	}
	if end, _ := ctx.Deadline(); v.notYet && time.Until(end)-wait < min(wait, lastAttempt) {
		<-ctx.Done()
		return false
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// failed is the error of the call, whose last answer was e. cause is set if the
// call has run out of time.
func (k *call) failed(e Error, cause error) error {
	e.Attempts = k.attempts
	e.Unknown = k.effect && k.unknown
	if cause == nil {
		return &e
	}
	e.Err = cause
	last := e.Message
	if e.Reason == "" {
		last = e.Code.String() + ": " + last
	}
	if !k.effect {
		e.Reason = ""
		e.Message = fmt.Sprintf("%s; last answer: %s", cause, last)
		return &e
	}
	if e.Reason != ReasonNotYet {
		e.Reason = ReasonNotExecuted
	}
	if e.Unknown {
		e.Reason = ReasonOutcomeUnknown
	}
	e.Message = fmt.Sprintf("%s: retry with the same key; last answer: %s", cause, last)
	return &e
}
