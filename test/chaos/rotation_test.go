package chaos

import (
	"context"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/certs"
	"writ/test/helpers/secured"
)

// TestRotation secures a cluster that began without any key, and then rotates authority,
// certificates, gossip key, node secret and token, all under load: no command fails.
func TestRotation(t *testing.T) {
	beside(t)
	r := &rotation{rig: start(t, ProcessConfig{Args: []string{"--shards", "3"}}), dir: t.TempDir()}
	now := newSecrets()
	r.moveClients("")
	stop := r.deposit(pick(4, 32))
	defer stop()

	r.restart(now, "none\n"+now.key, "WRIT_TLS_OPTIONAL=true")
	r.moveClients(now.token, now.ca)
	r.says(0, "plain connections are still accepted", "security", "status", "--wait", "30s")
	for _, node := range r.cluster.Nodes() {
		r.awaitMetric(node, "writ_tls_plain_connections 0")
	}
	r.restart(now, now.key+"\nnone", "WRIT_TLS_OPTIONAL=true")
	r.restart(now, now.key, "WRIT_TOKENS=DIR/tokens.json")
	r.wantNoPlain()

	old, rounds, before := now, 0, r.done.Load()
	r.retried.Store(0)
	for end := time.Now().Add(pick(0, 2*time.Minute)); rounds == 0 || time.Now().Before(end); rounds++ {
		old, now = now, newSecrets()
		r.change(old, now) // install
		r.moveClients(now.token, old.ca, now.ca)
		r.change(now, old) // use
		r.change(now)      // remove
		r.moveClients(now.token, now.ca)
		r.awaitMetric("n1", "writ_security_half_changed 0")
		if rounds == 0 {
			r.wantNoRefusal()
		}
		r.wantRefused(old, now)
	}
	t.Logf("%d rounds beside %d commands, of which %d attempts were repeated", rounds, r.done.Load()-before, r.retried.Load())

	// A node with the old gossip key stays out. With the new one it fills its empty disk by TLS.
	r.kill("n3")
	must(t, r.cluster.Wipe("n3"))
	r.mount("n3", old.key, now)
	must(t, r.cluster.Start("n3"))
	r.await("n3 names its key", func() bool {
		_, text := Ready(t.Context(), r.cluster, "n3")
		return strings.Contains(text, "gossip key of this node differs")
	})
	r.kill("n3")
	r.mount("n3", now.key, now)
	r.up("n3")
	stop()
	r.says(0, "OK", "audit", "--wait", "60s")
	r.says(0, fmt.Sprintf(`"%d"`, r.done.Load()), "read", "--kind", "statement", "--id", "all", "--json")
}

// operatorPrefix turns the application's token into that of the platform operator.
const operatorPrefix = "operator-"

// secrets are those of one round.
type secrets struct {
	ca, node   certs.Pair
	key, token string
}

func newSecrets() secrets {
	ca := certs.NewAuthority()
	return secrets{ca, ca.Issue("writ-node", time.Hour), base64.StdEncoding.EncodeToString([]byte(rand.Text())[:24]), rand.Text()}
}

type rotation struct {
	*rig
	dir           string
	done, retried atomic.Int64

	moving sync.RWMutex // read while a command is on its way
	caller *client.Client
	token  string
	trust  *tls.Config
}

func (r *rotation) deposit(clients int) (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			for n := i; ctx.Err() == nil; n++ {
				r.moving.RLock()
				_, err := r.caller.Submit(r.t.Context(), "account", fmt.Sprint(n%16), client.NewKey(), &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}, client.SubmitOptions{})
				r.moving.RUnlock()
				if err != nil {
					r.t.Errorf("a command has failed: %v", err)
					return
				}
				r.done.Add(1)
				pause(ctx, pick(30*time.Millisecond, time.Millisecond))
			}
		})
	}
	return func() {
		cancel()
		wg.Wait()
		_ = r.caller.Close()
	}
}

