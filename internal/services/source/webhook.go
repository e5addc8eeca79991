package source

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/commandjson"
	"writ/base/metastate"
	"writ/base/model"
	"writ/base/rpc"
	"writ/connectors"
	"writ/connectors/webhook"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

// Receive verifies a webhook and submits its command. Both results are nil if the source ignores the webhook.
// After an error, the sender is expected to retry, unless it is GitHub.
func (s *Sources) Receive(ctx context.Context, name string, header http.Header, body []byte) (*writv1.SubmitResponse, error) {
	state := s.cfg.Meta()
	if state == nil {
		s.CountRefusal(name, notServing)
		return nil, errStarting()
	}
	if state.GetSources()[name] == nil {
		s.CountRefusal(name, undefined)
		if s.Declarations()[name] != "" {
			// The source is declared in code but not defined yet. Return a temporary error, so that the
			// sender keeps retrying.
			return nil, model.Errorf(model.NotExecuted, "the source is not defined yet").Retry(time.Minute)
		}
		return nil, errNoWebhook(name)
	}
	res, outcome, err := s.receive(ctx, state, name, header, body)
	s.count(name, cmp.Or(outcome, webhookOutcome(res, err)))
	if e, ok := errors.AsType[*model.Error](err); ok && e.Details[model.WaitsFor] != "" {
		// The handler has returned NotYet. Answer with 503, which senders retry. Omit the handler's message,
		// because the sender is a third party.
		err = model.Errorf(model.NotExecuted, "the entity cannot take it yet").Retry(e.RetryAfter)
	}
	return res, err
}

func errNoWebhook(name string) error {
	return model.Errorf(model.Denied, "there is no source of webhooks named %.64q", name)
}

// receive also returns the outcome for the metric, if the response and the error do not show it.
func (s *Sources) receive(ctx context.Context, state *nodev1.MetaState, name string, header http.Header, body []byte) (_ *writv1.SubmitResponse, outcome string, _ error) {
	d, err := s.definition(state, name)
	if d.system != "webhook" {
		return nil, "", errNoWebhook(name)
	}
	var id string
	if err == nil {
		id, err = d.verifier.Verify(header, body, s.cfg.Clock())
	}
	switch {
	case errors.Is(err, webhook.ErrUnsigned):
		return nil, "", model.Errorf(model.Unauthenticated, "%v", err)
	case err != nil: // hide the error from the unauthenticated caller, because it contains file names
		return nil, "", model.Errorf(model.NotExecuted, `the source does not work on this node: "writ sources check" says why`)
	}
	record := connectors.Record{Name: webhookPrefix + id, Body: body, Headers: d.headers(header)}
	if state.GetSources()[name].GetPaused() {
		err := model.Errorf(model.NotExecuted, "the source is paused").Retry(time.Minute)
		if d.sendsOnce() {
			outcome = s.listPaused(ctx, d, id, record, err)
		}
		return nil, outcome, err
	}
	if d.sendsOnce() {
		return s.receiveOnce(ctx, d, id, record)
	}
	h, err := s.deliverInOrder(ctx, d, id, record)
	if err != nil {
		s.holdIfUnreached(ctx, d, id, record, err)
		return nil, "", err
	}
	// Update the list of problems before answering. If that fails, the sender gets an error and retries.
	reply, err := s.report(ctx, d, h)
	if err != nil {
		return nil, "", h.errUnreported()
	}
	res, err := h.response(reply)
	return res, "", err
}

// sendsOnce reports whether the source's sender never retries a webhook.
func (d *definition) sendsOnce() bool {
	return d.verifier != nil && d.verifier.Signature == "github"
}

// report tells the source's intake what has become of a webhook.
func (s *Sources) report(ctx context.Context, d *definition, h *hook) (*sourcev1.ReportReply, error) {
	reply := &sourcev1.ReportReply{}
	return reply, s.submit(ctx, d.intake, h.report, reply)
}

// response returns what the webhook's sender gets, given the intake's reply to the report.
func (h *hook) response(reply *sourcev1.ReportReply) (*writv1.SubmitResponse, error) {
	if h.answer == nil && reply.GetExecutedBefore() {
		return &writv1.SubmitResponse{Replayed: true}, nil
	}
	return h.answer, h.refusal
}

