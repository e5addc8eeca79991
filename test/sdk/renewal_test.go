package sdk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/credential"
	"writ/base/syncutil"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/api/oidc"
	"writ/internal/tools/process"
	"writ/test/conformance"
	"writ/test/helpers/issuer"
	"writ/test/helpers/secured"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	// renewEvery is the time between two tokens. Each is accepted for tokenLife, so that a busy machine can delay a
	// renewal by seconds.
	renewEvery = 2 * time.Second
	tokenLife  = 10 * time.Second
	// staticToken is the one token that is not from the issuer.
	staticToken = "static-token-for-emergencies"
)

var (
	renewalNodes = []string{"n1", "n2", "n3"}
	// anyToken finds tokens in logs. A JSON Web Token begins with an encoded brace and quote.
	anyToken = regexp.MustCompile(`eyJ[\w-]{20}|` + staticToken)
	// lostForToken finds the lines in which a node ends a worker's connection because of its token.
	lostForToken = regexp.MustCompile(`a worker was lost.*token`)
)

// renewals is a cluster whose clients and workers, one of each for each language, read an issuer's tokens from files.
type renewals struct {
	*testing.T
	cluster *secured.Cluster
	issuer  *issuer.Issuer
	dir     string // has the libraries, the token files and the logs

	mu    sync.Mutex
	calls map[string]int // how often the vendor was called, by language and entity
}

func TestTokensRenewWithoutAFailedCall(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	t.Parallel()
	r := &renewals{T: t, dir: install(t), calls: map[string]int{}}
	r.startCluster()
	stopWorkersTokens, stopClientsTokens := r.keepIssuing(secured.Work), r.keepIssuing(secured.Application)
	finishLoad, awaitClients := r.startLoad()
	syncutil.Sleep(t.Context(), tokenLife+2*renewEvery) // three of the tokens that were in use expire

	// If a token ends without notice, clients learn of its replacement from a refusal.
	stopClientsTokens()
	r.cluster.AddToken(staticToken, secured.Entry{Tenant: secured.Tenant, May: []secured.Role{secured.Application}})
	r.store(secured.Application, staticToken)
	syncutil.Sleep(t.Context(), renewEvery)
	stopClientsTokens = r.keepIssuing(secured.Application)
	r.cluster.RemoveTokens(staticToken)
	syncutil.Sleep(t.Context(), renewEvery)

	finishLoad()

	// If no valid token follows, the watches and the workers' connections end.
	stopClientsTokens()
	stopWorkersTokens()
	awaitClients()
	testutil.WaitUntil(t, "each node has disconnected the three workers", func() bool {
		return len(lostForToken.FindAllString(r.log("nodes"), -1)) >= 3*len(renewalNodes)
	})
	logs, err := filepath.Glob(r.path("*.log"))
	r.must(err)
	for _, path := range logs {
		if anyToken.MatchString(r.log(strings.TrimSuffix(filepath.Base(path), ".log"))) {
			t.Errorf("%s has a token", path)
		}
	}
}

func (r *renewals) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *renewals) path(name string) string { return filepath.Join(r.dir, name) }

func (r *renewals) log(name string) string {
	text, _ := os.ReadFile(r.path(name + ".log")) // it is empty until the file exists
	return string(text)
}

func (r *renewals) logger(name string) *slog.Logger {
	file, err := os.Create(r.path(name + ".log"))
	r.must(err)
	r.Cleanup(func() { _ = file.Close() })
	return slog.New(slog.NewTextHandler(file, nil))
}

func (r *renewals) startCluster() {
	log := r.logger("nodes")
	r.issuer = issuer.Start(r, issuer.Options{})
	var rules []string
	for _, role := range []secured.Role{secured.Application, secured.Work} {
		rules = append(rules, fmt.Sprintf(`{"when": {"sub": %q}, "tenant": %q, "may": [%[1]q]}`, role, secured.Tenant))
	}
	credentials := secured.New(r, secured.Options{Issuers: r.issuer.File(rules...)})
	credentials.Expect("reason=UNAUTHENTICATED")
	r.cluster = credentials.Start(r, len(renewalNodes), func() []entity.Definer { return nil }, func(c *node.Config) { c.Logger = log })
}

// keepIssuing writes a new token into the file of a role, now and then repeatedly until stop is called.
func (r *renewals) keepIssuing(role secured.Role) (stop func()) {
	return r.repeat(renewEvery, func() { r.issue(role) })
}

