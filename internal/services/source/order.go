package source

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/base/model"
	"writ/connectors"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// This file keeps a held webhook from running after a newer one for its entity.

const (
	// intakePatience is how long a new webhook waits for each answer about the held ones, before it goes on without order.
	intakePatience = time.Second
	// maxRecordReads limits the held records that are read at once to find their entities.
	maxRecordReads = 8
	// earlierWebhook is what a webhook waits for if a held one cannot reach their entity.
	earlierWebhook = "EARLIER_WEBHOOK"
)

// errIntakeSilent says that the held webhooks could not be read.
var errIntakeSilent = errors.New("the source's held webhooks cannot be read")

// deliverInOrder is [Sources.deliver] for a new webhook. It first attempts the held webhooks of the same entity, and fails
// if one of them cannot reach its handler.
func (s *Sources) deliverInOrder(ctx context.Context, d *definition, id string, record connectors.Record) (*hook, error) {
	queues := s.heldQueues(ctx, d, writv1.Consistency_LINEARIZABLE, intakePatience)
	if len(queues) == 0 {
		return s.deliver(ctx, d, id, record, nil, false)
	}
	t, err := s.translate(d, record)
	if err != nil && !unreadable(err) {
		return nil, err
	}
	if err != nil || t.route == nil { // no handler will get it
		return s.deliver(ctx, d, id, record, nil, false)
	}
	earlier, own := heldBefore(queues, t.entity(), webhookIdentity(id))
	blocked := s.attemptInOrder(ctx, d, earlier, intakePatience)
	if blocked == nil || errors.Is(blocked, errIntakeSilent) && ctx.Err() == nil {
		return s.deliver(ctx, d, id, record, own.GetAt(), false)
	}
	if isOverload(blocked) && !d.sendsOnce() {
		return nil, blocked
	}
	const why = "an earlier webhook for its entity cannot reach its handler"
	switch outcome, err := s.earlierOutcome(ctx, d.intake.Tenant, t, webhookKey(d.intake.ID, id, t.key)); {
	case err != nil:
		return nil, model.Errorf(model.NotExecuted, why)
	case outcome == nil:
		return nil, model.Errorf(model.NotYet, why).With(model.WaitsFor, earlierWebhook).Retry(shortestPause)
	}
	return s.deliver(ctx, d, id, record, nil, false) // it only replays the outcome
}

// heldBefore returns the webhooks that precede one for an entity. If that is held too, it keeps its place, and is returned.
func heldBefore(queues []heldQueue, to model.Address, identity []byte) (earlier []*sourcev1.Problem, itself *sourcev1.Problem) {
	i := slices.IndexFunc(queues, func(q heldQueue) bool { return q.entity == to })
	if i < 0 {
		return nil, nil
	}
	held := queues[i].webhooks
	if own := slices.IndexFunc(held, func(p *sourcev1.Problem) bool { return bytes.Equal(p.GetIdentity(), identity) }); own >= 0 {
		return held[:own], held[own]
	}
	return held, nil
}

// attemptInOrder attempts each of an entity's held webhooks once. It stops with the error of the first that cannot reach its
// handler. patience limits each call to the intake.
func (s *Sources) attemptInOrder(ctx context.Context, d *definition, webhooks []*sourcev1.Problem, patience time.Duration) error {
	for _, p := range webhooks {
		if err := s.shareAttempt(ctx, d, p.GetIdentity(), patience); err != nil && !hasReachedHandler(err) {
			return err
		}
	}
	return nil
}

// shareAttempt attempts a held webhook, or waits for the attempt that this node is making with the same patience. If each
// new webhook of a busy entity made its own, a backlog would overload the intake, and grow by those that wait.
func (s *Sources) shareAttempt(ctx context.Context, d *definition, identity []byte, patience time.Duration) error {
	for ctx.Err() == nil {
		interrupted, err, _ := d.attempts.Do(patience.String()+string(identity), func() (any, error) {
			held, err := s.readHeld(ctx, d, identity, patience)
			if held != nil {
				err = s.attempt(ctx, d, held, patience)
			}
			return ctx.Err(), err
		})
		if interrupted == nil { // otherwise the request that has made the attempt has ended
			return err
		}
	}
	return ctx.Err()
}

