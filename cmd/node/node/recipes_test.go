package node_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/cmd/node/node"
	writv1 "writ/proto/writ/v1"
)

func TestRecipesSurviveALostAnswer(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	c := newCluster(t, 3, func(cfg *node.Config) { cfg.Web.API = "on" })
	issued := time.Now().In(time.FixedZone("", 3600)).Format(time.RFC3339) // with a "+"
	front := func(name string, serve func(http.Handler, http.ResponseWriter, *http.Request)) string {
		behind := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.nodes[name].Addresses().HTTP})
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if got := r.URL.Query().Get("issued_at"); got != issued {
				t.Errorf("issued_at is %q, want %q", got, issued)
			}
			serve(behind, w, r)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	loses := front("n1", func(behind http.Handler, _ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // else the node refuses it
		for code := 503; code >= 503 && r.Context().Err() == nil; {
			answer := httptest.NewRecorder()
			r.Body = io.NopCloser(bytes.NewReader(body))
			behind.ServeHTTP(answer, r)
			code = answer.Code
		}
		panic(http.ErrAbortHandler)
	})
	broken := front("n2", func(_ http.Handler, w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "<h1>Bad Gateway</h1>", http.StatusBadGateway)
	})
	refuses := front("n2", func(behind http.Handler, w http.ResponseWriter, r *http.Request) {
		r.Header.Del("Idempotency-Key")
		behind.ServeHTTP(w, r)
	})
	healthy := front("n3", http.Handler.ServeHTTP)
	type outcome struct {
		Executed string
		Replayed bool
	}
	for program, script := range map[string]string{"python3": "python/submit.py", "node": "javascript/deposit.mjs"} {
		t.Run(program, func(t *testing.T) {
			if _, err := exec.LookPath(program); err != nil {
				t.Skipf("%s is not installed", program)
			}
			before := balance(t, c.client(), "alice")
			for key, step := range map[string]struct {
				nodes []string
				want  outcome
			}{
				"lost":             {[]string{loses, broken, healthy}, outcome{"yes", true}},
				"lost-and-refused": {[]string{loses, refuses}, outcome{"unknown", false}},
				"refused":          {[]string{refuses, healthy}, outcome{"no", false}},
			} {
				cmd := exec.CommandContext(t.Context(), program, append([]string{"../../../examples/" + script, program + key, issued}, step.nodes...)...)
				cmd.Stderr = t.Output()
				out, err := cmd.Output()
				var got outcome
				if json.Unmarshal(out, &got) != nil || got != step.want || (err == nil) != (got.Executed == "yes") {
					t.Errorf("%s: %v: %s, want %+v", key, err, out, step.want)
				}
			}
			if got := balance(t, c.client(), "alice") - before; got != 1000 {
				t.Errorf("two deposits of 500 have added %d", got)
			}
		})
	}
}

// loseFirstAnswer stands before a gRPC port, and hangs up in the place of its first answer.
func loseFirstAnswer(t *testing.T, addr string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	noError(t, err)
	var lost atomic.Bool
	var running sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); running.Wait() })
	pass := func(caller net.Conn) {
		defer func() { _ = caller.Close() }()
		server, err := net.Dial("tcp", addr)
		if err != nil {
			t.Error(err)
			return
		}
		running.Go(func() { _, _ = io.Copy(server, caller); _ = server.Close() })
		const headers = 1 // the type of the frame that begins an answer
		for head := make([]byte, 9); ; {
			if _, err := io.ReadFull(server, head); err != nil || head[3] == headers && !lost.Swap(true) {
				return
			}
			_, _ = caller.Write(head) // if it is gone, the next read fails
			_, _ = io.CopyN(caller, server, int64(head[0])<<16|int64(head[1])<<8|int64(head[2]))
		}
	}
	running.Go(func() {
		for caller, err := l.Accept(); err == nil; caller, err = l.Accept() {
			running.Go(func() { pass(caller) })
		}
	})
	return l.Addr().String()
}

// TestPythonExample shows the same for gRPC's C core.
func TestServiceConfigRetries(t *testing.T) {
	t.Parallel()
	published, err := os.ReadFile(deployDir + "/grpc/service_config.json")
	noError(t, err)
	command, err := anypb.New(eur(1))
	noError(t, err)
	c := newCluster(t, 1, nil)
	balance(t, c.client(), "a") // its shard answers
	for config, want := range map[string]codes.Code{"{}": codes.Unavailable, string(published): codes.OK} {
		conn, err := grpc.NewClient(loseFirstAnswer(t, c.addresses()[0]), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultServiceConfig(config))
		noError(t, err)
		res, err := writv1.NewEntityServiceClient(conn).Submit(t.Context(), &writv1.SubmitRequest{
			Entity: &writv1.EntityRef{Kind: "account", Id: "a"}, IdempotencyKey: want.String(), Command: command,
		})
		if status.Code(err) != want || err == nil && !res.GetReplayed() {
			t.Errorf("%v, %v; want %v", res, err, want)
		}
		_ = conn.Close()
	}
	if got := balance(t, c.client(), "a"); got != 2 {
		t.Errorf("two deposits of 1 have added %d", got)
	}
}