// errUnreported returns what the webhook's sender gets if the report has failed.
func (h *hook) errUnreported() error {
	if h.answer != nil {
		return model.Errorf(model.OutcomeUnknown, "the webhook was processed, but that could not be recorded: send it again")
	}
	return model.Errorf(model.NotExecuted, "the webhook could not be recorded: send it again")
}

var credentialHeader = regexp.MustCompile(`auth|cookie|signature|hmac|token|secret|password|key|jwt|cert`)

// headers returns a webhook's headers for storing in the source's list of problems. It omits headers that may
// hold credentials, unless a route reads them.
func (d *definition) headers(h http.Header) map[string]string {
	kept := map[string]string{}
	for name := range h {
		lower := strings.ToLower(name)
		reads := func(l location) bool { return strings.EqualFold(l.header, name) }
		if reads(d.typeAt) || !credentialHeader.MatchString(lower) && !strings.EqualFold(name, d.verifier.Header) ||
			slices.ContainsFunc(d.allRoutes(), func(r *route) bool { return slices.ContainsFunc(r.locations(), reads) }) {
			kept[lower] = h[name][0]
		}
	}
	return kept
}

// hook is the result of delivering a webhook.
type hook struct {
	// The field "answer" is the entity's response to the command. The field "refusal" says why the webhook
	// could not be turned into a valid command. The webhook's sender gets one of the two, or neither if the
	// source ignores the webhook.
	answer  *writv1.SubmitResponse
	refusal error
	// command is nil unless the webhook could be read. key is its idempotency key.
	command *sourcev1.Command
	key     string
	report  *sourcev1.Report
}

// translate converts a webhook to its command, within the node's limit on memory.
func (s *Sources) translate(d *definition, record connectors.Record) (translation, error) {
	leave, err := s.cfg.Service.Admit(commandjson.EmbeddedCost(record.Body))
	if err != nil {
		return translation{}, err
	}
	defer leave()
	t, err := d.translate(record, s.cfg.Limits)
	if err != nil {
		return t, invalid(err)
	}
	return t, nil
}

// storedWebhook is [storedRecord] for a webhook.
func (s *Sources) storedWebhook(id string, record connectors.Record) *sourcev1.Record {
	stored := storedRecord(record, s.cfg.Limits)
	if stored != nil {
		stored.WebhookId = []byte(id)
	}
	return stored
}

// deliver submits the command of a webhook. It returns an error only for a temporary failure. With noWait, a pending
// reply is such a failure. storedAt is nil unless the intake holds or lists the webhook.
func (s *Sources) deliver(ctx context.Context, d *definition, id string, record connectors.Record, storedAt *timestamppb.Timestamp, noWait bool) (*hook, error) {
	t, err := s.translate(d, record)
	key, original := webhookKey(d.intake.ID, id, t.key), s.storedWebhook(id, record)
	h := &hook{key: key, report: &sourcev1.Report{Retention: d.retention, Outcome: sourcev1.Report_IGNORED, Identity: webhookIdentity(id), Key: t.scopedKey(key)}}
	if err == nil && t.route == nil {
		return h, nil
	}
	if err == nil {
		h.command = d.carried(t, record.Name)
		h.command.Original = original
		h.answer, err = s.send(ctx, d.intake, key, h.command, storedAt, noWait)
	}
	if err != nil && !unreadable(err) {
		return nil, err
	}
	h.refusal = err
	if err != nil && t.addressed {
		// The webhook cannot be turned into a valid command now, but an earlier copy may have been executed
		// before the source's routes were changed. If so, answer with that copy's outcome.
		if h.answer, err = s.earlierOutcome(ctx, d.intake.Tenant, t, key); err != nil {
			return nil, err
		}
	}
	h.describe(record, t.key != "")
	if p := h.report.GetProblem(); p != nil {
		p.Original, p.Identity, p.Key = original, h.report.GetIdentity(), h.report.GetKey()
		if p.GetConflict() {
			// A different record has already used this idempotency key. Do not store the key with the
			// problem. Otherwise a later execution of any record with that key would mark the problem as
			// resolved.
			p.Key = nil
		}
	}
	return h, nil
}

