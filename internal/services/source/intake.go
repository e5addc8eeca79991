package source

import (
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/apps/journal"
	"writ/actors/entity"
	"writ/base/model"
	"writ/internal/services/jobs"
	sourcev1 "writ/proto/writ/source/v1"
)

// intakeKind is the kind of the internal entity that stores a source's read positions, counts and problems.
// That entity is called the intake, and its id is the source's name.
const intakeKind = "writ.intake"

// NewRegistry calls [model.NewRegistry], and adds the kinds that sources and batch jobs need. It also makes every kind
// handle the event that carries a source's command. The readers check the sources that kinds declare.
func (r Readers) NewRegistry(kinds ...model.Definer) (*model.Registry, error) {
	// Give the internal kinds a long idempotency window, one year. The shortest window of any kind limits how
	// much clock skew the cluster tolerates, and these kinds should not lower that limit.
	options := []entity.KindOption{model.Internal(), entity.Window(365 * 24 * time.Hour)}
	k := entity.NewKind[*sourcev1.Intake](intakeKind, options...)
	entity.Handle(k, command((*intake).takeBatch), entity.AtLeastOnce())
	entity.Handle(k, command((*intake).retried), entity.AtLeastOnce())
	entity.Handle(k, replying((*intake).report), entity.AtLeastOnce())
	entity.Handle(k, replying((*intake).forget), entity.AtLeastOnce())
	entity.Handle(k, command((*intake).hold), entity.AtLeastOnce())
	entity.Handle(k, command((*intake).sweep))
	entity.Handle(k, command((*intake).refused))
	entity.On(k, event((*intake).refused))
	entity.On(k, event((*intake).executed))
	entity.On(k, event((*intake).takePage))
	entity.NewQuery[*sourcev1.ListProblems, *sourcev1.Problems](entity.Name[*sourcev1.Intake](intakeKind)).Read(k, listProblems)
	entity.NewQuery[*sourcev1.ListHeld, *sourcev1.Problems](entity.Name[*sourcev1.Intake](intakeKind)).Read(k, listHeld)
	registry, err := model.NewRegistry(append(slices.Clip(journal.WithLedger(kinds)), k, pageKind(options), jobs.Kind(options...))...)
	if err != nil {
		return nil, err
	}
	registry.Carry(&sourcev1.Command{}, execute)
	registry.SetReport(concluded)
	return registry, r.checkDeclarations(registry)
}

// intake combines the state of a source's intake entity with the handler's context, for the duration of one
// message.
type intake struct {
	*sourcev1.Intake
	c *entity.Context
	// listChanged is set if the handler has changed the list of problems or its retention. The method trim
	// then runs after the handler, to remove old problems and reschedule the timer that expires them.
	listChanged bool
}

func replying[M, R proto.Message](handle func(*intake, M) (R, error)) func(*entity.Context, *sourcev1.Intake, M) (R, error) {
	return func(c *entity.Context, s *sourcev1.Intake, m M) (R, error) {
		in := &intake{Intake: s, c: c}
		reply, err := handle(in, m)
		if err == nil && in.listChanged {
			in.trim()
		}
		return reply, err
	}
}

func command[M proto.Message](handle func(*intake, M) error) func(*entity.Context, *sourcev1.Intake, M) (*emptypb.Empty, error) {
	return replying(func(in *intake, m M) (*emptypb.Empty, error) { return &emptypb.Empty{}, handle(in, m) })
}

func event[M proto.Message](handle func(*intake, M) error) func(*entity.Context, *sourcev1.Intake, M) error {
	return func(c *entity.Context, s *sourcev1.Intake, m M) error {
		_, err := command(handle)(c, s, m)
		return err
	}
}

func (in *intake) now() *timestamppb.Timestamp { return timestamppb.New(in.c.Time()) }

// takeBatch handles a batch from a source's reader. In one commit, it stores the new read positions and emits
// the records' commands.
//
// It rejects the batch if another one was committed since the reader loaded the intake's state. That stops a
// duplicate batch, and a batch from the reader on a former leader, without relying on an idempotency key that
// could expire.
func (in *intake) takeBatch(b *sourcev1.Batch) error {
	if b.GetAfter() != in.GetBatches() {
		return in.c.Reject(model.FailedPrecondition, "OVERTAKEN", "the batch follows number %d, but %d were taken", b.GetAfter(), in.GetBatches())
	}
	if in.Positions == nil {
		in.Positions = map[string]string{}
	}
	for stream, position := range b.GetPositions() {
		in.Positions[stream] = position
		if position == "" {
			delete(in.Positions, stream)
		}
	}
	in.Batches++
	in.Ignored += b.GetIgnored()
	in.Failure, in.Stopped = b.GetFailure(), b.Stopped
	in.ageKeys(len(b.GetCommands()))
	for _, p := range b.GetProblems() {
		in.add(p)
	}
	for _, c := range b.GetCommands() {
		switch in.useKey(c, nil) {
		case keyDuplicate:
			in.Duplicates++
		case keyConflict:
			in.add(conflict(c))
		case keyNew:
			in.Commands++
			// The source may have received this record before, failed to read it, and listed it as a problem.
			// If that problem is still open, executing the command resolves it.
			var earlier *sourcev1.Problem
			if c.GetKey() != nil {
				earlier = in.findOpen(c.GetKey(), c.GetIdentity())
			}
			in.send(c, earlier)
		}
	}
	return nil
}

