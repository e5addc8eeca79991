package combined

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/test/check"
)

// callTimeout is the time within which a healthy cluster must answer.
const callTimeout = 30 * time.Second

// request is one business request, with all that its sender has learned about it. It is used by one
// goroutine at a time.
type request struct {
	entity.Ref
	cause   string // also the idempotency key
	command proto.Message
	// kind is nil unless the entity's kind is generated.
	kind *kind
	// refusal is the reason of the error that the handler causes on purpose, if it does.
	refusal string
	// once means that the request did not come from the Go client, which therefore cannot retry it.
	once      bool
	ifVersion *uint64
	inBurst   bool
	// patient means that one attempt may take as long as the whole call, as for an HTTP caller.
	patient bool

	issuedAt   time.Time
	answeredAt time.Time // of the last attempt
	decidedAt  time.Time // of the answer that made the verdict Executed or Rejected
	// verdict is Refused while it is certain that no attempt has had an effect.
	verdict check.Verdict
	reason  string
	reply   proto.Message
}

func newRequest(ref entity.Ref, cause string, command proto.Message) *request {
	return &request{Ref: ref, cause: cause, command: command, issuedAt: time.Now(), verdict: check.Refused}
}

func (q *request) String() string {
	verdict := [...]string{"unknown", "executed", "rejected", "not executed"}[q.verdict]
	return fmt.Sprintf("%T %s to %v (%s %s)", q.command, q.cause, q.Ref, verdict, q.reason)
}

func (w *world) as(tenant string, timeout time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(client.WithTenant(w.ctx, tenant), timeout)
}

// submit sends a request with the Go client, which retries until the timeout, and checks the answer.
func (w *world) submit(q *request, timeout time.Duration) {
	sender := w.client
	if q.patient {
		sender = w.patientClient
	}
	w.submitTo(sender, q, timeout)
}

func (w *world) submitTo(sender *client.Client, q *request, timeout time.Duration) {
	ctx, cancel := w.as(q.Tenant, timeout)
	defer cancel()
	began := time.Now()
	out, err := sender.Submit(ctx, q.Kind, q.ID, q.cause, q.command, client.SubmitOptions{IssuedAt: q.issuedAt, IfVersion: q.ifVersion})
	rejected, isRejected := errors.AsType[*client.RejectedError](err)
	failure, _ := errors.AsType[*client.Error](err)
	switch {
	case err == nil:
		w.learn(q, check.Executed, "", out.Reply)
	case isRejected:
		w.learnRejection(q, rejected)
	case failure == nil:
		w.report(err)
	default:
		w.checkFailure(q, failure, began, timeout)
		if client.IsUnknown(err) {
			w.learn(q, check.Unknown, failure.Reason, nil)
		} else {
			w.learn(q, check.Refused, failure.Reason, nil)
		}
	}
}

func (w *world) learnRejection(q *request, rejected *client.RejectedError) {
	if rejected.Unfinished() {
		w.learn(q, check.Unknown, rejected.Reason, nil)
	} else {
		w.learn(q, check.Rejected, rejected.Reason, wrapperspb.String(rejected.Message))
	}
}

// learn adds the result of an attempt to a request, and checks that it agrees with earlier ones.
func (w *world) learn(q *request, verdict check.Verdict, reason string, reply proto.Message) {
	decided := q.verdict == check.Executed || q.verdict == check.Rejected
	q.answeredAt = time.Now()
	switch {
	case verdict == check.Executed || verdict == check.Rejected:
		if decided && !w.lost(q) && (verdict != q.verdict || reason != q.reason || reason != client.ReasonCancelled && !proto.Equal(reply, q.reply)) {
			w.report(violated("a retry gets the first outcome", "%v replied {%.200v}, and then %s {%.200v}", q, q.reply, reason, reply))
		}
		q.verdict, q.reason, q.reply, q.decidedAt = verdict, reason, reply, time.Now()
	case verdict == check.Unknown && !decided, q.verdict == check.Refused:
		q.verdict, q.reason = verdict, reason
	}
	w.count("a command is " + [...]string{"unknown", "executed", "rejected", "refused"}[verdict])
	w.debugf("%v", q)
}

