package sdk

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/apps/manifest"
	"writ/actors/apps/remote"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/workerproto"
	"writ/connectors"
	"writ/connectors/httpcall"
)

// httpOrder is a request that a sender is to make.
type httpOrder struct {
	Method  string            `json:"method"`
	URL     string            `json:"url"`
	Body    string            `json:"body"`
	Headers map[string]string `json:"headers"`
}

// httpSender makes one attempt at a call, and returns its outcome: "taken", "unsent" or "unknown".
type httpSender func(httpOrder) string

// TestHTTPSituations gives the three helpers for HTTP and the connector the same answers, and compares their verdicts
// with what the vendor has seen.
func TestHTTPSituations(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	dir, vendor := install(t), startScriptedVendor(t)
	python := func(way string) httpSender {
		return scriptSender(t, filepath.Join(dir, "python"), filepath.Join(dir, "send.py"), way)
	}
	senders := map[string]httpSender{
		"go":                 goSender(t, func(ctx context.Context) context.Context { return ctx }),
		"go without context": goSender(t, func(context.Context) context.Context { return t.Context() }),
		"python":             python("direct"),
		"python keyed":       python("keyed"),
		"python async":       python("async"),
		"python thread":      python("thread"),
		"typescript":         scriptSender(t, "node", filepath.Join(dir, "send.mjs")),
		"connector":          connectorSender(t, vendor.URL),
	}
	if os.Getenv("WRIT_ECOSYSTEM") != "" {
		senders["bun"] = scriptSender(t, tool(t, "bun"), filepath.Join(dir, "send.mjs"))
		senders["deno"] = scriptSender(t, tool(t, "deno"), "-A", "--node-modules-dir=manual", filepath.Join(dir, "send.mjs"))
	}
	// A result is the outcome, and the methods of the requests that have arrived. The first column applies to the
	// senders whose own is empty.
	for _, c := range []struct{ request, answers, all, golang, python, connector string }{
		{request: "POST {}", answers: "200", all: "taken POST"},
		{request: "POST {}", answers: "429", all: "unsent POST"},
		{request: "POST {}", answers: "500", all: "unknown POST"},
		{request: "POST {}", answers: "drop 429", all: "unknown POST"},
		{request: "POST", answers: "drop 429", all: "unknown POST"},
		{request: "PUT {}", answers: "drop 200", all: "unknown PUT"},
		{request: "DELETE", answers: "drop 429", all: "unknown DELETE"},
		{request: "GET", answers: "drop 429", all: "unknown GET"},
		{request: "POST {}", answers: "301 200", all: "unknown POST", connector: "unsent POST"},
		{request: "DELETE", answers: "301 200", all: "unknown DELETE", connector: "unsent DELETE"},
		{request: "GET", answers: "301 200", all: "unknown GET", golang: "taken GET GET", python: "taken GET GET", connector: "unsent GET"},
		{request: "POST {}", answers: "303 200", all: "unknown POST", golang: "taken POST GET", python: "taken POST GET"},
		{request: "POST {}", answers: "302 429", all: "unknown POST", golang: "unknown POST GET", python: "unknown POST GET"},
		{request: "POST {}", answers: "303 429", all: "unknown POST", golang: "unknown POST GET", python: "unknown POST GET"},
		{request: "POST {}", answers: "303 drop 200", all: "unknown POST", golang: "unknown POST GET", python: "unknown POST GET"},
		{request: "POST {}", answers: "303>down", all: "unknown POST"},
		{request: "POST {}", answers: "303>other 200", all: "unknown POST", golang: "taken POST GET", python: "taken POST GET"},
		{request: "POST {}", answers: "307 200", all: "unknown POST", golang: "taken POST POST", connector: "unsent POST"},
		{request: "POST {}", answers: "308 429", all: "unknown POST", golang: "unsent POST POST", connector: "unsent POST"},
		{request: "POST {}", answers: "307 301 200", all: "unknown POST", golang: "unknown POST POST", connector: "unsent POST"},
		{request: "POST {}", answers: "307 drop 429", all: "unknown POST", golang: "unknown POST POST", connector: "unsent POST"},
		{request: "POST {}", answers: "307>other 200", all: "unknown POST", golang: "taken POST POST", connector: "unsent POST"},
	} {
		method, body, _ := strings.Cut(c.request, " ")
		headers := map[string]string{"Idempotency-Key": "k", "Authorization": "secret", "Cookie": "secret", "X-Api-Key": "secret"}
		order := httpOrder{method, vendor.URL + "/?secret", body, headers}
		for name, send := range senders {
			vendor.script("200")
			send(order) // it leaves a connection to reuse
			vendor.script(c.answers)
			got := send(order) + vendor.script("")
			own := map[string]string{"go": c.golang, "python": c.python, "connector": c.connector}[strings.Fields(name)[0]]
			if want := cmp.Or(own, c.all); got != want {
				t.Errorf("%s, %s answered with %s: got %q, want %q", name, c.request, c.answers, got, want)
			}
		}
	}
	senders["connector"] = connectorSender(t, vendor.down)
	for name, send := range senders {
		if got := send(httpOrder{"POST", vendor.down, "{}", map[string]string{}}); got != "unsent" {
			t.Errorf("%s, without a connection: got %q", name, got)
		}
	}
}

