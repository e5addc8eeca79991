package httpapi_test

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"writ/actors/account"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/internal/api/httpapi"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// batchNode serves batches with a leader that a test controls. Those with a real leader are in cmd/node/node.
type batchNode struct {
	*testing.T
	api         *httpapi.API
	handler     http.Handler
	credentials *auth.Credentials
	// execute is called for each command that reaches the leader. It may be nil.
	execute  func(context.Context) error
	executed atomic.Int64
}

func newBatchNode(t *testing.T, tokens string, window int) *batchNode {
	t.Helper()
	n, limits := &batchNode{T: t}, rpc.DefaultLimits()
	limits.StreamInFlight = window
	registry, err := model.NewRegistry(account.Kinds()...)
	n.check(err)
	n.credentials, err = auth.ParseCredentials([]byte(tokens))
	n.check(err)
	service, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Credentials: n.credentials, Limits: limits, Logger: slog.New(slog.DiscardHandler), Forwarder: n,
	})
	n.check(err)
	n.api = httpapi.New(httpapi.Config{Service: service, Registry: registry, Limits: limits})
	n.handler = n.api.Server(httpapi.Port{Commands: true}).Handler
	return n
}

func (n *batchNode) check(err error) {
	n.Helper()
	if err != nil {
		n.Fatal(err)
	}
}

func (n *batchNode) Route(ctx context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	if n.executed.Add(1); n.execute != nil {
		if err := n.execute(ctx); err != nil {
			return nil, err
		}
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: &writv1.SubmitResponse{Version: 1}}}, nil
}

func deposits(count int) string {
	var lines strings.Builder
	for i := range count {
		fmt.Fprintf(&lines, `{"kind": "account", "id": "a", "key": "%d", "command": {"@type": "Deposit", "amount_minor": 1}}`+"\n", i)
	}
	return lines.String()
}

// post sends a batch, and counts the lines of its response by their fields "executed" and "reason", with a +
// for each second of "retry_after".
func (n *batchNode) post(query string, body io.Reader) string {
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "http://localhost/v1/:batch"+query, body)
	r.Header.Set("Authorization", "Bearer token")
	n.handler.ServeHTTP(w, r)
	counts := map[string]int{}
	for text := range strings.Lines(w.Body.String()) {
		var line struct {
			Executed, Reason string
			RetryAfter       int `json:"retry_after"`
		}
		if err := json.Unmarshal([]byte(text), &line); err != nil {
			n.Errorf("%v: %s", err, text)
		}
		counts[strings.TrimSpace(line.Executed+" "+line.Reason)+strings.Repeat("+", line.RetryAfter)]++
	}
	return fmt.Sprint(w.Code, " ", counts)
}

func (n *batchNode) want(got, want string, executed int64) {
	n.Helper()
	if got != want || n.executed.Load() != executed {
		n.Errorf("got %s after %d commands, want %s after %d", got, n.executed.Load(), want, executed)
	}
}

func TestBatchKeepsToItsWindow(t *testing.T) {
	t.Parallel()
	for tokens, window := range map[string]int64{`{"token": "a"}`: 8, `{"token": {"tenant": "a", "limits": {"in_flight": 3}}}`: 3} {
		synctest.Test(t, func(t *testing.T) {
			n, release, answer := newBatchNode(t, tokens, 8), make(chan struct{}), make(chan string)
			n.execute = func(context.Context) error { <-release; return nil }
			go func() { answer <- n.post("", strings.NewReader(deposits(50))) }()
			synctest.Wait()
			n.want("", "", window)
			close(release)
			n.want(<-answer, "200 map[yes:50]", 50)
		})
	}
}

func TestBatchedCommandsAreAdmittedOneByOne(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		tokens, next, query, want string
		execute                   func(context.Context) error
		executed                  int64
	}{
		"a rate":          {tokens: `{"token": {"tenant": "a", "limits": {"rate": 3}}}`, want: "no OVERLOADED+:2 yes:3", executed: 3},
		"another kind":    {tokens: `{"token": {"tenant": "a", "kinds": ["statement"]}}`, want: "no DENIED:5"},
		"a reader":        {tokens: `{"token": {"tenant": "a", "may": ["read"]}}`, want: "no DENIED:5"},
		"a removed token": {next: `{"other": "a"}`, want: "no UNAUTHENTICATED:4 unknown OUTCOME_UNKNOWN+:1", executed: 1},
		"a moved token":   {next: `{"token": "b"}`, want: "unknown DENIED:4 unknown OUTCOME_UNKNOWN+:1", executed: 1},
		"a panic":         {execute: func(context.Context) error { panic("on purpose") }, want: "unknown OUTCOME_UNKNOWN+:5", executed: 5},
		"the end of the time": {
			query: "?wait=1s", execute: func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
			want: "no NOT_EXECUTED+:4 unknown OUTCOME_UNKNOWN:1", executed: 1,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newBatchNode(t, cmp.Or(tt.tokens, `{"token": "a"}`), 1)
				if n.execute = tt.execute; tt.next != "" {
					n.execute = func(context.Context) error { return n.credentials.Use([]byte(tt.next)) }
				}
				n.want(n.post(tt.query, strings.NewReader(deposits(5))), "200 map["+tt.want+"]", tt.executed)
			})
		})
	}
}

func TestStoppingNodeRefusesTheRestOfABatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newBatchNode(t, `{"token": "a"}`, 1)
		n.execute = func(context.Context) error {
			go n.api.Drain(t.Context(), func() {})
			synctest.Wait()
			return nil
		}
		n.want(n.post("", strings.NewReader(deposits(5))), "200 map[no NOT_EXECUTED+:4 yes:1]", 1)
	})
}

func TestRefusedBatchExecutesNothing(t *testing.T) {
	t.Parallel()
	n := newBatchNode(t, `{"token": "a"}`, 8)
	n.want(n.post("", strings.NewReader(deposits(10_001))), "413 map[no TOO_LARGE:1]", 0)
	n.want(n.post("", strings.NewReader(deposits(1)+strings.Repeat(" ", 16<<20))), "413 map[no TOO_LARGE:1]", 0)
	n.want(n.post("", io.MultiReader(strings.NewReader(deposits(5)), iotest.ErrReader(io.ErrUnexpectedEOF))), "503 map[no NOT_EXECUTED:1]", 0)
}

// The client sends its whole request before it reads, and gets each line while later commands still run.
func TestBatchStreamsToASimpleClient(t *testing.T) {
	t.Parallel()
	const count = 10_000
	n, seen := newBatchNode(t, `{"token": "a"}`, 1), make(chan struct{})
	n.execute = func(context.Context) error {
		if n.executed.Load() == 2 {
			<-seen
		}
		return nil
	}
	server := httptest.NewServer(n.handler)
	defer server.Close()
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	n.check(err)
	body := strings.ReplaceAll(deposits(count), "\n", strings.Repeat(" ", 1000)+"\n") // more than the sockets can buffer
	_, err = fmt.Fprintf(conn, "POST /v1/:batch HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer token\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	n.check(err)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	n.check(err)
	executed := 0
	for lines := bufio.NewScanner(res.Body); lines.Scan(); {
		if executed += strings.Count(lines.Text(), `"executed":"yes"`); strings.HasPrefix(lines.Text(), `{"line":1,`) {
			close(seen)
		}
	}
	if executed != count {
		t.Errorf("%d lines say that their command was executed, want %d", executed, count)
	}
	n.check(errors.Join(res.Body.Close(), conn.Close()))
}
