package testruntime

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"time"

	"writ/actors/entitytest"
	"writ/base/model"
	"writ/base/rpc"
	"writ/base/syncutil"
	"writ/internal/api/httpapi"
)

// patience is how long a request is repeated in virtual time. It is the default timeout of the libraries' clients.
const patience = time.Minute

func sendWebhook(w *entitytest.World, req *frame) error {
	body, err := req.bytes(req.Body)
	if err != nil {
		return err
	}
	var headers []string
	for name, value := range req.Headers {
		headers = append(headers, name+": "+value)
	}
	return w.Webhook(req.Kind, req.ID, string(body), headers...)
}

// serveHTTP passes a request of a library's client to the real HTTP API. It makes the client's retries too, because the
// virtual clock would stand still while the client pauses.
func (s *session) serveHTTP(ctx context.Context, w *entitytest.World, req, done *frame) error {
	body, err := req.bytes(req.Body)
	if err != nil {
		return err
	}
	cfg := httpapi.Config{Limits: rpc.DefaultLimits()}
	cfg.Service, cfg.Catalog, cfg.Registry = s.driver.Services(w)
	api := httpapi.New(cfg).Server(httpapi.Port{Commands: true}).Handler
	for began := time.Now(); ; {
		r, err := http.NewRequestWithContext(ctx, req.Method, "http://localhost"+req.Path, bytes.NewReader(body))
		if err != nil {
			return err
		}
		if path, _, _ := strings.Cut(req.Path, "?"); strings.HasSuffix(path, ":watch") {
			return errors.New(`the client of a Runtime cannot watch changes: test that against "writ dev"`)
		}
		for name, value := range req.Headers {
			r.Header.Set(name, value)
		}
		response := httptest.NewRecorder()
		api.ServeHTTP(response, r)
		pause, retries := retryAfter(response)
		if retries && time.Since(began)+pause < patience && syncutil.Sleep(ctx, pause) {
			continue
		}
		done.Status, done.Body, done.Headers = response.Code, done.add(response.Body.Bytes()), map[string]string{}
		for name := range response.Header() {
			done.Headers[name] = response.Header().Get(name)
		}
		return nil
	}
}

// retryAfter reports whether a client would repeat a request, and after what pause. The response to a batch has a line
// for each command, and their keys make it safe to repeat them all.
func retryAfter(response *httptest.ResponseRecorder) (pause time.Duration, retries bool) {
	transient := []model.Reason{model.NotExecuted, model.Overloaded, model.NotYet, model.OutcomeUnknown, model.InFlight}
	seconds, _ := strconv.Atoi(response.Header().Get("Retry-After")) // it may be absent
	for line := range bytes.Lines(response.Body.Bytes()) {
		var problem struct {
			Reason     model.Reason `json:"reason"`
			Rejected   bool         `json:"rejected"`
			RetryAfter float64      `json:"retry_after"`
		}
		_ = json.Unmarshal(line, &problem) // any other line is final
		if !problem.Rejected && slices.Contains(transient, problem.Reason) {
			pause, retries = max(pause, time.Duration(problem.RetryAfter*float64(time.Second))), true
		}
	}
	return max(100*time.Millisecond, pause, time.Duration(seconds)*time.Second), retries
}
