package source

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"time"

	"writ/actors/entity"
	"writ/connectors"
	"writ/connectors/webhook"
	"writ/internal/api/gateway"
	"writ/internal/commandjson"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// Receive checks a webhook and sends its command. Answer and error are nil if the source
// ignores its type. After an error the sender is expected to try again.
func (s *Sources) Receive(ctx context.Context, name string, header http.Header, body []byte) (*writv1.SubmitResponse, error) {
	state := s.cfg.Meta()
	if state == nil {
		return nil, errStarting()
	}
	stored := state.GetSources()[name]
	if stored == nil {
		return nil, errNoWebhook(name)
	}
	res, err := s.receive(ctx, name, stored, header, body)
	s.webhooks.WithLabelValues(name, webhookOutcome(res, err)).Inc()
	return res, err
}

func errNoWebhook(name string) error {
	return entity.Errorf(entity.Denied, "there is no source of webhooks named %.64q", name)
}

func (s *Sources) receive(ctx context.Context, name string, stored *nodev1.Definition, header http.Header, body []byte) (*writv1.SubmitResponse, error) {
	d, err := s.definition(name, stored)
	if d.verifier == nil {
		return nil, errNoWebhook(name)
	}
	var id string
	if err == nil {
		id, err = d.verifier.Verify(header, body, time.Now())
	}
	switch {
	case errors.Is(err, webhook.ErrUnsigned):
		return nil, entity.Errorf(entity.Unauthenticated, "%v", err)
	case err != nil: // it names files, and the caller may be anybody
		return nil, entity.Errorf(entity.NotExecuted, `the source does not work on this node: "writ sources check" says why`)
	case stored.GetPaused():
		return nil, entity.Errorf(entity.NotExecuted, "the source is paused").Retry(time.Minute)
	}
	record := connectors.Record{Name: "webhook " + id, Body: body}
	res, p, err := s.send(ctx, d, name+":"+id, record)
	if unreadable(err) {
		p = problem(record.Name, body, err)
	}
	if p == nil {
		return res, err
	}
	// Listed before the sender hears of it, and by its key only once.
	key := fmt.Sprintf("%t:%x", p.GetRejected(), sha256.Sum256([]byte(id)))
	if unlisted := s.submit(ctx, d.intake, key, p); unlisted != nil && entity.ReasonOf(unlisted) != entity.KeyReused {
		return nil, unlisted
	}
	return res, err
}

// send sends the command of a webhook. There is a problem if it is rejected.
func (s *Sources) send(ctx context.Context, d *definition, key string, record connectors.Record) (*writv1.SubmitResponse, *sourcev1.Problem, error) {
	leave, err := s.cfg.Service.Admit(commandjson.Cost(record.Body))
	if err != nil {
		return nil, nil, err
	}
	c, err := d.translate(record, s.cfg.Limits)
	leave()
	if err != nil {
		return nil, nil, entity.Errorf(entity.Invalid, "%v", err)
	}
	if c == nil {
		return nil, nil, nil
	}
	res, err := s.cfg.Service.SubmitAs(ctx, d.intake.Tenant, &writv1.SubmitRequest{
		Entity: &writv1.EntityRef{Kind: c.GetKind(), Id: c.GetId()}, IdempotencyKey: key, Command: c.GetCommand(),
	})
	if entity.ReasonOf(err) == entity.Cancelled { // its status, 410, would make the sender stop for good
		err = entity.Errorf(entity.Invalid, "its key was cancelled")
	}
	if e, ok := errors.AsType[*entity.Error](err); ok && e.Details[entity.WaitsFor] != "" {
		// 503, after which senders try again, and without the entity's words: they are a third party.
		err = entity.Errorf(entity.NotExecuted, "the entity cannot take it yet").Retry(e.RetryAfter)
	}
	if rejection := gateway.RejectionOf(res); rejection != nil {
		return res, rejected(c, rejection), nil
	}
	return res, nil, err
}

// unreadable reports whether a webhook is refused for what it holds.
func unreadable(err error) bool {
	reason := entity.ReasonOf(err)
	return reason == entity.Invalid || reason == entity.TooLarge || reason == entity.KeyReused
}