// scriptedVendor gives prepared answers. An answer is "drop" or a status, which can redirect to ">other" or ">down".
type scriptedVendor struct {
	*httptest.Server
	t    *testing.T
	down string

	mu      sync.Mutex
	answers []string
	seen    string
}

func startScriptedVendor(t *testing.T) *scriptedVendor {
	t.Helper()
	v := &scriptedVendor{t: t, down: driver{T: t}.closedPort()}
	v.Server = httptest.NewServer(v)
	t.Cleanup(v.Close)
	return v
}

// script sets the next answers, and returns the methods of the requests since the last call.
func (v *scriptedVendor) script(answers string) (seen string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	seen, v.seen = v.seen, ""
	v.answers = strings.Fields(answers)
	return seen
}

func (v *scriptedVendor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.seen += " " + r.Method
	if other := strings.HasPrefix(r.Host, "localhost"); other == strings.Contains(fmt.Sprint(r.Header), "secret") || r.Header.Get("Idempotency-Key") != "k" {
		v.t.Errorf("%s has got the headers %v", r.Host, r.Header)
	}
	answer, target, _ := strings.Cut(append(v.answers, "drop")[0], ">")
	v.answers = v.answers[min(1, len(v.answers)):]
	status, err := strconv.Atoi(answer)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	w.Header().Set("Location", map[string]string{"other": strings.Replace(v.URL, "127.0.0.1", "localhost", 1), "down": v.down}[target]+"/next")
	w.WriteHeader(status)
}

func outcomeName(r connectors.Result) string {
	return map[connectors.Outcome]string{connectors.Taken: "taken", connectors.Trouble: "unsent", connectors.Unknown: "unknown"}[r.Outcome]
}

// goSender sends with a sink function. requestContext gets the function's context, and returns that of the request.
func goSender(t *testing.T, requestContext func(context.Context) context.Context) httpSender {
	t.Helper()
	client := &http.Client{Transport: &http.Transport{}}
	t.Cleanup(client.CloseIdleConnections)
	sink := entity.NewSink[*emptypb.Empty, *emptypb.Empty](entity.Name[*emptypb.Empty]("order"), "vendor", "")
	return func(order httpOrder) string {
		function := worker.Function(sink, func(ctx context.Context, _ worker.SinkCall, none *emptypb.Empty) (*emptypb.Empty, error) {
			request, err := http.NewRequestWithContext(requestContext(ctx), order.Method, order.URL, strings.NewReader(order.Body))
			if err != nil {
				return nil, err
			}
			for name, value := range order.Headers {
				request.Header.Set(name, value)
			}
			response, err := worker.SendHTTP(client, request)
			if err != nil {
				return nil, err
			}
			defer response.Body.Close()
			switch response.StatusCode {
			case http.StatusOK:
				return none, nil
			case http.StatusTooManyRequests:
				return nil, worker.NotYet(time.Second, "BUSY", "")
			}
			return nil, errors.New(response.Status)
		})
		result, reply := manifest.SinkFunction(function).Spec().Run(t.Context(), workerproto.FunctionCall{Timeout: time.Minute.Microseconds()}, nil)
		return outcomeName(remote.FunctionOutcome(&result, reply))
	}
}

func connectorSender(t *testing.T, url string) httpSender {
	t.Helper()
	connector, err := httpcall.Open(fmt.Appendf(nil, `{"url": %q, "key_window": "1h", "headers": {"X-Client": "secret"}}`, url), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(connector.Close)
	return func(order httpOrder) string {
		return outcomeName(connector.Send(t.Context(), []connectors.Event{{ID: "k", Method: order.Method, Body: []byte(order.Body)}})[0])
	}
}

func scriptSender(t *testing.T, program string, args ...string) httpSender {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "no_proxy=*"), t.Output()
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the test has killed it
	return func(order httpOrder) (outcome string) {
		if err := json.NewEncoder(in).Encode(order); err != nil {
			t.Fatal(err)
		}
		if _, err := fmt.Fscanln(out, &outcome); err != nil {
			t.Fatal(err)
		}
		return outcome
	}
}
