package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/connectors"
)

// provider is a token endpoint, and a client of it whose time a test can advance.
type provider struct {
	t        *testing.T
	client   OAuthClient
	secret   string
	requests atomic.Int32
	// refuse answers a request unless it should get a token.
	refuse atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

func newProvider(t *testing.T, refuse func(http.ResponseWriter, *http.Request) bool) *provider {
	t.Helper()
	p := &provider{t: t, secret: "first"}
	p.refuse.Store(&refuse)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p.requests.Add(1)
		w.Header().Set("Content-Type", "application/json")
		if !(*p.refuse.Load())(w, r) {
			_, _ = fmt.Fprint(w, `{"access_token": "t", "token_type": "Bearer", "expires_in": 1}`) // too short to be kept
		}
	}))
	t.Cleanup(server.Close)
	if err := json.Unmarshal(fmt.Appendf(nil, `{"token_url": %q, "client_id": "a", "client_secret": "secret:s"}`, server.URL), &p.client); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *provider) token() error {
	_, err := p.client.Token(p.t.Context(), func(string) (string, error) { return p.secret, nil }, connectors.Certificates{})
	return err
}

// callFor asks for a token once per second, and returns the number of requests that the provider has got.
func (p *provider) callFor(d time.Duration) int32 {
	for range d / time.Second {
		_ = p.token()
		g := <-p.client.cache
		g.outage.since, g.outage.due = g.outage.since.Add(-time.Second), g.outage.due.Add(-time.Second)
		p.client.cache <- g
	}
	return p.requests.Swap(0)
}

func answer(w http.ResponseWriter, status int, code string) bool {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, `{"error": %q}`, code)
	return true
}

func TestRetryAfterIsObeyedUntilTheSecretChanges(t *testing.T) {
	t.Parallel()
	p := newProvider(t, func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Retry-After", "600")
		return answer(w, http.StatusTooManyRequests, "slow_down")
	})
	if got := p.callFor(15 * time.Minute); got != 2 {
		t.Errorf("%d requests in 15 minutes", got)
	}
	p.secret = "second"
	if err := p.token(); p.requests.Load() != 1 || !strings.Contains(fmt.Sprint(err), "slow_down") {
		t.Errorf("a new secret gives %d requests, and %v", p.requests.Load(), err)
	}
}

func TestPausesGrowAndEndSoonAfterAShortOutage(t *testing.T) {
	t.Parallel()
	down := func(w http.ResponseWriter, _ *http.Request) bool {
		return answer(w, http.StatusServiceUnavailable, "down")
	}
	p := newProvider(t, down)
	if got := p.callFor(2 * time.Minute); got > 16 {
		t.Errorf("%d requests in two minutes", got)
	}
	p.refuse.Store(new(func(http.ResponseWriter, *http.Request) bool { return false }))
	p.callFor(15 * time.Second)
	if err := p.token(); err != nil {
		t.Error(err)
	}
	p.refuse.Store(&down)
	p.callFor(time.Hour)
	if got := p.callFor(time.Hour); got > 13 {
		t.Errorf("%d requests in the second hour", got)
	}
}

func TestFailuresThatAreFarApartAreTwoOutages(t *testing.T) {
	hourAgo := time.Now().Add(-time.Hour)
	o := outage{failures: 1, since: hourAgo, due: hourAgo.Add(firstPause)}
	o.extend("down", 0)
	if pause := time.Until(o.due); pause > shortPause {
		t.Errorf("the second failure pauses the sink for %v", pause)
	}
}

func TestLoginStyles(t *testing.T) {
	t.Parallel()
	only := func(header bool) func(http.ResponseWriter, *http.Request) bool {
		return func(w http.ResponseWriter, r *http.Request) bool {
			return (r.Header.Get("Authorization") != "") != header && answer(w, http.StatusUnauthorized, "invalid_client")
		}
	}
	p := newProvider(t, only(false))
	if got := p.callFor(10 * time.Second); got != 11 || p.token() != nil {
		t.Errorf("%d requests for ten tokens with the secret in the body", got)
	}
	p.refuse.Store(new(only(true)))
	p.callFor(2 * time.Second)
	if err := p.token(); err != nil {
		t.Errorf("after the provider has changed its style: %v", err)
	}

	p = newProvider(t, func(w http.ResponseWriter, r *http.Request) bool {
		return only(true)(w, r) || answer(w, http.StatusBadRequest, "invalid_scope")
	})
	if err := p.token(); !strings.Contains(fmt.Sprint(err), "invalid_scope") {
		t.Errorf("the real error is hidden: %v", err)
	}
}
