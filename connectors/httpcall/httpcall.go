// Package httpcall is the connector "http": it calls an API that recognizes a repeated request
// by its idempotency key, and returns the response to the emitter.
package httpcall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"writ/base/httponce"
	"writ/connectors"
	"writ/connectors/internal/web"
)

type settings struct {
	web.Endpoint
	KeyHeader      string              `json:"key_header"`
	KeyQuoted      bool                `json:"key_quoted"`
	KeyWindow      connectors.Duration `json:"key_window"`
	ReplayedHeader string              `json:"replayed_header"`
	Unknown        string              `json:"unknown"`
	Declined       []int               `json:"declined"`
}

type caller struct {
	settings
	*web.Client
	secrets connectors.Secrets
	// legacy selects the defaults from before format 4: every 4xx status that is not retried counts as the
	// receiver's final refusal, and 409 always means that the outcome is unknown.
	legacy bool
}

// These headers mark a response as the replay of an earlier one. Stripe uses the first spelling, and Writ's
// own API uses the second.
const (
	replayedHeader    = "Idempotent-Replayed"
	replayedHeaderAlt = "Idempotency-Replayed"
)

// Open implements [connectors.Open].
func Open(object []byte, secrets connectors.Secrets) (connectors.Connector, error) {
	s := settings{KeyHeader: "Idempotency-Key", ReplayedHeader: replayedHeader, Unknown: "repeat"}
	if err := connectors.Decode(object, &s); err != nil {
		return nil, err
	}
	if err := errors.Join(s.Init(s.KeyHeader), connectors.OneOf("unknown", s.Unknown, "repeat", "park")); err != nil {
		return nil, err
	}
	switch {
	case slices.ContainsFunc(s.Declined, func(status int) bool { return status/100 != 4 || unread(status) }):
		return nil, errors.New(`"declined": list statuses from 400 to 499, except 401, 407, 408, 425 and 429, which are always retried`)
	case !httpguts.ValidHeaderFieldName(s.KeyHeader) || !httpguts.ValidHeaderFieldName(s.ReplayedHeader):
		return nil, errors.New(`"key_header" and "replayed_header" are names of headers: letters, digits and "-"`)
	case s.Unknown == "repeat" && s.KeyWindow == 0:
		return nil, errors.New(`"key_window" is missing: how long the receiver remembers a key, such as "24h"; if it knows no keys, write "unknown": "park"`)
	case s.Unknown == "park" && s.KeyWindow != 0:
		return nil, errors.New(`"unknown": "park" repeats no call, so "key_window" would mean nothing: leave one of them out`)
	}
	// Reuse connections only if calls may be repeated, which requires that the receiver remembers idempotency
	// keys (KeyWindow). The receiver can close an idle connection just as a request is sent on it, which
	// leaves the outcome unknown. If that call could not be repeated, its lane would be parked until an
	// operator decided the outcome.
	return &caller{settings: s, Client: web.NewClient(s.KeyWindow > 0, s.Certificates, secrets), secrets: secrets}, nil
}

// UseLegacyDefaults implements [connectors.Legacy].
func (c *caller) UseLegacyDefaults() []string {
	c.legacy = c.Declined == nil
	if !c.legacy {
		return nil
	}
	return []string{`a 404 or 405 from a wrong URL counts as declined by the receiver: list the statuses that mean that, such as "declined": [400, 402, 409, 422]`}
}

// Exposure implements [connectors.CredentialSender].
func (c *caller) Exposure() error { return c.ExposureWith(c.secrets) }

func (c *caller) Promise() connectors.Promise {
	p := c.Endpoint.Promise()
	p.OpenMark, p.KeyWindow = true, time.Duration(c.KeyWindow)
	p.SendsKey, p.Tuning = true, []string{"timeout", "key_window", "unknown", "declined", "replayed_header", "ca"}
	p.Duplicates = fmt.Sprintf("the receiver stops duplicates by %s for %v; after that an unknown outcome parks its lane", c.KeyHeader, p.KeyWindow)
	if c.KeyWindow == 0 {
		p.Duplicates = "at most once: an unknown outcome parks its lane"
	}
	return p
}

