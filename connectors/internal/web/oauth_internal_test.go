package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"writ/connectors"
)

func TestRejectedTokensAreReplacedWithBackoff(t *testing.T) {
	t.Parallel()
	var issued atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"access_token": "t%d", "token_type": "Bearer"}`, issued.Add(1))
	}))
	defer provider.Close()
	var c OAuthClient
	if err := json.Unmarshal(fmt.Appendf(nil, `{"token_url": %q, "client_id": "a", "client_secret": "secret:s"}`, provider.URL), &c); err != nil {
		t.Fatal(err)
	}
	secret := "first"
	token := func() string {
		token, err := c.Token(t.Context(), func(string) (string, error) { return secret, nil }, connectors.Certificates{})
		if err != nil {
			t.Fatal(err)
		}
		return token
	}
	age := func(d time.Duration) {
		g := <-c.cache
		g.issued = g.issued.Add(-d)
		if !g.rejected.IsZero() {
			g.rejected = g.rejected.Add(-d)
		}
		c.cache <- g
	}
	expect := func(what string, want int32) {
		t.Helper()
		if got := issued.Swap(0); got != want {
			t.Errorf("%s: %d tokens were requested, want %d", what, got, want)
		}
	}

	for range 3 * 360 {
		c.Rejected(token())
		age(10 * time.Second)
	}
	expect("three hours of rejections", 10)

	secret = "second"
	token()
	expect("a new secret", 1)

	for range 5 { // the tokens expire without saying when
		c.Rejected("an earlier token")
		age(2 * time.Minute)
		c.Rejected(token())
		token()
	}
	expect("tokens that worked for a while", 5)
}
