package conformance

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/apps/manifest"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/base/workerproto"
	"writ/internal/tools/adminclient"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/conformance/v1"
)

// scriptedWorker is a worker's end of a connection to a real node.
type scriptedWorker struct{ scriptedNode }

func connectWorker(t *testing.T, c *secured.Cluster, hash, token string) scriptedWorker {
	t.Helper()
	conn, err := (&tls.Dialer{Config: c.Credentials.TLS()}).DialContext(t.Context(), "tcp", c.Addresses("n1").HTTP)
	w := scriptedWorker{scriptedNode{t: t, conn: conn}}
	w.must(err)
	t.Cleanup(func() { _ = conn.Close() })
	w.in = bufio.NewReader(conn)
	_, err = fmt.Fprintf(conn, "GET /worker?app=%s&manifest=%s&name=w HTTP/1.1\r\nHost: n1\r\nConnection: Upgrade\r\nUpgrade: %s\r\nAuthorization: Bearer %s\r\n\r\n",
		App().Name, hash, workerproto.Upgrade, token)
	w.must(err)
	res, err := http.ReadResponse(w.in, nil)
	w.must(err)
	w.must(res.Body.Close())
	if !w.receive(workerproto.Ping).Renewals {
		t.Fatal("the node offers no renewals")
	}
	return w
}

// await answers pings until a frame of the given type has a reason that contains a text. The empty text stands for none.
func (w scriptedWorker) await(want workerproto.FrameType, reason string) {
	w.t.Helper()
	for {
		f, err := workerproto.Read(w.in, func() int { return workerproto.MaxFrame })
		w.must(err)
		if f.Type != workerproto.Bye {
			w.send(workerproto.Header{Type: workerproto.Pong}, nil)
		}
		if f.Type == want && strings.Contains(f.Reason, reason) && (f.Reason == "") == (reason == "") {
			return
		}
		if f.Type != workerproto.Ping {
			w.t.Fatalf("the node sent %+v, want %s with the reason %q", f.Header, want, reason)
		}
	}
}

func (w scriptedWorker) renew(token string) {
	w.send(workerproto.Header{Type: workerproto.Renew, Token: token}, nil)
}

// replace returns once the node has accepted a new token.
func (w scriptedWorker) replace(token string) {
	w.t.Helper()
	w.renew("unknown")
	w.await(workerproto.Ping, "not recognized")
	w.renew(token)
	w.await(workerproto.Ping, "")
}

func TestRenewals(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	work := []secured.Role{secured.Work}
	credentials := secured.New(t, secured.Options{Tokens: map[string]secured.Entry{
		"of-another-tenant":      {Tenant: "other", May: work},
		"of-the-deploy-pipeline": {Tenant: secured.Tenant, May: []secured.Role{secured.Deploy, secured.View}},
		"for-the-other-kinds":    {Tenant: secured.Tenant, May: work, Kinds: []string{"other"}},
	}})
	credentials.Expect("reason=UNAUTHENTICATED")
	c := credentials.Start(t, 1, func() []entity.Definer { return nil })
	line, err := App().Manifest()
	if err != nil {
		t.Fatal(err)
	}
	deploy(t, adminclient.Config{Addresses: []string{c.Addresses("n1").GRPC}, Token: "of-the-deploy-pipeline", TLS: credentials.TLS()}, line)
	hash, first := manifest.Hash(line), credentials.Token(secured.Work)

	t.Run("another tenant", func(t *testing.T) {
		w := connectWorker(t, c, hash, first)
		w.renew("of-another-tenant")
		w.await(workerproto.Bye, `belongs to the tenant "other"`)
	})
	t.Run("no permission", func(t *testing.T) {
		w := connectWorker(t, c, hash, first)
		w.renew(credentials.Token(secured.Application))
		w.await(workerproto.Bye, `"work"`)
	})
	t.Run("fewer kinds", func(t *testing.T) {
		connectWorker(t, c, hash, first).replace("for-the-other-kinds")
		awaitNotYet(t, credentials.Client(c.Addresses("n1").GRPC), "WORKER", func(ctx context.Context, c *client.Client) error {
			_, _, err := client.Call(ctx, c, add, "a", "key", &v1.Add{N: 1})
			return err
		})
	})
	t.Run("a token that the node learns later", func(t *testing.T) {
		late := "late" + strings.Repeat(`"`, credential.MaxTokenBytes-len("late"))
		c.AddToken("the-earlier-token", secured.Entry{Tenant: secured.Tenant, May: work})
		w := connectWorker(t, c, hash, "the-earlier-token")
		w.renew(late)
		w.await(workerproto.Ping, "not recognized")
		c.AddToken(late, secured.Entry{Tenant: secured.Tenant, May: work})
		c.RemoveTokens("the-earlier-token")
		w.await(workerproto.Ping, "")
		c.RemoveTokens("late")
		w.renew("unknown")
		w.await(workerproto.Bye, "not recognized")
	})
	t.Run("a client tries new bad tokens once", func(t *testing.T) {
		var calls atomic.Int64
		config := credentials.Client(c.Addresses("n1").GRPC)
		config.Token, config.GetToken = "", func(context.Context) (string, error) { return fmt.Sprint("bad", calls.Add(1)), nil }
		cl, err := client.New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = cl.Close() }()
		_, _, err = client.Call(t.Context(), cl, add, "a", "key", &v1.Add{N: 1})
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonUnauthenticated || e.Unknown || calls.Load() < 2 {
			t.Errorf("after %d tokens: %v", calls.Load(), err)
		}
	})
}

func TestAWorkerSendsNoRenewalThatIsNotOffered(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer func() { _ = listener.Close() }()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var calls atomic.Int64
	config := worker.Config{URLs: []string{"http://" + listener.Addr().String()}, GetToken: func(context.Context) (string, error) {
		return fmt.Sprint("token", calls.Add(1)), nil
	}}
	running.Go(func() { _ = worker.Run(ctx, config, App()) })
	older := acceptWorker(t, listener)
	defer func() { _ = older.conn.Close() }()
	for end := time.Now().Add(2 * credential.TokenInterval); time.Now().Before(end) && syncutil.Sleep(ctx, 100*time.Millisecond); {
		older.ping() // fails on any frame but a pong
	}
}