// moveClients leaves n3 out, so that commands are passed on between nodes.
func (r *rotation) moveClients(token string, authorities ...certs.Pair) {
	r.moving.Lock()
	defer r.moving.Unlock()
	if r.caller != nil {
		must(r.t, r.caller.Close())
		r.token, r.trust = token, certs.Trusting(authorities...)
		must(r.t, os.WriteFile(filepath.Join(r.dir, "ca.crt"), []byte(authorities[0].Cert+authorities[len(authorities)-1].Cert), 0o600))
	}
	var err error
	r.caller, err = client.New(client.Config{Addresses: Endpoints(r.cluster, "n1", "n2"), Token: token, TLS: r.trust, Troubled: func(*client.Error) { r.retried.Add(1) }})
	must(r.t, err)
}

// mount swaps a node's files as Kubernetes does, by a link. The first secrets are in use.
func (r *rotation) mount(node, keys string, all ...secrets) {
	files := map[string]string{"tls.crt": all[0].node.Cert, "tls.key": all[0].node.Key, "gossip.key": keys}
	var tokens []string
	for _, s := range all {
		files["ca.crt"] += s.ca.Cert
		tokens = append(tokens,
			fmt.Sprintf(`%q: {"tenant": "default"}`, s.token), // the data of an open cluster belongs to this tenant
			fmt.Sprintf(`%q: {"tenant": "ops", "may": ["operate"]}`, operatorPrefix+s.token))
	}
	files["tokens.json"] = "{" + strings.Join(tokens, ",") + "}"
	dir, err := os.MkdirTemp(r.dir, "")
	must(r.t, err)
	for name, content := range files {
		must(r.t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	must(r.t, errors.Join(os.Symlink(dir, dir+".link"), os.Rename(dir+".link", filepath.Join(r.dir, node))))
}

func (r *rotation) restart(s secrets, keys, variable string) {
	for _, node := range r.cluster.Nodes() {
		_, _, err := r.cluster.Stop(within(r.t, time.Minute), node)
		must(r.t, err)
		r.mount(node, keys, s)
		env := []string{"WRIT_TLS_CERT=DIR/tls.crt", "WRIT_TLS_KEY=DIR/tls.key", "WRIT_TLS_CA=DIR/ca.crt", "WRIT_GOSSIP_KEY_FILE=DIR/gossip.key", variable}
		for i := range env {
			env[i] = strings.Replace(env[i], "DIR", filepath.Join(r.dir, node), 1)
		}
		r.process.SetEnv(node, env...)
		r.up(node)
		r.awaitCommands()
	}
}

// change takes one step, node by node. n1 gets a signal; n3 has to notice by itself.
func (r *rotation) change(all ...secrets) {
	for _, node := range r.cluster.Nodes() {
		reads := func() int { return strings.Count(r.process.Since(node), "gossip keys") }
		before := reads()
		r.mount(node, all[0].key+"\n"+all[len(all)-1].key, all...)
		switch node {
		case "n1":
			_, err := r.process.signal(node, syscall.SIGHUP)
			must(r.t, err)
		case "n2":
			r.await("the status says that n1 and n2 differ from n3", func() bool { // it leaves out a node that answers late
				res := r.writ("security", "status")
				return res.Code == 1 && strings.Contains(string(res.Stdout), "half changed: nodes differ in their gossip keys: n1, n2 against n3")
			})
			r.awaitMetric("n1", "writ_security_half_changed 1")
			r.await("the problem is listed", func() bool {
				return strings.Contains(string(r.writ("cluster", "status").Stdout), "security: half changed")
			})
		}
		r.await(node+" reads its files", func() bool { return reads() != before })
		r.awaitCommands()
	}
	r.says(0, "all nodes agree", "security", "status", "--wait", "30s")
}

func (r *rotation) wantNoPlain() {
	at := r.cluster.Addrs("n1")
	res, err := r.cli.Run(r.t.Context(), "cluster", "status", "--addr", at.GRPC)
	if err != nil || !strings.Contains(string(res.Stderr), "requires TLS") {
		r.t.Errorf("plain gRPC: %v %s%s", err, res.Stdout, res.Stderr)
	}
	if text := r.get("http://" + at.HTTP + "/v1/account/1"); !strings.Contains(text, "requires TLS") {
		r.t.Errorf("plain HTTP: %s", text)
	}
	if res, err := r.cli.Run(r.t.Context(), "health", "--http", at.HTTP, "--wait", "30s"); err != nil || res.Code != 0 {
		r.t.Errorf("health: %v %s%s", err, res.Stdout, res.Stderr)
	}
}

// wantNoRefusal requires that no node has refused a call so far, of a client or of another node.
func (r *rotation) wantNoRefusal() {
	var refusals secured.Refusals
	for _, node := range r.cluster.Nodes() {
		_, _ = io.WriteString(&refusals, r.cluster.Logs(node, 10_000)) // it never fails
	}
	r.check("refusals", refusals.Unexpected())
}

func (r *rotation) wantRefused(old, now secrets) {
	for _, node := range r.cluster.Nodes() {
		// A node is told that it has named no cluster.
		for name, c := range map[string]struct {
			shown     certs.Pair
			key, want string
		}{
			"a node":                 {now.node, now.key, "not this node's cluster"},
			"the old secret":         {now.node, old.key, "the same --gossip-key"},
			"the old certificate":    {old.node, now.key, "no certificate of a node"},
			"a client's certificate": {now.ca.Issue("shop", time.Hour), now.key, "no certificate of a node"},
		} {
			config := certs.Trusting(now.ca)
			config.ServerName, config.Certificates = "writ-node", []tls.Certificate{c.shown.TLS}
			conn, err := grpc.NewClient("passthrough:///"+r.cluster.Addrs(node).GRPC, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithNoProxy())
			must(r.t, err)
			key, _ := base64.StdEncoding.DecodeString(c.key)
			secret, _ := hkdf.Key(sha256.New, key, nil, "writ.node.v1 calls", 32)
			ctx := metadata.AppendToOutgoingContext(r.t.Context(), "writ-node-secret", hex.EncodeToString(secret), "authorization", "Bearer "+old.token)
			if _, err := nodev1.NewNodeServiceClient(conn).Report(ctx, &nodev1.ReportRequest{}); !strings.Contains(fmt.Sprint(err), c.want) {
				r.t.Errorf("%s at %s: %v", name, node, err)
			}
			if _, err := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{}); status.Code(err) != codes.Unauthenticated {
				r.t.Errorf("the old token at %s: %v", node, err)
			}
			must(r.t, conn.Close())
		}
	}
}

func (r *rotation) writ(args ...string) Result {
	token := operatorPrefix + r.token
	if args[0] == "read" {
		token = r.token
	}
	res, err := r.cli.Run(within(r.t, 2*time.Minute), append(args, "--addr", r.cluster.Addrs("n1").GRPC, "--token", token, "--ca", filepath.Join(r.dir, "ca.crt"))...)
	must(r.t, err)
	return res
}

func (r *rotation) says(code int, text string, args ...string) {
	r.t.Helper()
	if res := r.writ(args...); res.Code != code || !strings.Contains(string(res.Stdout), text) {
		r.t.Fatalf("%v: exit %d, want %d and %q:\n%s%s", args, res.Code, code, text, res.Stdout, res.Stderr)
	}
}

func (r *rotation) get(url string) string {
	res, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: r.trust.Clone(), DisableKeepAlives: true}}).Get(url)
	must(r.t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	must(r.t, err)
	return string(body)
}

func (r *rotation) awaitMetric(node, line string) {
	r.t.Helper()
	r.await(line, func() bool {
		return strings.Contains(r.get("https://"+r.cluster.Addrs(node).HTTP+"/metrics"), "\n"+line+"\n")
	})
}

// awaitCommands makes sure that every state on the way has served some.
func (r *rotation) awaitCommands() {
	enough := r.done.Load() + 20
	r.await("commands", func() bool { return r.done.Load() >= enough })
}

func (r *rotation) await(what string, happened func() bool) {
	r.t.Helper()
	must(r.t, eventually(within(r.t, time.Minute), what, func(context.Context) error {
		if !happened() {
			return errors.New("not yet")
		}
		return nil
	}))
}
