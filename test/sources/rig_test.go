package sources_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"writ/actors/account"
	"writ/actors/client"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
)

// rig is a cluster, with an operator who talks to one of its nodes.
type rig struct {
	*secured.Cluster
	t       *testing.T
	secrets string
	running []string
	admin   nodev1.AdminServiceClient
	sources sourcev1.SourceServiceClient
}

func newRig(t *testing.T, size int) *rig {
	t.Helper()
	r := &rig{t: t, secrets: t.TempDir(), running: []string{"n1", "n2", "n3"}[:size]}
	r.Cluster = secured.Start(t, size, account.Kinds, func(cfg *node.Config) {
		cfg.Secrets, cfg.Window, cfg.Shards = r.secrets, 100*time.Hour, 2
		cfg.Limits = node.DefaultLimits()
		cfg.Limits.Entities.Rows = 10 // small batches, so that a kill comes between two of them
	})
	r.connect()
	r.awaitPreferredLeaders()
	return r
}

// awaitPreferredLeaders waits until no leadership is about to move. A webhook that meets a change of leader
// is refused, or is sent or reported again and then counts twice.
func (r *rig) awaitPreferredLeaders() {
	r.t.Helper()
	r.await(func(ctx context.Context) error {
		status, err := r.admin.Status(ctx, &nodev1.StatusRequest{})
		if err == nil && !adminclient.LeadersSettled(status) {
			err = errors.New("leaders are still moving to their preferred nodes")
		}
		return err
	})
}

// in is the same rig for a subtest.
func (r *rig) in(t *testing.T) *rig {
	t.Helper()
	sub := *r
	sub.t = t
	return &sub
}

func (r *rig) connect() {
	conn, err := r.Credentials.Dial(r.Addresses(r.running[0]).GRPC,
		grpc.WithDefaultServiceConfig(adminclient.Retries)) // like the command line, repeat admin calls during an election
	r.must(err)
	r.t.Cleanup(func() { _ = conn.Close() })
	r.admin, r.sources = nodev1.NewAdminServiceClient(conn), sourcev1.NewSourceServiceClient(conn)
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// await polls: operators' calls have no stream to wait on.
func (r *rig) await(try func(context.Context) error) {
	r.t.Helper()
	testutil.WaitFor(r.t, func(ctx context.Context) (struct{}, error) { return struct{}{}, try(ctx) })
}

func (r *rig) setSecret(name, value string) {
	r.must(os.WriteFile(filepath.Join(r.secrets, name), []byte(value), 0o600))
}

func (r *rig) change(req *nodev1.ChangeDefinitionsRequest) {
	r.t.Helper()
	req.Confirmed = true
	if req.GetClass() != nodev1.Definition_SINK {
		req.Class = nodev1.Definition_SOURCE
	}
	for name, text := range req.GetSet() {
		req.Set[name] = r.Credentials.Definition(r.t, req.GetClass(), text)
	}
	_, err := r.admin.ChangeDefinitions(r.t.Context(), req)
	r.must(err)
}

func (r *rig) define(name, text string) {
	r.t.Helper()
	r.change(&nodev1.ChangeDefinitionsRequest{Set: map[string]string{name: text}})
}

// awaitStatus waits until the summary of a source has a text.
func (r *rig) awaitStatus(name, want string) (res *sourcev1.StatusResponse) {
	r.t.Helper()
	r.await(func(ctx context.Context) (err error) {
		if res, err = r.sources.Status(ctx, &sourcev1.StatusRequest{Name: name, From: 1}); err != nil {
			return err
		}
		in := res.GetIntake()
		got := fmt.Sprintf("commands=%d duplicates=%d ignored=%d open=%d problems=%s failure=%q", in.GetCommands(), in.GetDuplicates(), in.GetIgnored(), in.GetList().GetOpen(), states(res.GetProblems()), in.GetFailure())
		if !strings.Contains(got, want) {
			return fmt.Errorf("source %s has %s, want %s; %v", name, got, want, res.GetProblems())
		}
		return nil
	})
	return res
}

func states(problems []*sourcev1.Problem) string {
	var list []sourcev1.Problem_State
	for _, p := range problems {
		list = append(list, p.GetState())
	}
	return fmt.Sprint(list)
}

func (r *rig) retry(name, want string, numbers ...uint64) {
	r.t.Helper()
	_, err := r.sources.Retry(r.t.Context(), &sourcev1.RetryRequest{Name: name, Numbers: numbers})
	r.must(err)
	r.awaitStatus(name, "problems="+want)
}

// expectBalance waits for all events, so call it once the source has taken its records.
func (r *rig) expectBalance(id string, want int64) {
	r.t.Helper()
	r.Quiesce()
	state, err := r.Client().Read(r.t.Context(), "account", id, client.ReadOptions{})
	r.must(err)
	if got := state.State.(*accountv1.Balance).GetAmountMinor(); got != want {
		r.t.Fatalf("account %s has %d, want %d", id, got, want)
	}
}

// expectHealth checks that the listing, the check, the console and the metrics agree. fault is a
// part of what is wrong, empty if nothing is.
func (r *rig) expectHealth(name, fault string, warning bool) {
	r.t.Helper()
	wantState := map[bool]string{true: "ready", false: "not ready"}[fault == ""]
	r.await(func(ctx context.Context) error {
		for _, check := range []bool{false, true} {
			list, err := adminclient.Definitions(ctx, r.admin, nodev1.Definition_SOURCE, name, check)
			if err != nil {
				return err
			}
			if info := list[0]; adminclient.DefinitionState(info, adminclient.Survey{}) != wantState ||
				!strings.Contains(strings.Join(info.GetProblems(), " "), fault) || fault == "" && warning != (len(info.GetWarnings()) > 0) {
				return fmt.Errorf("check %t: %v", check, info)
			}
		}
		status, err := r.admin.Status(ctx, &nodev1.StatusRequest{Links: true})
		if err != nil {
			return err
		}
		overview := adminclient.Look(ctx, r.admin, status, &writv1.Guarantee{Problems: status.GetProblems()})
		for _, d := range overview.Definitions {
			if d.Name == name && d.State != wantState {
				return fmt.Errorf("the console shows %v", d)
			}
		}
		if shown := strings.Contains(fmt.Sprint(overview.Warnings), "source "+name+" "); shown != (fault != "" || warning) {
			return fmt.Errorf("the console warns of %v", overview.Warnings)
		}
		metrics := r.metrics()
		if status, err := r.sources.Status(ctx, &sourcev1.StatusRequest{Name: name}); err != nil ||
			status.GetType() != "webhook" && !strings.Contains(metrics, `writ_source_lag_seconds{source="`+name+`"}`) {
			return errors.Join(err, errors.New("no node shows the source's lag"))
		}
		if strings.Contains(metrics, `writ_source_failing{source="`+name+`"} 1`) != (fault != "") ||
			strings.Contains(metrics, `writ_source_stopped{source="`+name+`"} 1`) != strings.HasPrefix(fault, "stopped") ||
			fault == "" && strings.Contains(metrics, `writ_source_open_problems{source="`+name+`"} 0`) == warning {
			return errors.New("the metrics disagree")
		}
		return nil
	})
}

func (r *rig) metrics() (all string) {
	for _, name := range r.running {
		_, text, err := r.request(name, http.MethodGet, "/metrics", "", nil, nil)
		r.must(err)
		all += text
	}
	return all
}

func (r *rig) request(node, method, path, body string, header http.Header, lose *ackLoss) (status int, answer string, err error) {
	req, err := http.NewRequestWithContext(r.t.Context(), method, r.Credentials.URL(r.Addresses(node).HTTP+path), strings.NewReader(body))
	r.must(err)
	req.Header = header
	transport := &http.Transport{DisableKeepAlives: true, DialContext: lose.dial, DialTLSContext: lose.dialTLS(r.Credentials.TLS())}
	res, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return res.StatusCode, string(text), err
}

// ackLoss breaks one connection in place of the answer to a request that holds the marker, so the
// request takes effect and its sender does not know. A nil one breaks nothing.
type ackLoss struct {
	marker string
	lost   atomic.Bool
}

func (l *ackLoss) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil || l == nil {
		return conn, err
	}
	return &lossyConn{Conn: conn, loss: l}, nil
}

