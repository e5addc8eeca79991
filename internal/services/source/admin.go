package source

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"writ/base/format"
	"writ/base/model"
	"writ/base/record"
	"writ/base/syncutil"
	"writ/connectors"
	"writ/internal/api/auth"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// This file implements the methods of SourceService.

const (
	maxNumbers = 100
	// settleWait is how long Retry waits for the outcomes of the retried commands. It checks every
	// settlePoll.
	settleWait, settlePoll = 5 * time.Second, 50 * time.Millisecond
)

func invalid(err error) error { return model.Errorf(model.Invalid, "%v", err) }

// Status returns a source's progress and one page of its problems.
func (s *Sources) Status(ctx context.Context, req *sourcev1.StatusRequest) (*sourcev1.StatusResponse, error) {
	state, err := s.find(req.GetName())
	if err != nil {
		return nil, err
	}
	d, _ := s.definition(state, req.GetName()) // "sources list" reports this error
	in, err := s.readIntake(ctx, d.intake)
	if err != nil {
		return nil, err
	}
	res := &sourcev1.StatusResponse{Intake: in, Type: d.system, Paused: state.GetSources()[req.GetName()].GetPaused(), Stopped: record.SourceStopped(in)}
	if d.verifier != nil {
		held := &sourcev1.Problems{}
		if err := s.read(ctx, d.intake, writv1.Consistency_LINEARIZABLE, &sourcev1.ListHeld{}, held); err != nil {
			return nil, err
		}
		res.HeldWebhooks = uint64(len(held.GetProblems()))
	}
	problems, err := s.listed(ctx, d.intake, in, req.GetFrom())
	res.Problems = flagUnknown(problems)
	return res, err
}

// listed returns a source's problems, starting at the given problem number.
//
// Before format 4, problems were stored in separate entities called pages. A timer migrates them into the
// intake. The migration may not have finished yet, for example while a restored cluster is paused, so this
// method also reads the pages.
func (s *Sources) listed(ctx context.Context, intake model.Ref, in *sourcev1.Intake, from uint64) ([]*sourcev1.Problem, error) {
	list := in.GetList()
	if list == nil {
		return s.readPages(ctx, intake, firstListed(in, from), problemCount(in))
	}
	if list.GetPagesAnswered() < list.GetPages() {
		first, last := max(firstListed(in, from), list.GetForgetThrough()+1), min(problemCount(in), list.GetPages()*pageSize)
		older, err := s.readPages(ctx, intake, first, last)
		if err != nil {
			return nil, err
		}
		if len(older) > 0 {
			next := older[len(older)-1].GetNumber() + 1
			newer, err := s.readProblems(ctx, intake, &sourcev1.ListProblems{From: next})
			if len(newer) > 0 && newer[0].GetNumber() > next && next <= last {
				// There is a gap between the older problems and the newer ones, so return only the older ones
				// for now. The missing problems are still stored as they were before format 4, in pages that
				// have not been read yet.
				newer = nil
			}
			return append(older, newer...), err
		}
	}
	return s.readProblems(ctx, intake, &sourcev1.ListProblems{From: from})
}

func (s *Sources) readProblems(ctx context.Context, intake model.Ref, query *sourcev1.ListProblems) ([]*sourcev1.Problem, error) {
	list := &sourcev1.Problems{}
	err := s.read(ctx, intake, writv1.Consistency_LINEARIZABLE, query, list)
	return list.GetProblems(), err
}

// readProblem returns the problem with the given number, including the original record that caused it.
func (s *Sources) readProblem(ctx context.Context, intake model.Ref, number uint64) (*sourcev1.Problem, error) {
	list, err := s.readProblems(ctx, intake, &sourcev1.ListProblems{From: number, Whole: true})
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return nil, model.Errorf(model.Invalid, "source %s has no problem %d: it may have expired or been forgotten", intake.ID, number)
	}
	return list[0], nil
}

func (s *Sources) readPages(ctx context.Context, intake model.Ref, next, last uint64) (problems []*sourcev1.Problem, err error) {
	for next <= last && len(problems) < pageSize {
		page, ref := &sourcev1.Problems{}, model.Ref{Tenant: intake.Tenant, Kind: problemsKind, ID: pageID(intake.ID, (next-1)/pageSize)}
		if err := s.read(ctx, ref, writv1.Consistency_LINEARIZABLE, nil, page); err != nil {
			return nil, err
		}
		found := slices.DeleteFunc(page.GetProblems(), func(p *sourcev1.Problem) bool { return p.GetNumber() < next })
		if len(found) == 0 { // the remaining problems have not been delivered to the page's entity yet
			break
		}
		problems, next = append(problems, found...), found[len(found)-1].GetNumber()+1
	}
	return problems, nil
}

