package httpapi_test

import (
	"context"
	"errors"
	"log/slog"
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
)

// leader gives the answers that a real one gives only by chance. All others are tested
// with a node, in cmd/node/node.
type leader map[string]error

func (l leader) Route(_ context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	if req.GetSubmit() == nil {
		return nil, model.Errorf(model.NotExecuted, "no leader")
	}
	if req.GetSubmit().GetNoWait() {
		return nil, model.Errorf(model.InFlight, "not yet")
	}
	return nil, l[req.GetSubmit().GetEntity().GetId()]
}

func TestUnknownIsSaidToBeUnknown(t *testing.T) {
	t.Parallel()
	registry, err := model.NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	service, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Credentials: auth.OpenCredentials(), Limits: rpc.DefaultLimits(), Logger: slog.New(slog.DiscardHandler),
		Forwarder: leader{
			"o|l/d": model.Errorf(model.Expired, "forgotten"), "lost": model.Errorf(model.OutcomeUnknown, "lost"),
			"late": context.DeadlineExceeded, "bug": errors.New("internals"),
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	server := httpapi.New(httpapi.Config{Service: service, Registry: registry, Limits: rpc.DefaultLimits()}).Server(httpapi.Port{Commands: true})
	for path, status := range map[string]int{
		"a/Deposit?no_wait=true": 409, "o|l%2Fd/Deposit": 410, "lost/Deposit": 504, "late/Deposit": 504, "bug/Deposit": 504,
		"a/Deposit/cancel": 503, "a/Deposit/outcome": 405,
	} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://localhost/v1/account/"+path, strings.NewReader("{}"))
		r.Header.Set("Idempotency-Key", "1")
		server.Handler.ServeHTTP(w, r)
		if body := w.Body.String(); w.Code != status || !strings.Contains(body, `"executed":"unknown"`) || strings.Contains(body, "internals") {
			t.Errorf("%s: %d %s; want %d and an unknown outcome", path, w.Code, body, status)
		}
	}
}
