package source

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/entity"
	"writ/connectors"
	"writ/internal/base/util/pause"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// This file finishes the webhooks of a sender that does not retry. Each attempt uses the webhook's own idempotency key.

const (
	// holdAfter is how long a request may run before its webhook is stored, in case the node dies.
	holdAfter = time.Second
	// recordTimeout is how long a request tries to reach the intake, which is enough for an election.
	recordTimeout = 8 * time.Second
	// The pause between the attempts of a held webhook is a tenth of its age, within these bounds.
	shortestPause, longestPause = time.Second, 30 * time.Second
	// failingTime is how long a failing handler is tried again, since another worker may succeed.
	failingTime = 10 * time.Second
	// maxAttempts is the number of one source's held webhooks that are attempted at once.
	maxAttempts = 32
)

// receiveOnce is [Sources.complete] for a sender that does not retry. It stores a webhook that is not finished, and
// then returns the outcome for the metric.
func (s *Sources) receiveOnce(ctx context.Context, d *definition, id string, record connectors.Record) (_ *writv1.SubmitResponse, outcome string, _ error) {
	detached := context.WithoutCancel(ctx)
	var early sync.WaitGroup
	early.Add(1)
	timer := time.AfterFunc(holdAfter, func() {
		defer early.Done()
		ctx, cancel := context.WithTimeout(detached, recordTimeout)
		defer cancel()
		webhook := s.unfinished(id, record, errors.New("its request had not ended"))
		_ = s.submit(ctx, d.intake, "", &sourcev1.Hold{Retention: d.retention, Webhook: webhook}, nil) // the request's end stores it again
	})
	h, err := s.deliver(ctx, d, id, record, false)
	if timer.Stop() {
		early.Done()
	}
	early.Wait()
	cause := err
	if err == nil {
		var reply *sourcev1.ReportReply
		reply, cause = s.report(ctx, d, id, h)
		if cause == nil {
			res, err := h.response(reply)
			return res, "", err
		}
		err = h.errUnreported()
	}
	webhook := s.unfinished(id, record, cause)
	webhook.Retries = 1 // the request has ended
	return nil, s.keep(detached, d, webhook, func(ctx context.Context) error { return s.submitHold(ctx, d, webhook, isRunning(cause)) }), err
}

// listPaused lists a webhook that has arrived at a paused source, unless the routes ignore it.
func (s *Sources) listPaused(ctx context.Context, d *definition, id string, record connectors.Record, why error) (outcome string) {
	if t, err := s.translate(d, record); err == nil && t.route == nil {
		return ignored
	}
	webhook := s.unfinished(id, record, why)
	return s.keep(context.WithoutCancel(ctx), d, webhook, func(ctx context.Context) error {
		return s.submit(ctx, d.intake, "", listing(d.retention, webhook), nil)
	})
}

// keep repeats store until it succeeds, and returns the outcome for the metric.
func (s *Sources) keep(ctx context.Context, d *definition, webhook *sourcev1.Problem, store func(context.Context) error) (outcome string) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := store(ctx)
	for err != nil && pause.For(ctx, manageInterval) {
		err = store(ctx)
	}
	if err != nil {
		s.cfg.Logger.Error("a webhook may not be stored, and its sender does not retry: redeliver it", slog.String("source", d.intake.ID),
			slog.String("record", webhook.GetRecord()), slog.Any("error", err))
		return unrecorded
	}
	return unfinished
}

// unfinished describes a webhook whose attempt has ended with an error.
func (s *Sources) unfinished(id string, record connectors.Record, cause error) *sourcev1.Problem {
	p := problem(record.Name, record.Body, errors.New("it was not finished: "+cause.Error()))
	p.Identity, p.Original = webhookIdentity(id), s.storedWebhook(id, record)
	e, typed := errors.AsType[*entity.Error](cause)
	switch {
	case !typed, e.Reason == entity.OutcomeUnknown, e.Reason == entity.InFlight:
		p.OutcomeUnknown = new(true)
	case e.Reason == entity.HandlerPanic, e.Details[entity.WaitsFor] != "":
		// The entity has looked its key up first, so no earlier attempt has taken effect either.
		p.OutcomeUnknown = new(false)
	}
	return p
}

// isRunning reports whether an error says that the command has begun, and its reply is pending.
func isRunning(err error) bool {
	e, typed := errors.AsType[*entity.Error](err)
	return typed && e.Details[entity.PendingUntil] != ""
}

// finishHeld attempts a source's held webhooks, the oldest first, until ctx ends.
func (s *Sources) finishHeld(ctx context.Context, name string) {
	var attempts errgroup.Group
	attempts.SetLimit(maxAttempts)
	defer func() { _ = attempts.Wait() }() // no attempt returns an error
	var busy sync.Map                      // the identities of webhooks that are in an attempt, or in the pause after it
	for pause.For(ctx, shortestPause) {
		d, err := s.definition(s.cfg.Meta(), name) // a deploy can change what the routes lead to
		held := &sourcev1.Problems{}
		if err != nil || s.read(ctx, d.intake, writv1.Consistency_STALE, &sourcev1.ListHeld{}, held) != nil {
			continue // if this lasts, the webhooks' timers list them
		}
		slices.SortFunc(held.GetProblems(), func(a, b *sourcev1.Problem) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
		for _, p := range held.GetProblems() {
			age, key := s.cfg.Clock().Sub(p.GetAt().AsTime()), string(p.GetIdentity())
			if p.GetRetries() == 0 && age < callTimeout { // its request may still be running
				continue
			}
			if _, taken := busy.LoadOrStore(key, true); taken {
				continue
			}
			attempts.Go(func() error {
				s.attempt(ctx, d, p.GetIdentity())
				time.AfterFunc(min(age/10, longestPause), func() { busy.Delete(key) })
				return nil
			})
		}
	}
}

// attempt submits a held webhook's command again, and tells the intake the result. After any failure to do so, the
// webhook is still held.
func (s *Sources) attempt(ctx context.Context, d *definition, identity []byte) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	found := &sourcev1.Problems{}
	if s.read(ctx, d.intake, writv1.Consistency_LINEARIZABLE, &sourcev1.ListHeld{Identity: identity}, found) != nil || len(found.GetProblems()) == 0 {
		return
	}
	held := found.GetProblems()[0]
	quiet := s.cfg.Clock().Sub(held.GetUpdatedAt().AsTime())
	if quiet > 2*holdTime { // a node of 0.11.0 has fired its timer, without releasing it, and may have executed it since
		held.OutcomeUnknown = new(true)
		_ = s.submit(ctx, d.intake, "", listing(d.retention, held), nil)
	}
	if quiet > holdTime { // its key may have been forgotten
		return
	}
	id, record := string(held.GetOriginal().GetWebhookId()), recordOf(held)
	h, err := s.deliver(ctx, d, id, record, true)
	if err == nil {
		_, _ = s.report(ctx, d, id, h)
		return
	}
	latest := s.unfinished(id, record, err)
	latest.At, latest.Original = held.GetAt(), nil
	changed := latest.GetReason() != held.GetReason() || latest.OutcomeUnknown != nil && latest.GetOutcomeUnknown() != held.GetOutcomeUnknown()
	switch {
	case entity.ReasonOf(err) == entity.HandlerPanic && quiet >= failingTime:
		latest.Original = held.GetOriginal()
		_ = s.submit(ctx, d.intake, "", listing(d.retention, latest), nil)
	case changed, isRunning(err) && quiet > holdTime/5:
		_ = s.submit(ctx, d.intake, "", &sourcev1.Hold{Retention: d.retention, Webhook: latest, Running: isRunning(err)}, nil)
	}
}