// Retry processes the original records of the given problems again, in the given order and with the source's
// current routes. It skips a problem that is not open or whose record was not kept. It also skips a problem
// whose command may have taken effect, unless the request sets RepeatUnknown. The response holds the current
// state of all given problems.
func (s *Sources) Retry(ctx context.Context, req *sourcev1.RetryRequest) (*sourcev1.RetryResponse, error) {
	state, err := s.find(req.GetName())
	if err != nil {
		return nil, err
	}
	d, err := s.definition(state, req.GetName())
	switch n := len(req.GetNumbers()); {
	case err != nil:
		return nil, invalid(err)
	case n == 0 || n > maxNumbers:
		return nil, model.Errorf(model.Invalid, "give the numbers of 1 to %d problems", maxNumbers)
	case state.GetSources()[req.GetName()].GetPaused():
		return nil, model.Errorf(model.Invalid, "source %s is paused: resume it first", req.GetName())
	}
	for _, number := range req.GetNumbers() { // check all first, so that a wrong number changes nothing
		if _, err := s.readProblem(ctx, d.intake, number); err != nil {
			return nil, err
		}
	}
	for _, number := range req.GetNumbers() {
		p, err := s.readProblem(ctx, d.intake, number)
		if err == nil && isOpen(p) && p.GetRetryable() && (req.GetRepeatUnknown() || !OutcomeUnknown(p)) {
			err = s.retry(ctx, d, p)
		}
		if _, overtaken := errors.AsType[*model.Rejection](err); err != nil && !overtaken {
			return nil, err
		}
	}
	res, deadline := &sourcev1.RetryResponse{}, time.Now().Add(settleWait)
	for _, number := range req.GetNumbers() {
		p, err := s.readProblem(ctx, d.intake, number)
		for err == nil && p.GetState() == sourcev1.Problem_RETRYING && time.Now().Before(deadline) && syncutil.Sleep(ctx, settlePoll) {
			p, err = s.readProblem(ctx, d.intake, number)
		}
		if err != nil {
			return nil, err
		}
		res.Problems = append(res.Problems, public(p))
	}
	flagUnknown(res.GetProblems())
	return res, nil
}

func (s *Sources) retry(ctx context.Context, d *definition, p *sourcev1.Problem) error {
	record, retried := recordOf(p), &sourcev1.Retried{Number: p.GetNumber(), Retries: p.GetRetries()}
	id := string(p.GetOriginal().GetWebhookId())
	if id == "" {
		retried.Command, retried.Problem = d.convert(record, s.cfg.Limits)
		s.showInHistory(retried.GetCommand(), d.intake.ID+":"+record.Name)
		return s.submit(ctx, d.intake, retried, nil)
	}
	// Submit the webhook's command under its original idempotency key, so that a later retry by the sender is
	// still recognized as a duplicate.
	h, err := s.deliver(ctx, d, id, record, p.GetAt(), false)
	if err != nil {
		retried.Problem = s.unfinished(id, record, err)
		if unknown := retried.GetProblem().OutcomeUnknown; unknown == nil || *unknown {
			return err
		}
		// The handler has failed or answered NotYet. Only this problem stays open, as after a rejection.
		return s.submit(ctx, d.intake, retried, nil)
	}
	rejectedBefore := h.report.GetOutcome() == sourcev1.Report_REJECTED && h.report.GetReplayed() && p.GetRejected()
	// This retry may be the first to report that the command's outcome is unknown. In that case do not send
	// the command again, because the operator has not agreed to repeat one that may have taken effect.
	newlyUnknown := OutcomeUnknown(h.report.GetProblem()) && !OutcomeUnknown(p)
	if rejectedBefore && !newlyUnknown && h.command != nil && bytes.Equal(h.report.GetKey(), p.GetKey()) {
		// The entity has a rejection stored under this idempotency key, and would only replay it. Have the
		// intake send the command in an event instead, because events are not checked against idempotency
		// keys.
		retried.Command = h.command
		s.showInHistory(h.command, h.key)
		return s.submit(ctx, d.intake, retried, nil)
	}
	return s.submit(ctx, d.intake, h.report, nil)
}

// showInHistory has the entity store the outcome of a retried command under a key. The command may be nil. It travels
// in an event, which otherwise leaves no trace in the entity's history.
func (s *Sources) showInHistory(c *sourcev1.Command, key string) {
	if c != nil && s.cfg.Meta().GetActiveFormat() >= format.ShownRetries {
		c.HistoryKey = short(key)
	}
}