func (c *caller) Check(ctx context.Context) error { return c.Endpoint.Check(ctx, c.secrets, c.Client) }

func (c *caller) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	return connectors.OneByOne(ctx, events, func(e *connectors.Event) connectors.Result {
		r, err := c.Request(ctx, c.secrets, e.Body)
		if err != nil {
			return connectors.Trouble.Because("%v", err)
		}
		if err := c.Apply(r, e); err != nil {
			return connectors.Unfit(err)
		}
		key := cmp.Or(e.IdempotencyKey, e.ID)
		if c.KeyQuoted {
			key = `"` + key + `"`
		}
		r.Header.Set(c.KeyHeader, key)
		// If net/http repeated the request by itself, the sink would not count that attempt, or check that the
		// receiver still remembers the key (KeyWindow).
		r.Request = r.WithContext(httponce.Context(r.Context()))
		reply, failure := c.Do(r)
		if reply == nil {
			return failure
		}
		return c.classify(reply, e.InDoubt)
	})
}

func (c *caller) classify(reply *web.Reply, inDoubt bool) connectors.Result {
	flag := strings.ToLower(reply.Headers[strings.ToLower(c.ReplayedHeader)])
	if flag == "" && c.ReplayedHeader == replayedHeader {
		flag = strings.ToLower(reply.Headers[strings.ToLower(replayedHeaderAlt)])
	}
	reply.Replayed = flag == "true" || flag == "1" || flag == "?1"
	status, retry := reply.Status, reply.Headers["stripe-should-retry"]
	again := retry == "true" || reply.Headers["retry-after"] != ""
	switch {
	case reply.Broken && c.KeyWindow > 0: // a retry fetches the complete answer
		return connectors.Unknown.Because("the answer broke off after its status, %d", status)
	case reply.OK() && reply.Replayed:
		return connectors.Result{Outcome: connectors.Replayed, Answer: &reply.Answer}
	case reply.OK():
		return connectors.Result{Outcome: connectors.Taken, Answer: &reply.Answer}
	case status >= 500, status < 200, status == http.StatusFound, status == http.StatusSeeOther:
		// Report an unknown outcome, because these statuses can occur after the call has taken effect. Park
		// the lane if the receiver has stored this response or forbids a retry, because retrying would not
		// change the answer.
		result := reply.Failure(connectors.Unknown)
		result.Park = reply.Replayed || retry == "false"
		return result
	case reply.Replayed: // a replayed response is the outcome of the first attempt, whatever its status
	case status == http.StatusConflict && c.KeyWindow > 0 && retry != "false" && (inDoubt || again || c.legacy):
		return reply.Failure(connectors.Unknown) // a request with this key may still be running
	case unread(status), retry == "true", status < 400, status == http.StatusForbidden && !slices.Contains(c.Declined, status),
		again && retry != "false" && !c.legacy && (status == http.StatusConflict || !c.declines(status)):
		// The receiver turned the request away before it looked up the idempotency key, so retry. Reporting
		// the call as declined would tell the emitter that the call had no effect, but an earlier attempt may
		// have succeeded.
		return reply.Failure(connectors.Trouble)
	}
	result := reply.Failure(connectors.Refused)
	if !c.declines(status) {
		result.Reason = fmt.Sprintf(`%s (check "url", or add %d to "declined" if it is the receiver's decision)`, result.Reason[:min(len(result.Reason), 300)], status)
		return result.Misconfigured()
	}
	result.Answer = &reply.Answer
	return result
}

// unread reports whether a status means that the receiver did not process the request.
func unread(status int) bool {
	return slices.Contains([]int{
		http.StatusUnauthorized, http.StatusProxyAuthRequired, http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests,
	}, status)
}

// declines reports whether a status means that the receiver has examined the event and refused it. Other
// error statuses can come from a wrong URL, a proxy or a retired API version.
func (c *caller) declines(status int) bool {
	if c.Declined != nil {
		return slices.Contains(c.Declined, status)
	}
	return c.legacy || slices.Contains([]int{
		http.StatusBadRequest, http.StatusPaymentRequired, http.StatusConflict, http.StatusPreconditionFailed, http.StatusUnprocessableEntity,
	}, status)
}