// repeat calls a function now, and then after each interval until stop is called.
func (r *renewals) repeat(interval time.Duration, do func()) (stop func()) {
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	r.Cleanup(running.Wait)
	do()
	running.Go(func() {
		for syncutil.Sleep(ctx, interval) {
			do()
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// issue writes a token of almost the largest size into the file of a role.
func (r *renewals) issue(role secured.Role) {
	padded := func(bytes int) string {
		return r.issuer.Token(string(role), tokenLife-oidc.Leeway, issuer.Claims{"padding": strings.Repeat("x", bytes)})
	}
	r.store(role, padded((credential.MaxTokenBytes-len(padded(0)))*3/4-1))
}

func (r *renewals) store(role secured.Role, token string) {
	path := r.path(string(role))
	if err := errors.Join(os.WriteFile(path+".new", []byte(token+"\n"), 0o600), os.Rename(path+".new", path)); err != nil {
		r.Error(err)
	}
}

// addresses returns the nodes' gRPC addresses, and the URLs of their HTTP API.
func (r *renewals) addresses() (grpc, urls []string) {
	for _, name := range renewalNodes {
		at := r.cluster.Addresses(name)
		grpc, urls = append(grpc, at.GRPC), append(urls, r.cluster.Credentials.URL(at.HTTP))
	}
	return grpc, urls
}

func (r *renewals) command(program, script string, args ...string) []string {
	if program == "python" {
		program = r.path(program)
	}
	return append([]string{program, r.path(script)}, args...)
}

func (r *renewals) start(name, program, script string, args ...string) *process.Process {
	return r.startWith(name, r.command(program, script, args...))
}

func (r *renewals) startWith(name string, args []string, env ...string) *process.Process {
	_, urls := r.addresses()
	env = append(env, "WRIT_URL="+strings.Join(urls, ","), "WRIT_CA="+r.cluster.Credentials.CA(), "no_proxy=*")
	p, err := process.Start(process.Command{Args: args, Env: env, Log: r.path(name + ".log")})
	r.must(err)
	r.Cleanup(func() {
		p.Kill()
		if r.Failed() {
			r.Logf("%s:\n%s", name, r.log(name))
		}
	})
	return p
}

// startLoad starts all workers and clients. finish ends the load, and checks its outcome. awaitClients waits until the
// clients have exited, which they do when their watches are refused.
func (r *renewals) startLoad() (finish, awaitClients func()) {
	finishLongCalls := r.startWorkers()
	clients := []*process.Process{
		r.start("python-client", "python", "renewal.py", r.path("write"), r.path("stop")),
		r.start("typescript-client", "node", "renewal.mjs", r.path("write"), r.path("stop")),
	}
	var running sync.WaitGroup
	r.Cleanup(running.Wait)
	running.Go(r.runGoClient)
	testutil.WaitUntil(r, "the long calls have begun", func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.calls["go/film0"] > 0 && r.calls["python/film0"] > 0 && r.calls["typescript/film0"] > 0
	})
	finish = func() {
		r.must(os.WriteFile(r.path("stop"), nil, 0o600))
		finishLongCalls()
		for _, language := range []string{"go", "python", "typescript"} {
			r.checkStudio(language)
		}
		if line := lostForToken.FindString(r.log("nodes")); line != "" {
			r.Error("a connection has not outlived its token:", line)
		}
	}
	return finish, func() {
		running.Wait()
		for _, c := range clients {
			if !c.Wait().Success() {
				r.Error(c.Err())
			}
		}
	}
}

// startWorkers deploys and starts the studios. The call of each one's first entity lasts until finish is called.
func (r *renewals) startWorkers() (finish func()) {
	long, finish := context.WithCancel(r.Context())
	vendor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		r.calls[req.URL.Path[1:]]++
		r.mu.Unlock()
		if strings.HasSuffix(req.URL.Path, "/film0") {
			<-long.Done()
		}
		_, _ = io.WriteString(w, "done")
	}))
	r.Cleanup(vendor.Close)
	admin := r.cluster.Credentials.Admin(secured.Deploy, r.cluster.Addresses("n1").GRPC)
	app := goStudio(vendor.URL)
	manifest, err := app.Manifest()
	r.must(err)
	deploy(r.T, admin, manifest)
	scripts := map[string][]string{"python": r.command("python", "studio.py"), "typescript": r.command("node", "studio.mjs")}
	for _, args := range scripts {
		deploy(r.T, admin, conformance.Command(args[0], args[1:]...).Manifest(r.T))
	}
	r.cluster.DefineSinks(studioSinks)

	for language, args := range scripts {
		r.startWith(language+"-worker", args, "VENDOR_URL="+vendor.URL, "WRIT_WORKER_TOKEN_FILE="+r.path("work"), "WRIT_TOKEN=unused")
	}
	_, urls := r.addresses()
	config := worker.Config{URLs: urls, TLS: r.cluster.Credentials.TLS(), TokenFile: r.path("work"), Logger: r.logger("go-worker")}
	var running sync.WaitGroup
	r.Cleanup(running.Wait)
	running.Go(func() {
		if err := worker.Run(r.Context(), config, app); err != nil {
			r.Error(err)
		}
	})
	return finish
}