// Forget deletes problems and their records.
func (s *Sources) Forget(ctx context.Context, req *sourcev1.ForgetRequest) (*sourcev1.ForgetResponse, error) {
	state := s.cfg.Meta()
	switch n := len(req.GetNumbers()); {
	case state == nil:
		return nil, errStarting()
	case req.GetAll() == (n > 0) || n > maxNumbers:
		return nil, model.Errorf(model.Invalid, "give the numbers of 1 to %d problems, or ask for all", maxNumbers)
	}
	intake, defined := model.Ref{Tenant: cmp.Or(req.GetTenant(), auth.DefaultTenant), Kind: intakeKind, ID: req.GetName()}, state.GetSources()[req.GetName()] != nil
	if defined && req.GetTenant() == "" {
		d, _ := s.definition(state, req.GetName())
		intake = d.intake
	}
	in, err := s.readIntake(ctx, intake)
	switch {
	case err != nil:
		return nil, err
	case problemCount(in) == 0 && !defined:
		return nil, model.Errorf(model.Invalid, "source %.64q is not defined, and tenant %.64q has no problems of such a source", req.GetName(), intake.Tenant)
	}
	forget := &sourcev1.Forget{Retention: cmp.Or(in.GetRetention(), s.retention(settings{})), Numbers: req.GetNumbers(), All: req.GetAll()}
	for _, number := range req.GetNumbers() {
		if _, err := s.readProblem(ctx, intake, number); err != nil {
			return nil, err
		}
	}
	res := &sourcev1.ForgetResponse{}
	if req.GetDryRun() {
		return res, nil
	}
	if err := s.submit(ctx, intake, forget, res); err != nil || !req.GetAll() {
		return res, err
	}
	return res, s.awaitForgotten(ctx, intake)
}

// awaitForgotten waits until the intake has carried out a request to forget all of a source's problems. The
// intake deletes a long list of problems in several steps, driven by its timer.
func (s *Sources) awaitForgotten(ctx context.Context, intake model.Ref) error {
	for deadline := time.Now().Add(callTimeout); ; {
		in, err := s.readIntake(ctx, intake)
		if err != nil {
			return err
		}
		left, err := s.readProblems(ctx, intake, &sourcev1.ListProblems{From: 1})
		if list := in.GetList(); err != nil || list.GetPagesAnswered() == list.GetPages() && (len(left) == 0 || left[0].GetNumber() > list.GetForgetThrough()) {
			return err
		}
		if time.Now().After(deadline) || !syncutil.Sleep(ctx, settlePoll) {
			return model.Errorf(model.OutcomeUnknown, "the problems are still being deleted in the background: repeat the command to wait for that")
		}
	}
}

// Seek sets the position from which a source reads its topic or table. The source must be paused, failing or
// stopped. Seek also clears the stored failure, so a stopped source continues.
func (s *Sources) Seek(ctx context.Context, req *sourcev1.SeekRequest) (*sourcev1.SeekResponse, error) {
	name, to := req.GetName(), req.GetTo()
	state, err := s.find(name)
	if err != nil {
		return nil, err
	}
	d, err := s.definition(state, name)
	switch {
	case err != nil:
		return nil, invalid(err)
	case d.reader == nil:
		return nil, model.Errorf(model.Invalid, "source %s takes webhooks, so it has no position", name)
	}
	in, err := s.readIntake(ctx, d.intake)
	if err != nil {
		return nil, err
	}
	if in.GetFailure() == "" && !state.GetSources()[name].GetPaused() {
		return nil, model.Errorf(model.Invalid, `source %s is reading: run "writ sources pause %[1]s" first`, name)
	}
	res := &sourcev1.SeekResponse{Before: in.GetPositions(), After: map[string]string{}, Done: req.GetConfirmed()}
	batch := &sourcev1.Batch{After: in.GetBatches()}
	if to != "current" {
		seeking := connectors.WithStopped(withRestore(ctx, state, in), record.SourceStopped(in))
		if batch.Positions, err = d.reader.Seek(seeking, in.GetPositions(), to); err != nil {
			return nil, model.Errorf(model.Invalid, "source %s cannot continue at %.100q: %v", name, to, err)
		}
	}
	maps.Copy(res.After, in.GetPositions())
	maps.Copy(res.After, batch.GetPositions())
	maps.DeleteFunc(res.After, func(_, position string) bool { return position == "" })
	if err := d.reader.Verify(ctx, res.GetAfter()); err != nil {
		return nil, model.Errorf(model.Invalid, "source %s cannot continue at %.100q: %v", name, to, err)
	}
	if counter, ok := d.reader.(connectors.SeekCounter); ok && to != "current" {
		countSeek(ctx, counter, res)
	}
	if req.GetConfirmed() {
		err = s.submit(ctx, d.intake, batch, nil)
	}
	if _, overtaken := errors.AsType[*model.Rejection](err); overtaken {
		err = model.Errorf(model.NotExecuted, "source %s has moved meanwhile: try again", name)
	}
	return res, err
}

// countSeek adds the effect of a seek to its response. A table that is too large to count does not prevent the seek.
func countSeek(ctx context.Context, counter connectors.SeekCounter, res *sourcev1.SeekResponse) {
	counts, err := counter.CountSeek(ctx, res.GetBefore(), res.GetAfter())
	if err != nil {
		res.CountFailure = short(err.Error())
		return
	}
	res.SkippedRecords = &counts.Skipped
	res.RepeatedRecords = &counts.Repeated
	res.Estimated = counts.Estimated
}
