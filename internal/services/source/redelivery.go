package source

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/connectors"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// This file finishes the webhooks that their senders may not send again. Each attempt uses the webhook's own idempotency key.

const (
	// holdAfter is how long a request may run before its webhook is stored, in case the node dies.
	holdAfter = time.Second
	// recordTimeout is how long a request tries to reach the intake, which is enough for an election.
	recordTimeout = 8 * time.Second
	// The pause between the attempts of a held webhook is a tenth of its age, within these bounds.
	shortestPause, longestPause = time.Second, 30 * time.Second
	// failingTime is how long a failing handler is tried again, since another worker may succeed.
	failingTime = 10 * time.Second
	// maxAttempts is the number of entities whose held webhooks one source attempts at once.
	maxAttempts = 32
)

// receiveOnce is [Sources.receive] for a sender that does not retry. It stores a webhook that is not finished, and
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
		_ = s.submit(ctx, d.intake, &sourcev1.Hold{Retention: d.retention, Webhook: webhook}, nil) // the request's end stores it again
	})
	h, err := s.deliverInOrder(ctx, d, id, record)
	if timer.Stop() {
		early.Done()
	}
	early.Wait()
	cause := err
	if err == nil {
		var reply *sourcev1.ReportReply
		reply, cause = s.report(ctx, d, h)
		if cause == nil {
			res, err := h.response(reply)
			return res, "", err
		}
		err = h.errUnreported()
	}
	webhook := s.unfinished(id, record, cause)
	markRequestEnded(webhook)
	return nil, s.keep(detached, d, webhook, func(ctx context.Context) error {
		return s.submit(ctx, d.intake, &sourcev1.Hold{Retention: d.retention, Webhook: webhook, Running: isRunning(cause)}, nil)
	}), err
}

// holdIfUnreached stores the webhook of a sender that retries, if it has found no worker or no shard. Such an outage can
// outlast the sender's retries. After any other failure, those retries are what the entity or the overloaded node has asked for.
func (s *Sources) holdIfUnreached(ctx context.Context, d *definition, id string, record connectors.Record, cause error) {
	if isOverload(cause) || hasReachedHandler(cause) && !waitsForEarlier(cause) {
		return
	}
	webhook := s.unfinished(id, record, cause)
	markRequestEnded(webhook)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), intakePatience)
	defer cancel()
	_ = s.submit(ctx, d.intake, &sourcev1.Hold{Retention: d.retention, Webhook: webhook}, nil) // the sender gets an error in any case
}

func isOverload(err error) bool {
	e, typed := errors.AsType[*model.Error](err)
	return typed && (e.Reason == model.Overloaded || e.Details["limit"] != "")
}

func waitsForEarlier(err error) bool {
	e, typed := errors.AsType[*model.Error](err)
	return typed && e.Details[model.WaitsFor] == earlierWebhook
}

// listPaused lists a webhook that has arrived at a paused source, unless the routes ignore it.
func (s *Sources) listPaused(ctx context.Context, d *definition, id string, record connectors.Record, why error) (outcome string) {
	if t, err := s.translate(d, record); err == nil && t.route == nil {
		return ignored
	}
	webhook := s.unfinished(id, record, why)
	return s.keep(context.WithoutCancel(ctx), d, webhook, func(ctx context.Context) error {
		return s.submit(ctx, d.intake, listing(d.retention, webhook), nil)
	})
}

// keep repeats store until it succeeds, and returns the outcome for the metric.
func (s *Sources) keep(ctx context.Context, d *definition, webhook *sourcev1.Problem, store func(context.Context) error) (outcome string) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	err := store(ctx)
	for err != nil && syncutil.Sleep(ctx, manageInterval) {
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
	e, typed := errors.AsType[*model.Error](cause)
	switch {
	case !typed, e.Reason == model.OutcomeUnknown, e.Reason == model.InFlight:
		p.OutcomeUnknown = new(true)
	case e.Reason == model.HandlerPanic, e.Details[model.WaitsFor] != "":
		// The entity has looked its key up first, so no earlier attempt has taken effect either.
		p.OutcomeUnknown = new(false)
	}
	return p
}

