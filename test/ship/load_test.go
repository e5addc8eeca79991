package ship_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

const accounts = 32

// load deposits into accounts through the Service, and keeps its own record of the acknowledgements.
type load struct {
	client   *http.Client
	token    string
	sent     int
	balances [accounts]int
}

func newLoad(t *testing.T, sh *shell) *load {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(sh.run(t, "cat ca.crt")))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	return &load{client: &http.Client{Transport: transport, Timeout: 5 * time.Second}, token: sh.run(t, "cat admin.token")}
}

// during sends deposits while a function runs, and then checks that each has taken effect once.
func (l *load) during(t *testing.T, run func()) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var sender sync.WaitGroup
	defer sender.Wait()
	defer stop()
	sender.Go(func() {
		for pace := time.Tick(200 * time.Millisecond); ctx.Err() == nil || l.sent < accounts; <-pace {
			l.sent++
			account := l.sent % accounts
			if _, err := l.call(http.MethodPost, fmt.Sprint(account, "/Deposit"), `{"amount_minor": 1, "currency": "EUR"}`); err != nil {
				t.Error(err)
				return
			}
			l.balances[account]++
		}
	})
	run()
	stop()
	sender.Wait()
	l.verify(t)
}

func (l *load) verify(t *testing.T) {
	t.Helper()
	for account, want := range l.balances {
		body, err := l.call(http.MethodGet, fmt.Sprint(account), "")
		check(t, err)
		var got struct {
			State struct {
				Amount int `json:"amount_minor,string"`
			}
		}
		check(t, json.Unmarshal(body, &got))
		if got.State.Amount != want {
			t.Errorf("account %d has %d deposits, and %d were acknowledged", account, got.State.Amount, want)
		}
	}
	t.Logf("checked %d acknowledged deposits", l.sent)
}

// call repeats a request under the same key, as a client must, for up to a minute.
func (l *load) call(method, path, body string) ([]byte, error) {
	deadline := time.Now().Add(time.Minute)
	for pace := time.Tick(300 * time.Millisecond); ; <-pace {
		answer, err := l.attempt(method, path, body)
		if err == nil || time.Now().After(deadline) {
			return answer, err
		}
	}
}

func (l *load) attempt(method, path, body string) ([]byte, error) {
	req, err := http.NewRequest(method, "https://writ:7404/v1/account/"+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+l.token)
	if method == http.MethodPost {
		req.Header.Set("Idempotency-Key", fmt.Sprint("deposit-", l.sent))
	}
	res, err := l.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	answer, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, res.Status, answer)
	}
	return answer, err
}