// describe sets Outcome and Problem in h.report, the message that tells the source's intake entity what
// happened to the webhook. ownKey is true if the route supplied the idempotency key. Unlike a key made from
// the webhook's id, a route's key may be the same for several webhooks.
func (h *hook) describe(record connectors.Record, ownKey bool) {
	r, refusal := h.report, h.refusal
	if h.answer != nil {
		h.refusal, r.Replayed = nil, h.answer.GetReplayed()
	}
	switch rejection := rpc.RejectionOf(h.answer); {
	case h.answer == nil:
		r.Outcome, r.Problem = sourcev1.Report_UNREADABLE, problem(record.Name, record.Body, refusal)
	case rejection != nil && h.command != nil:
		r.Outcome, r.Problem = sourcev1.Report_REJECTED, rejected(h.command, rejection)
	case rejection != nil:
		r.Outcome, r.Problem = sourcev1.Report_REJECTED, markRejected(problem(record.Name, record.Body, rejection), rejection)
	case ownKey && model.ReasonOf(refusal) == model.KeyReused:
		r.Outcome, r.Problem = sourcev1.Report_UNREADABLE, conflict(h.command)
	case ownKey && refusal != nil:
		r.Outcome, r.Problem = sourcev1.Report_UNREADABLE, problem(record.Name, record.Body, refusal)
	default:
		r.Outcome = sourcev1.Report_EXECUTED
	}
}

// webhookKey returns the command's idempotency key: SOURCE:ID, or SOURCE/KEY if the route names a key. The
// forms cannot collide, because a source's name contains neither ":" nor "/".
func webhookKey(source, id, key string) string {
	const maxKey = 255
	switch {
	case key == "":
		return source + ":" + id
	case len(source)+1+len(key) > maxKey:
		key = fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(key)))
	}
	return source + "/" + key
}

func (s *Sources) send(ctx context.Context, intake model.Ref, key string, c *sourcev1.Command, storedAt *timestamppb.Timestamp, noWait bool) (*writv1.SubmitResponse, error) {
	req := &writv1.SubmitRequest{
		Entity: &writv1.EntityRef{Kind: c.GetKind(), Id: c.GetId()}, IdempotencyKey: key, Command: c.GetCommand(), NoWait: noWait,
	}
	// The cluster before a restore may have executed what it had stored, and the sinks must learn that.
	if r := metastate.LatestRestore(s.cfg.Meta()); r != nil && storedAt.AsTime().UnixNano() <= metastate.FenceTime(r) {
		req.IssuedAt = storedAt
	}
	res, err := s.cfg.Service.SubmitAs(ctx, intake.Tenant, model.Caller{Source: intake.ID}, req)
	// Report a cancelled key as an invalid request. The usual HTTP status for a cancelled key, 410, would
	// make the sender stop permanently.
	if model.ReasonOf(err) == model.Cancelled {
		err = model.Errorf(model.Invalid, "its key was cancelled")
	}
	return res, err
}

// earlierOutcome returns the outcome that the entity has stored for a key, or nil if there is none.
func (s *Sources) earlierOutcome(ctx context.Context, tenant string, t translation, key string) (*writv1.SubmitResponse, error) {
	res, err := s.forward(ctx, &nodev1.ForwardRequest{Tenant: tenant, Call: &nodev1.ForwardRequest_Outcome{Outcome: &writv1.OutcomeRequest{
		Entity: &writv1.EntityRef{Kind: t.route.Kind, Id: t.id}, CommandType: t.route.Command, IdempotencyKeyBytes: []byte(key),
	}}})
	if unreadable(err) {
		// The idempotency key or the entity id is invalid, so no earlier command can have used it.
		return nil, nil
	}
	if err != nil || res.GetOutcome().GetState() == writv1.OutcomeResponse_IN_FLIGHT {
		return nil, model.Errorf(model.OutcomeUnknown, "it is not known whether an earlier copy of the webhook was executed: send it again")
	}
	answer := res.GetOutcome().GetOutcome()
	if answer != nil {
		answer.Replayed = true
	}
	return answer, nil
}

// unreadable reports whether a webhook was refused because of its content.
func unreadable(err error) bool {
	reason := model.ReasonOf(err)
	return reason == model.Invalid || reason == model.TooLarge || reason == model.KeyReused
}