// isRunning reports whether an error says that the command has begun, and its reply is pending.
func isRunning(err error) bool {
	e, typed := errors.AsType[*model.Error](err)
	return typed && e.Details[model.PendingUntil] != ""
}

// finishHeld attempts a source's held webhooks, the oldest first, until ctx ends.
func (s *Sources) finishHeld(ctx context.Context, name string) {
	var attempts errgroup.Group
	attempts.SetLimit(maxAttempts)
	defer func() { _ = attempts.Wait() }() // no attempt returns an error
	var busy sync.Map                      // the entities whose webhooks are being attempted
	var resting sync.Map                   // the identities of the webhooks that are in the pause after an attempt
	for syncutil.Sleep(ctx, shortestPause) {
		d, err := s.definition(s.cfg.Meta(), name) // a deploy can change what the routes lead to
		if err != nil {
			continue // if this lasts, the webhooks' timers list them
		}
		for _, q := range s.heldQueues(ctx, d, writv1.Consistency_STALE, callTimeout) {
			due := s.dueOf(q.webhooks, &resting)
			if len(due) == 0 {
				continue
			}
			if _, taken := busy.LoadOrStore(q.entity, true); taken {
				continue
			}
			attempts.Go(func() error {
				defer busy.Delete(q.entity)
				_ = s.attemptInOrder(ctx, d, due, callTimeout) // what is left stays held
				for _, p := range due {
					if _, rests := resting.LoadOrStore(string(p.GetIdentity()), true); !rests {
						time.AfterFunc(min(s.ageOf(p)/10, longestPause), func() { resting.Delete(string(p.GetIdentity())) })
					}
				}
				return nil
			})
		}
	}
}

func (s *Sources) ageOf(held *sourcev1.Problem) time.Duration {
	return s.cfg.Clock().Sub(held.GetAt().AsTime())
}

// dueOf returns an entity's held webhooks up to the last one whose next attempt is due.
func (s *Sources) dueOf(webhooks []*sourcev1.Problem, resting *sync.Map) []*sourcev1.Problem {
	for i, p := range slices.Backward(webhooks) {
		_, rests := resting.Load(string(p.GetIdentity()))
		if !rests && (requestHasEnded(p) || s.ageOf(p) >= callTimeout) {
			return webhooks[:i+1]
		}
	}
	return nil
}

// attempt submits a held webhook's command again, and tells the intake the result. After any failure to do so, the
// webhook is still held. It returns the error of the command, if that has not ended.
func (s *Sources) attempt(ctx context.Context, d *definition, held *sourcev1.Problem, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	quiet := s.cfg.Clock().Sub(held.GetUpdatedAt().AsTime())
	if quiet > holdTime { // its key may have been forgotten
		s.releaseAfterRollback(ctx, d, held, quiet)
		return nil
	}
	id, record := string(held.GetOriginal().GetWebhookId()), recordOf(held)
	h, err := s.deliver(ctx, d, id, record, held.GetAt(), true)
	ctx, cancel = context.WithTimeout(ctx, patience)
	defer cancel()
	if err == nil {
		_, _ = s.report(ctx, d, h)
		return nil
	}
	latest := s.unfinished(id, record, err)
	latest.At, latest.Original = held.GetAt(), nil
	changed := latest.GetReason() != held.GetReason() || latest.OutcomeUnknown != nil && latest.GetOutcomeUnknown() != held.GetOutcomeUnknown()
	switch {
	case model.ReasonOf(err) == model.HandlerPanic && quiet >= failingTime:
		latest.Original = held.GetOriginal()
		_ = s.submit(ctx, d.intake, listing(d.retention, latest), nil)
	case changed, isRunning(err) && quiet > holdTime/5:
		_ = s.submit(ctx, d.intake, &sourcev1.Hold{Retention: d.retention, Webhook: latest, Running: isRunning(err)}, nil)
	}
	return err
}
