package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/model"
	"writ/base/textutil"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// These are the outcomes that a job can have for one entity. They appear in the job's list of problems, and
// as labels of a metric.
const (
	outcomeExecuted = "executed"
	outcomeSkipped  = "skipped"
	outcomeRejected = "rejected"
	outcomeFailed   = "failed"
	outcomeUnknown  = "unknown"
)

const (
	// parallel is the maximum number of concurrent calls of one job.
	parallel = 128
	// attemptTimeout limits one call to an entity, including any wait for a deferred reply.
	attemptTimeout = 5 * time.Second
	// maxText limits a stored message, and maxStepText all messages of one step.
	maxText     = 256
	maxStepText = 64 << 10
	// rewriteSteps is the maximum number of calls that one step of a job makes to rewrite one entity. A
	// rewrite that needs more calls continues in the next step.
	rewriteSteps = 8
)

// result describes how one attempt to process an entity of a job ended. Its outcome is empty if the entity
// needs another attempt.
type result struct {
	outcome, reason, message string
	// calls counts the calls that the entity has answered.
	calls int
	// inDoubt is set if the attempt has no outcome, but may have been executed.
	inDoubt bool
}

// attemptAll makes one attempt for each of the given entities, and records the results in the step. It returns
// the number of calls that were answered.
func (r *runner) attemptAll(ctx context.Context, s *nodev1.StoredJob, targets []*nodev1.JobTarget, step *nodev1.JobStep) (calls int) {
	results := make([]result, len(targets))
	var attempts errgroup.Group
	attempts.SetLimit(parallel)
	for i, t := range targets {
		attempts.Go(func() error {
			results[i] = r.attempt(ctx, s, t)
			return nil
		})
	}
	_ = attempts.Wait() // no function fails
	r.mu.Lock()
	defer r.mu.Unlock()
	text := maxStepText
	for i, res := range results {
		calls += res.calls
		t := targets[i]
		res.message = textutil.Truncate(res.message, maxText)
		if res.outcome == "" {
			t.InDoubt = t.GetInDoubt() || res.inDoubt && s.GetRunner() != ""
			step.Targets = append(step.Targets, t)
			if step.GetWaitingFor() == "" && res.message != "" {
				step.WaitingFor = fmt.Sprintf("%s/%s: %s", s.GetJob().GetSpec().GetKind(), t.GetId(), res.message)
			}
			continue
		}
		*counter(step.GetCounts(), res.outcome)++
		r.outcomes[res.outcome]++
		if res.outcome == outcomeUnknown {
			r.cfg.Logger.Warn("a job's command may have taken effect", slog.String("job", r.key), slog.String("id", t.GetId()), slog.String("reason", res.reason))
		}
		text -= len(res.message)
		if text < 0 {
			res.message = ""
		}
		if res.reason != "" {
			step.Problems = append(step.Problems, problemOf(s, t, res))
		}
	}
	return calls
}

// untouched reports whether it is certain that no attempt has executed the job's command on an entity. Only a
// job with a recorded runner can know that, because otherwise another node may have made attempts too.
func untouched(s *nodev1.StoredJob, t *nodev1.JobTarget) bool {
	return s.GetRunner() != "" && (!t.GetInDoubt() || s.GetJob().GetSpec().GetDryRun())
}

// problemOf returns the problem that records an outcome. If the command may have been executed, the problem
// keeps its issued_at, so that a retry is refused once the entity may have forgotten the key.
func problemOf(s *nodev1.StoredJob, t *nodev1.JobTarget, res result) *nodev1.JobProblem {
	p := &nodev1.JobProblem{Tenant: t.GetTenant(), Id: t.GetId(), Outcome: res.outcome, Reason: res.reason, Message: res.message}
	if s.GetListsFailures() && (res.outcome == outcomeUnknown || res.outcome == outcomeFailed && !untouched(s, t)) {
		p.IssuedAt = t.GetIssuedAt()
	}
	return p
}

func (r *runner) attempt(ctx context.Context, s *nodev1.StoredJob, t *nodev1.JobTarget) result {
	for calls := 1; ; calls++ {
		if err := r.limiter.Wait(ctx); err != nil {
			return result{calls: calls - 1}
		}
		res, err := r.call(ctx, s.GetJob(), t)
		if model.ReasonOf(err) == model.Expired && untouched(s, t) { // the next attempt gets a new issued_at
			return result{message: err.Error(), calls: calls - 1}
		}
		if err != nil {
			return refused(err, calls)
		}
		answer := res.GetJob()
		if answer == nil {
			return decided(res.GetSubmit(), calls)
		}
		t.Next, t.Changed = answer.GetNext(), t.GetChanged() || answer.GetChanged()
		switch {
		case len(t.GetNext()) == 0 && t.GetChanged():
			return result{outcome: outcomeExecuted, calls: calls}
		case len(t.GetNext()) == 0:
			return result{outcome: outcomeSkipped, calls: calls}
		case calls == rewriteSteps:
			return result{calls: calls}
		}
	}
}

