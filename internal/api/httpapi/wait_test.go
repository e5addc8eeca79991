package httpapi_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/httpapi"
	nodev1 "writ/proto/writ/node/v1"
)

// waiter is a leader whose commands wait until their context ends. It reports how long each may wait.
type waiter chan time.Duration

func (w waiter) Route(ctx context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	deadline, _ := ctx.Deadline()
	w <- time.Until(deadline)
	<-ctx.Done()
	return nil, ctx.Err()
}

// serveWaiter serves the API, and returns a function that sends a command and returns the status and the body.
func serveWaiter(t *testing.T, w waiter) (api *httpapi.API, server *http.Server, post func(query string) string) {
	t.Helper()
	registry, err := model.NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	service, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Credentials: auth.OpenCredentials(), Limits: rpc.DefaultLimits(),
		Logger: slog.New(slog.DiscardHandler), Forwarder: w,
	})
	if err != nil {
		t.Fatal(err)
	}
	api = httpapi.New(httpapi.Config{Service: service, Registry: registry, Limits: rpc.DefaultLimits()})
	ts := httptest.NewUnstartedServer(nil)
	ts.Config = api.Server(httpapi.Port{Commands: true})
	ts.Start()
	t.Cleanup(ts.Close)
	return api, ts.Config, func(query string) string {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, ts.URL+"/v1/account/a/Deposit?"+query, strings.NewReader("{}"))
		req.Header.Set("Idempotency-Key", "1")
		res, err := ts.Client().Do(req)
		if err != nil {
			return err.Error()
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body)
		return fmt.Sprint(res.StatusCode, " ", string(body))
	}
}

func isUnknown(answer string) bool {
	return strings.HasPrefix(answer, "504 ") && strings.Contains(answer, `"executed":"unknown"`)
}

func TestWaitParameterLimitsTheCall(t *testing.T) {
	t.Parallel()
	w := make(waiter, 1)
	_, _, post := serveWaiter(t, w)
	if answer := post("wait=100ms"); !isUnknown(answer) || <-w > 100*time.Millisecond {
		t.Errorf("with a short wait: %s", answer)
	}
	for _, query := range []string{"wait=5", "wait=0s", "wait=31s", "wait=-1s", "wait=1s&no_wait=true"} {
		if answer := post(query); !strings.HasPrefix(answer, "400 ") || !strings.Contains(answer, "wait") {
			t.Errorf("%s: %s", query, answer)
		}
	}
}

func TestWaitingCallsAreAnsweredAtShutdown(t *testing.T) {
	t.Parallel()
	const calls = 6
	w, answers := make(waiter), make(chan string, calls)
	api, server, post := serveWaiter(t, w)
	for range calls {
		go func() { answers <- post("") }()
		<-w
	}
	over, cancel := context.WithCancel(t.Context())
	cancel()
	api.Drain(over, func() { _ = server.Close() })
	_ = server.Close()
	for range calls {
		if answer := <-answers; !isUnknown(answer) {
			t.Errorf("a waiting call got %s", answer)
		}
	}
}
