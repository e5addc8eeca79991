package httpapi_test

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/httpapi"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// revoker executes a command, and removes its token meanwhile.
type revoker struct{ *auth.Credentials }

func (r revoker) Route(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: &writv1.SubmitResponse{Version: 1}}}, r.Use([]byte(`{"other": "a"}`))
}

// The client sends its whole request before it reads, as Python's does.
func TestRefusalsReachASimpleClient(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	registry, err := model.NewRegistry(account.Kinds()...)
	check(err)
	credentials, err := auth.ParseCredentials([]byte(`{"token": "a"}`))
	check(err)
	service, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Credentials: credentials, Limits: rpc.DefaultLimits(), Logger: slog.New(slog.DiscardHandler), Forwarder: revoker{credentials},
	})
	check(err)
	server := httptest.NewServer(httpapi.New(httpapi.Config{Service: service, Registry: registry, Limits: rpc.DefaultLimits()}).Server(httpapi.Port{Commands: true}).Handler)
	defer server.Close()
	for _, tt := range []struct{ body, reason string }{{strings.Repeat(" ", 30<<20), "TOO_LARGE"}, {"{}", "OUTCOME_UNKNOWN"}} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		check(err)
		_, err = fmt.Fprintf(conn, "POST /v1/account/a/Deposit HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer token\r\nIdempotency-Key: k\r\nContent-Length: %d\r\n\r\n%s", len(tt.body), tt.body)
		check(err)
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		check(err)
		var problem struct{ Reason string }
		if err := json.NewDecoder(res.Body).Decode(&problem); err != nil || problem.Reason != tt.reason {
			t.Errorf("got %s %q (%v), want %s", res.Status, problem.Reason, err, tt.reason)
		}
		check(errors.Join(res.Body.Close(), conn.Close()))
	}
}