func (r *runner) call(ctx context.Context, job *nodev1.Job, t *nodev1.JobTarget) (*nodev1.ForwardResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	spec := job.GetSpec()
	return r.cfg.Forward(ctx, &nodev1.ForwardRequest{
		Tenant: cmp.Or(t.GetTenant(), spec.GetTenant()),
		Job:    &nodev1.JobCall{Name: spec.GetName(), DryRun: spec.GetDryRun(), Rewrite: spec.GetRewrite(), Next: t.GetNext()},
		Call: &nodev1.ForwardRequest_Submit{Submit: &writv1.SubmitRequest{
			Entity: &writv1.EntityRef{Kind: spec.GetKind(), Id: t.GetId()}, Command: spec.GetCommand(),
			IdempotencyKey: Key(job), IssuedAt: timestamppb.New(time.Unix(0, t.GetIssuedAt())),
		}},
	})
}

// Key returns the idempotency key of a job's commands. It includes the start time, because a name can be used
// again once its job is forgotten.
func Key(job *nodev1.Job) string {
	return fmt.Sprintf("job/%s/%d", job.GetSpec().GetName(), job.GetStartedAt().AsTime().UnixMilli())
}

// decided returns the result for a command's stored outcome.
func decided(res *writv1.SubmitResponse, calls int) result {
	rejection := res.GetRejection()
	if rejection == nil {
		return result{outcome: outcomeExecuted, calls: calls}
	}
	info := &errdetails.ErrorInfo{Reason: "REJECTED"}
	if details := rejection.GetDetails(); len(details) > 0 {
		_ = proto.UnmarshalOptions{Merge: true}.Unmarshal(details[0].GetValue(), info) // the runtime has encoded it
	}
	if model.Unfinished(info.GetReason()) {
		return result{outcome: outcomeUnknown, reason: info.GetReason(), message: rejection.GetMessage(), calls: calls}
	}
	return result{outcome: outcomeRejected, reason: info.GetReason(), message: rejection.GetMessage(), calls: calls}
}

// refused returns the result of an attempt that failed with err. If a deploy, a failover or waiting can fix
// the error, the result has no outcome, so the entity is tried again.
func refused(err error, calls int) result {
	e, ok := errors.AsType[*model.Error](err)
	switch {
	case !ok:
	case e.Details[model.PendingUntil] != "":
		return result{outcome: outcomeUnknown, reason: "REPLY_PENDING", message: "the command has begun, and its reply is pending until " + e.Details[model.PendingUntil] + " at the latest", calls: calls}
	case e.Details[model.Unconvertible] != "":
		// The entity's state cannot be read, so the job gives up on this entity. This happens only in a job
		// that rewrites entities, or in a dry run. A job that sends real commands retries instead, because an
		// earlier attempt may have executed the command on a node whose binary could read the state.
		return result{outcome: outcomeFailed, reason: "UNREADABLE", message: "the state cannot be decoded or upgraded: see the log of its shard's leader", calls: calls}
	// KeyReused cannot come from another client, because only this job uses the idempotency key. It means
	// that an earlier attempt has a stored outcome, and that a deploy has since changed the command's
	// fingerprint.
	case e.Reason == model.Expired, e.Reason == model.KeyReused:
		return result{outcome: outcomeUnknown, reason: string(e.Reason), message: e.Message, calls: calls}
	case e.Reason == model.HandlerPanic, e.Reason == model.TooLarge, e.Reason == model.Cancelled, invalidByHandler(e):
		return result{outcome: outcomeFailed, reason: string(e.Reason), message: e.Message, calls: calls}
	}
	notExecuted := []model.Reason{model.NotExecuted, model.Overloaded, model.NotYet, model.Invalid}
	return result{message: err.Error(), calls: calls - 1, inDoubt: !slices.Contains(notExecuted, model.ReasonOf(err))}
}

// invalidByHandler reports whether an error comes from Context.Invalid. Other INVALID errors say that a node
// does not know the kind or the command, which the rest of a deploy may change.
func invalidByHandler(e *model.Error) bool {
	return e.Reason == model.Invalid &&
		slices.ContainsFunc(slices.Collect(maps.Keys(e.Details)), func(name string) bool { return strings.HasPrefix(name, model.FieldDetail) })
}