// hasReachedHandler reports whether a command's handler has failed, has answered NOT_YET, or is still running. Later
// webhooks pass such a command, because it may be waiting for one of them.
func hasReachedHandler(err error) bool {
	e, typed := errors.AsType[*model.Error](err)
	if !typed {
		return false
	}
	waitsFor := e.Details[model.WaitsFor]
	postponed := waitsFor != "" && waitsFor != model.WaitsForWorker
	return e.Reason == model.HandlerPanic || postponed || e.Reason == model.InFlight || isRunning(err)
}

// readHeld returns a held webhook with its record, or nil if it has been released.
func (s *Sources) readHeld(ctx context.Context, d *definition, identity []byte, patience time.Duration) (*sourcev1.Problem, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	found := &sourcev1.Problems{}
	if s.read(ctx, d.intake, writv1.Consistency_LINEARIZABLE, &sourcev1.ListHeld{Identity: identity}, found) != nil {
		return nil, errIntakeSilent
	}
	if len(found.GetProblems()) == 0 {
		return nil, nil
	}
	return found.GetProblems()[0], nil
}

// heldQueue has the held webhooks of one entity without their records, in the order in which they were stored.
type heldQueue struct {
	entity   model.Address
	webhooks []*sourcev1.Problem
}

// heldQueues returns a source's held webhooks by entity. The queue with the oldest webhook is first. It returns nil if the
// intake does not answer in time.
func (s *Sources) heldQueues(ctx context.Context, d *definition, fresh writv1.Consistency, patience time.Duration) (queues []heldQueue) {
	listing, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	list := &sourcev1.Problems{}
	if s.read(listing, d.intake, fresh, &sourcev1.ListHeld{}, list) != nil {
		return nil
	}
	held := list.GetProblems()
	slices.SortFunc(held, func(a, b *sourcev1.Problem) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
	entities, err := s.entitiesOf(ctx, d, held, patience)
	if err != nil {
		return nil
	}
	places := map[model.Address]int{}
	for i, to := range entities {
		place, known := places[to]
		if !known {
			place, places[to] = len(queues), len(queues)
			queues = append(queues, heldQueue{entity: to})
		}
		queues[place].webhooks = append(queues[place].webhooks, held[i])
	}
	return queues
}

// entitiesOf returns the entity to which the routes now lead each held webhook.
func (s *Sources) entitiesOf(ctx context.Context, d *definition, held []*sourcev1.Problem, patience time.Duration) ([]model.Address, error) {
	d.routed.keepOnly(held)
	entities := make([]model.Address, len(held))
	reading, ctx := errgroup.WithContext(ctx)
	reading.SetLimit(maxRecordReads)
	for i, p := range held {
		if to, known := d.routed.get(p.GetIdentity()); known {
			entities[i] = to
			continue
		}
		reading.Go(func() (err error) {
			entities[i], err = s.findEntity(ctx, d, p.GetIdentity(), patience)
			return err
		})
	}
	return entities, reading.Wait()
}

// findEntity reads a held webhook, and remembers its entity. One that leads to none gets an address of its own.
func (s *Sources) findEntity(ctx context.Context, d *definition, identity []byte, patience time.Duration) (model.Address, error) {
	to := model.Address{ID: string(identity)}
	held, err := s.readHeld(ctx, d, identity, patience)
	if held == nil {
		return to, err
	}
	// This skips the limit on memory, which would lose the order in an overload. Few records are read at once.
	if t, _ := d.translate(recordOf(held), s.cfg.Limits); t.addressed {
		to = t.entity()
	}
	d.routed.put(identity, to)
	return to, nil
}

// routedWebhooks remembers the entities of held webhooks by their identities, so that a node reads each record only once.
type routedWebhooks struct {
	mu       sync.Mutex
	entities map[string]model.Address
}

func (r *routedWebhooks) get(identity []byte) (_ model.Address, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	to, known := r.entities[string(identity)]
	return to, known
}

func (r *routedWebhooks) put(identity []byte, to model.Address) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entities[string(identity)] = to
}

// keepOnly forgets the webhooks that have been released. Call it before put.
func (r *routedWebhooks) keepOnly(held []*sourcev1.Problem) {
	r.mu.Lock()
	defer r.mu.Unlock()
	kept := make(map[string]model.Address, len(held))
	for _, p := range held {
		if to, known := r.entities[string(p.GetIdentity())]; known {
			kept[string(p.GetIdentity())] = to
		}
	}
	r.entities = kept
}
