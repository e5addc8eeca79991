// Package webhook is the connector "webhook": it posts events over HTTP, with the ids and signatures that the
// Standard Webhooks specification defines. It can also format them as CloudEvents.
package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"time"

	"writ/base/credential"
	"writ/connectors"
	"writ/connectors/internal/web"
)

type settings struct {
	web.Endpoint
	Secret      connectors.Secret   `json:"secret"`
	CloudEvents bool                `json:"cloudevents"`
	RetryFor    connectors.Duration `json:"retry_for"`
}

type sender struct {
	settings
	*web.Client
	secrets connectors.Secrets
}

// Open implements [connectors.Open].
func Open(object []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	var s settings
	if err := connectors.Decode(object, &s); err != nil {
		return nil, err
	}
	if err := s.Init("Webhook-Id", "Webhook-Timestamp", "Webhook-Signature"); err != nil {
		return nil, err
	}
	return &sender{s, web.NewClient(true, s.Certificates, secrets), secrets}, nil
}

// Exposure implements [connectors.CredentialSender].
func (s *sender) Exposure() error { return s.ExposureWith(s.secrets) }

func (s *sender) Promise() connectors.Promise {
	p := s.Endpoint.Promise(s.Secret)
	p.RetryFor = s.RetryFor.Or(72 * time.Hour)
	p.Duplicates = "at least once: the receiver must drop duplicates by webhook-id"
	return p
}

func (s *sender) Check(ctx context.Context) error {
	if _, err := s.keys(); err != nil {
		return err
	}
	return s.Endpoint.Check(ctx, s.secrets, s.Client)
}

// keys returns the signing key and, during a rotation, the previous key.
func (s *sender) keys() (keys [][]byte, err error) {
	if s.Secret == "" {
		return nil, nil
	}
	for _, name := range []connectors.Secret{s.Secret, s.Secret + ".old"} {
		secret, err := name.Read(s.secrets)
		if name != s.Secret && errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return nil, err
		}
		key, err := credential.WebhookKey(secret)
		if err != nil {
			return nil, fmt.Errorf("the secret %s: %w", name, err)
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func (s *sender) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	keys, err := s.keys()
	if err != nil {
		return []connectors.Result{connectors.Trouble.Because("%v", err)}
	}
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		body := e.Body
		if !s.CloudEvents && !e.IsRequest() {
			body = envelope(e)
		}
		r, err := s.Request(ctx, s.secrets, body)
		if err != nil {
			return connectors.Trouble.Because("%v", err)
		}
		if err := s.Apply(r, e); err != nil {
			return connectors.Unfit(err)
		}
		if s.CloudEvents {
			describe(r.Header, e)
		}
		if e.IdempotencyKey != "" {
			r.Header.Set(connectors.KeyHeader, e.IdempotencyKey)
		}
		sign(r.Header, keys, e.ID, body, connectors.SigningTime(ctx))
		reply, failure := s.Do(r)
		if reply == nil {
			return failure
		}
		return classify(reply)
	})
}

// envelope wraps an event's body with its type and origin. These belong in the body because headers are not
// signed.
func envelope(e *connectors.Event) []byte {
	key, _ := json.Marshal(e.Key) // cannot fail; the other strings are plain ASCII
	return fmt.Appendf(nil, `{"type":%q,"timestamp":%q,"source":%q,"key":%s,"epoch":%d,"sequence":%d,"data":%s}`,
		e.Type, e.Time.UTC().Format(time.RFC3339Nano), e.Source(), key, e.Epoch, e.Sequence, e.Body)
}

// describe sets the Ce-* headers that describe an event in the binary mode of CloudEvents. That mode requires
// header values to be percent-encoded.
func describe(h http.Header, e *connectors.Event) {
	h.Set("Ce-Specversion", "1.0")
	h.Set("Ce-Id", e.ID)
	h.Set("Ce-Type", e.Type)
	h.Set("Ce-Source", "/"+connectors.Escape(e.Source(), "./"))
	h.Set("Ce-Subject", connectors.Escape(e.Key, "./:@"))
	h.Set("Ce-Time", e.Time.UTC().Format(time.RFC3339Nano))
	h.Set("Ce-Sequence", e.Position())
}

func sign(h http.Header, keys [][]byte, id string, body []byte, at time.Time) {
	now := strconv.FormatInt(at.Unix(), 10) // the time of this attempt, because receivers refuse old timestamps
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", now)
	var signatures []string
	for _, key := range keys {
		signatures = append(signatures, credential.WebhookSignature(key, id, now, body))
	}
	if len(signatures) > 0 {
		h.Set("Webhook-Signature", strings.Join(signatures, " "))
	}
}

func classify(reply *web.Reply) connectors.Result {
	switch {
	case reply.OK():
		return connectors.Result{Outcome: connectors.Taken, Answer: &reply.Answer}
	case reply.Status == http.StatusGone:
		return reply.Failure(connectors.Refused).Misconfigured()
	case reply.Status >= 500:
		return reply.Failure(connectors.Unknown)
	}
	return reply.Failure(connectors.Trouble)
}