// checkFailure checks that an error is one that the manual allows at this moment.
func (w *world) checkFailure(q *request, failure *client.Error, began time.Time, timeout time.Duration) {
	now := time.Now()
	switch {
	case failure.Reason == client.ReasonExpired:
		w.count(keyExpired)
		w.report(w.checkExpired(q, failure))
	case !q.decidedAt.IsZero() && !w.lost(q) && !failure.Unknown && isFinal(failure) && q.reason != client.ReasonCancelled:
		w.report(violated("a retry is not refused", "%v: %v", q, failure))
	case failure.Reason == q.refusal && q.refusal != "", failure.Reason == client.ReasonCancelled:
	case failure.Reason == client.ReasonVersionMismatch && q.ifVersion != nil:
	case failure.Reason == client.ReasonInvalid && w.was(clockBelieved|clockHeld, began, now): // issued_at seems to be in the future
	case failure.Reason == client.ReasonInvalid && w.lacksField(q.command, began):
	case failure.Unknown && q.refusal != "" && w.was(linksSlow, began, now): // a refusal is not stored for the next attempt
	case strings.Contains(failure.Error(), "the entity is too busy") && w.harmed(w.timeline.commitDelayed, began, owns(q.Ref)):
		w.checkFinal(q.String(), failure) // slow commits cannot keep up with a burst
	default:
		w.checkFinal(q.String(), failure)
		if timeout >= callTimeout && w.serves(q.Ref, began) && failure.Details[entity.PendingUntil] == "" {
			w.report(violated("a connected majority decides every command", "%v: %v", q, failure))
		}
	}
}

// checkExpired requires a reason why a request's key may have been forgotten.
func (w *world) checkExpired(q *request, failure *client.Error) error {
	window := deskWindow
	if q.Kind == string(visitKind) {
		window = visitWindow
	}
	isShipment := q.Kind == string(shipperKind)
	if isShipment {
		window = clusterWindow
	}
	if q.kind != nil {
		window = q.kind.shortestWindow(w, q.issuedAt.Add(-time.Minute))
	}
	stored := !q.decidedAt.IsZero()
	if !stored { // a new command is refused somewhat earlier
		window -= window / 4
	}
	earliest := q.issuedAt.Add(window - clockTolerance)
	switch {
	case w.was(rolledBack, q.issuedAt, time.Now()), !stored && w.application.wasAhead(q.kind, q.issuedAt):
	case !stored && isShipment && w.was(clockBelieved, q.issuedAt.Add(-clusterWindow), q.issuedAt): // like wasAhead
	case time.Now().Before(earliest):
		return violated("a key does not expire within its window", "%v, %v after it was issued: %v", q, time.Since(q.issuedAt), failure)
	case stored && w.lasted(allClocksWrong, earliest) && !w.was(clockBelieved|clockHeld, earliest, time.Now()):
		return violated("a node that distrusts its clock removes nothing by age", "%v, %v after it was issued: %v", q, time.Since(q.issuedAt), failure)
	}
	return nil
}

// isFinal reports whether an error tells a well-behaved client to give up.
func isFinal(failure *client.Error) bool {
	return slices.Contains([]string{
		client.ReasonInvalid, client.ReasonTooLarge, client.ReasonKeyReused, client.ReasonUnauthenticated,
		client.ReasonDenied, client.ReasonHandlerPanic,
	}, failure.Reason)
}

// checkFinal reports a final error for a request that is valid and permitted.
func (w *world) checkFinal(what string, err error) {
	if failure, ok := errors.AsType[*client.Error](err); ok && isFinal(failure) {
		w.report(violated("a final error is never given for a passing condition", "%s: %v", what, err))
	}
}

// lost reports whether a restore or a recovery may have undone a request, or its decision.
func (w *world) lost(q *request) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if q.decidedAt.IsZero() {
		return undoes(w.timeline.periods, q.Ref, q.issuedAt, q.answeredAt)
	}
	return undoes(w.timeline.periods, q.Ref, q.decidedAt, q.decidedAt)
}

// checkEffects compares the number of times that a request took effect with what its sender was told.
func (w *world) checkEffects(q *request, times int64) {
	switch {
	case times > 1:
		w.report(violated("a request takes effect at most once", "%v took effect %d times", q, times))
	case times == 0 && q.verdict == check.Executed && !w.lost(q):
		w.report(violated("an executed command is not lost", "%v has no effect", q))
	case times == 1 && (q.verdict == check.Rejected || q.verdict == check.Refused) && !w.was(unrelatedCuts, q.issuedAt, q.answeredAt):
		w.report(violated(`"not executed" and "rejected" are true`, "%v took effect", q))
	}
}

// get reads an entity's state and version.
func get[S proto.Message](w *world, kind entity.Name[S], tenant, id string) (state S, version uint64, err error) {
	ctx, cancel := w.as(tenant, callTimeout)
	defer cancel()
	state, read, err := client.Get(ctx, w.client, kind, id)
	if err != nil {
		return state, 0, fmt.Errorf("read %s/%s/%s: %w", tenant, kind, id, err)
	}
	return state, read.Version, nil
}