// send emits the command c to its entity, wrapped in an event. The optional parameter "resolves" is a problem
// that executing the command will resolve. Until then, that problem is marked as retrying.
func (in *intake) send(c *sourcev1.Command, resolves *sourcev1.Problem) {
	if resolves != nil {
		c = proto.CloneOf(c)
		c.Problem = resolves.GetNumber()
		in.setState(resolves, sourcev1.Problem_RETRYING)
	}
	in.c.Emit(model.To(c.GetKind(), c.GetId()), c)
}

// refused adds a problem for a command that the destination entity rejected or could not complete. If the
// command was an operator's retry, it reopens the existing problem instead.
func (in *intake) refused(p *sourcev1.Problem) error {
	listed := in.get(p.GetNumber())
	if listed != nil {
		in.update(listed, p)
	} else {
		listed = in.add(p)
	}
	if !OutcomeUnknown(listed) {
		in.markKeyRefused(p.GetKey(), listed.GetNumber())
	}
	return nil
}

func (in *intake) executed(r *sourcev1.Resolved) error {
	if p := in.get(r.GetNumber()); p != nil {
		in.setState(p, sourcev1.Problem_EXECUTED)
	}
	return nil
}

// retried handles an operator's retry of a problem. The problem's record has already been run through the
// source's current routes, and r holds the result: a command, a new problem, or neither if the record is now
// ignored. The retry is rejected if the problem's retry count has changed since the caller read it, so that
// only one of two concurrent retries is accepted.
func (in *intake) retried(r *sourcev1.Retried) error {
	p := in.get(r.GetNumber())
	if !isOpen(p) || p.GetRetries() != r.GetRetries() {
		return in.c.Reject(model.FailedPrecondition, "OVERTAKEN", "problem %d has changed since it was read", r.GetNumber())
	}
	p.Retries++
	switch c := r.GetCommand(); {
	case r.GetProblem() != nil:
		in.update(p, r.GetProblem())
	case c == nil:
		in.setState(p, sourcev1.Problem_IGNORED)
	default:
		switch in.useKey(c, p) {
		case keyDuplicate:
			in.setState(p, sourcev1.Problem_DUPLICATE)
		case keyConflict:
			in.update(p, conflict(c))
		case keyNew:
			if !p.GetRejected() {
				in.Commands++
			}
			in.send(c, p)
		}
	}
	return nil
}

var errConflict = errors.New("its idempotency key was already used for a command with other fields: if it is a separate event, choose a key that tells the two apart")

func conflict(c *sourcev1.Command) *sourcev1.Problem {
	p := refusal(c, errConflict)
	// Clear Key and Identity, by which problems are looked up. Otherwise executing another record with the
	// same idempotency key would mark this problem as resolved.
	p.Conflict, p.Key, p.Identity = true, nil, nil
	return p
}

// report updates the source's counts and its list of problems with the outcome of one webhook request. A
// webhook that is sent repeatedly gets at most one problem, which is closed once the webhook's command is
// executed.
func (in *intake) report(r *sourcev1.Report) (*sourcev1.ReportReply, error) {
	wasHeld := in.release(r)
	if !wasHeld { // the retention in a held webhook's timer may be outdated
		in.configure(r.GetRetention())
	}
	in.ageKeys(2)
	reply, own, sameKey := &sourcev1.ReportReply{}, in.find(r.GetIdentity()), in.find(r.GetKey())
	switch r.GetOutcome() {
	case sourcev1.Report_OUTCOME_UNSPECIFIED: // the report only sets the retention
	case sourcev1.Report_IGNORED:
		in.Ignored++
		in.resolve(own, sourcev1.Problem_IGNORED)
	case sourcev1.Report_UNREADABLE:
		reply.ExecutedBefore = in.seenKey(r.GetIdentity()) != nil
		if reply.GetExecutedBefore() {
			in.Duplicates++
			in.resolve(own, sourcev1.Problem_EXECUTED)
		} else {
			in.addOrUpdate(own, r.GetProblem())
		}
	case sourcev1.Report_EXECUTED:
		in.count(r, wasHeld)
		in.rememberKey(r.GetIdentity(), &sourcev1.SeenKey{})
		in.resolve(own, sourcev1.Problem_EXECUTED)
		in.resolve(in.find(r.GetKey()), sourcev1.Problem_EXECUTED)
	case sourcev1.Report_REJECTED:
		in.count(r, wasHeld)
		// If this webhook has no problem of its own, reuse the problem that has the same idempotency key.
		// With two problems, an operator could retry the command twice.
		if own == nil {
			own = sameKey
		}
		if listed := in.seenKey(r.GetKey()); listed == nil || !r.GetReplayed() {
			in.rememberKey(r.GetKey(), &sourcev1.SeenKey{Problem: in.addOrUpdate(own, r.GetProblem()).GetNumber()})
		} else if own.GetNumber() != listed.GetProblem() {
			in.resolve(own, sourcev1.Problem_DUPLICATE)
		} else if isOpen(own) && OutcomeUnknown(r.GetProblem()) && !OutcomeUnknown(own) {
			// This replayed rejection says that the command may have taken effect, but the stored problem
			// does not. The report of the webhook delivery that first got this rejection must have been lost,
			// so update the problem now.
			in.update(own, r.GetProblem())
		}
	}
	return reply, nil
}

// count counts a webhook's command. The replay for a held webhook is the first that the intake hears of its outcome, and
// can overtake the report of the attempt that has executed it.
func (in *intake) count(r *sourcev1.Report, wasHeld bool) {
	if !wasHeld && (r.GetReplayed() || in.seenKey(r.GetIdentity()) != nil) {
		in.Duplicates++
	} else {
		in.Commands++
	}
}