// dialTLS returns a dialer whose connections look for the marker before they encrypt it.
func (l *ackLoss) dialTLS(config *tls.Config) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, network, address)
		if err != nil || l == nil {
			return conn, err
		}
		return &lossyConn{Conn: conn, loss: l}, nil
	}
}

// lossyConn works at either end: the request passes one way, and the answer the other.
type lossyConn struct {
	net.Conn
	loss  *ackLoss
	asked atomic.Bool
}

// passes reports whether the bytes get through.
func (c *lossyConn) passes(b []byte) bool {
	if c.asked.Load() {
		_ = c.Close()
		return false
	}
	c.asked.Store(bytes.Contains(b, []byte(c.loss.marker)) && c.loss.lost.CompareAndSwap(false, true))
	return true
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if n > 0 && !c.passes(b[:n]) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

func (c *lossyConn) Write(b []byte) (int, error) {
	if !c.passes(b) {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

type lossyListener struct {
	net.Listener
	loss *ackLoss
}

func (l lossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: conn, loss: l.loss}, nil
}

func (r *rig) awaitReady(name string) {
	r.t.Helper()
	r.await(func(ctx context.Context) error {
		list, err := adminclient.Definitions(ctx, r.admin, nodev1.Definition_SOURCE, name, false)
		if err == nil && len(list[0].GetProblems()) > 0 {
			err = fmt.Errorf("%q", list[0].GetProblems())
		}
		return err
	})
}

// awaitDefinition waits until the intake's leader has taken up the definition with a "problem_retention".
func (r *rig) awaitDefinition(name string, want time.Duration) {
	r.t.Helper()
	r.await(func(ctx context.Context) error {
		res, err := r.sources.Status(ctx, &sourcev1.StatusRequest{Name: name})
		if got := res.GetIntake().GetRetention().GetProblems().AsDuration(); err == nil && got != want {
			err = fmt.Errorf("the retention is %v", got)
		}
		return err
	})
}