// runGoClient does what testdata/renewal.py does.
func (r *renewals) runGoClient() {
	const studio entity.Name[*v1.Told] = "go"
	addresses, _ := r.addresses()
	c, err := client.New(client.Config{Addresses: addresses, TLS: r.cluster.Credentials.TLS(), TokenFile: r.path("write")})
	if err != nil {
		r.Error(err)
		return
	}
	defer func() { _ = c.Close() }()
	var sent atomic.Int64
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		n := 0
		for ; !r.stopped() && syncutil.Sleep(r.Context(), 100*time.Millisecond); n++ {
			if _, err := c.Submit(r.Context(), string(studio), fmt.Sprint("film", n), "k", &v1.Told{}, client.SubmitOptions{}); err != nil {
				r.Error(err)
			}
		}
		sent.Store(int64(n))
	})
	seen := map[string]bool{}
	for changes, err := range client.Watch(r.Context(), c, studio, client.WatchOptions{Existing: true}) {
		if e, ok := errors.AsType[*client.Error](err); err != nil && (!ok || e.Reason != client.ReasonUnauthenticated || r.log("go-client") == "") {
			r.Error("the watch has ended:", err)
		}
		for _, e := range changes.Entities {
			seen[e.ID] = true
		}
		if int64(len(seen)) == sent.Load() && len(seen) > 0 && r.log("go-client") == "" {
			_ = os.WriteFile(r.path("go-client.log"), fmt.Appendln(nil, "sent", len(seen)), 0o600) // checkStudio notices a failure
		}
	}
}

func (r *renewals) stopped() bool {
	_, err := os.Stat(r.path("stop"))
	return err == nil
}

// checkStudio waits until a language's client has seen all its entities, and each of them has the reply to its only call.
func (r *renewals) checkStudio(language string) {
	sent := testutil.WaitFor(r, func(context.Context) (int, error) {
		found := regexp.MustCompile(`(?m)^sent (\d+)$`).FindStringSubmatch(r.log(language + "-client"))
		if found == nil {
			return 0, fmt.Errorf("the %s client has not finished: %s", language, r.log(language+"-client"))
		}
		return strconv.Atoi(found[1])
	})
	testutil.WaitFor(r, func(ctx context.Context) (int, error) {
		done, err := r.countDone(ctx, language)
		if err == nil && done != sent {
			err = fmt.Errorf("%d of %d calls in %s are done", done, sent, language)
		}
		return done, err
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range max(sent, 1) {
		if path := fmt.Sprint(language, "/film", n); r.calls[path] != 1 {
			r.Errorf("%s has called %d times", path, r.calls[path])
		}
	}
}

// countDone counts the entities of a language that have the reply to their call.
func (r *renewals) countDone(ctx context.Context, language string) (done int, _ error) {
	_, urls := r.addresses()
	for next := ""; ; {
		list, err := process.Get(ctx, r.cluster.Credentials.HTTP(secured.Read), urls[0]+"/v1/"+language+"?states=true&page_size=1000&page_token="+url.QueryEscape(next))
		if err != nil {
			return 0, err
		}
		done += strings.Count(list, `"done"`)
		var page struct {
			Next string `json:"next_page_token"`
		}
		if err := json.Unmarshal([]byte(list), &page); err != nil || page.Next == "" {
			return done, err
		}
		next = page.Next
	}
}
