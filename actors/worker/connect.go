package worker

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/base/credential"
	"writ/base/model"
	"writ/base/socket"
	"writ/base/syncutil"
	"writ/base/workerproto"
)

const (
	firstPause, maxPause = 50 * time.Millisecond, time.Second
	// connectPatience is how long a node may take to accept a worker before another attempt joins the first.
	connectPatience = 5 * time.Second
	// superviseInterval is how often a worker checks its readiness, and looks for nodes that it has not reached.
	superviseInterval = 100 * time.Millisecond
	// maxSearchPause limits the pause between two searches for such nodes behind a load balancer, and
	// maxSearchDials the connections of one search.
	maxSearchPause = 8 * time.Second
	maxSearchDials = 8
)

// worker keeps one connection to each node, and offers them one manifest.
type worker struct {
	cfg       Config
	tokens    *credential.Token
	app, hash string
	registry  *model.Registry
	functions []SinkFunction
	calls     *calls
	limits    *limits
	// life outlasts the stop for as long as the worker needs its connections.
	life    context.Context //nolint:containedctx // all loops share it
	seeds   []url.URL
	names   socket.Resolver
	loops   *sync.WaitGroup
	stuck   chan struct{}
	running atomic.Int64 // the sink functions whose results have not been sent

	mu        sync.Mutex
	dialing   map[string]bool      // the addresses that have a loop
	listed    map[string]time.Time // when a ping last listed an address
	connected map[string]view      // by node id
}

// view is what a node's latest ping has said.
type view struct {
	current bool
	nodes   []workerproto.Node
}

// run serves the manifest with the given hash until ctx ends.
func run(ctx context.Context, cfg Config, app App, registry *model.Registry, hash string) error {
	var seeds []url.URL
	for _, text := range cfg.URLs {
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Port() == "" {
			return fmt.Errorf("the address %q of a node must have the form http://host:port or https://host:port", text)
		}
		if err := cfg.checkToken(u); err != nil {
			return err
		}
		seeds = append(seeds, *u)
	}
	if len(seeds) == 0 {
		return errors.New("a worker needs the URL of at least one node")
	}
	tokens, err := credential.NewToken(cfg.Token, cfg.TokenFile, cfg.GetToken, cfg.Logger)
	if err != nil {
		return fmt.Errorf("the token: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	loops, stuck := &sync.WaitGroup{}, make(chan struct{}, 1)
	life, finish := context.WithCancel(context.WithoutCancel(ctx))
	w := &worker{
		cfg: cfg, tokens: tokens, app: app.Name, hash: hash, registry: registry, functions: app.Functions, seeds: seeds, loops: loops, stuck: stuck,
		limits: newLimits(app.Functions), life: life, calls: newCalls(cfg.Logger), dialing: map[string]bool{}, listed: map[string]time.Time{}, connected: map[string]view{},
	}
	for _, u := range seeds {
		w.keepConnected(ctx, u, "")
	}
	loops.Go(func() { w.search(ctx) })
	loops.Go(func() {
		defer finish()
		w.calls.expire(ctx)
	})
	loops.Go(func() {
		for wasReady := false; ctx.Err() == nil; {
			syncutil.Sleep(ctx, superviseInterval)
			if ready := w.ready() && ctx.Err() == nil; ready != wasReady && cfg.OnReady != nil {
				wasReady = ready
				cfg.OnReady(ready)
			}
		}
	})
	done := make(chan struct{})
	go func() {
		loops.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-stuck:
		return ErrStuck
	}
}

// needsNodes reports whether the worker keeps and renews its connections. ctx ends when it begins to stop.
func (w *worker) needsNodes(ctx context.Context) bool { return ctx.Err() == nil || w.calls.holds() }

// missing returns the number of connected nodes, and the ids of the live nodes that are not connected.
func (w *worker) missing() (connected int, ids []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range w.connected {
		for _, node := range v.nodes {
			if _, ok := w.connected[node.ID]; !ok && !slices.Contains(ids, node.ID) {
				ids = append(ids, node.ID)
			}
		}
	}
	return len(w.connected), ids
}

// outdated reports whether a node has said that the worker's manifest is not the current one.
func (w *worker) outdated() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range w.connected {
		if !v.current {
			return true
		}
	}
	return false
}

func (w *worker) ready() bool {
	connected, missing := w.missing()
	return connected > 0 && len(missing) == 0 && !w.outdated()
}

// search opens further connections to the seeds while a live node is not connected. A seed may be a load
// balancer, which is then the only way to nodes whose own addresses the worker cannot reach.
func (w *worker) search(ctx context.Context) {
	for wait, next := maxPause, 0; syncutil.Sleep(w.life, wait); {
		connected, missing := w.missing()
		if len(missing) == 0 || !w.needsNodes(ctx) {
			wait = maxPause
			continue
		}
		wait = min(wait+maxPause, maxSearchPause)
		for range min(connected+len(missing), maxSearchDials) {
			next++
			l := link{worker: w, url: w.seeds[next%len(w.seeds)]}
			w.loops.Go(func() { _ = l.run(ctx) }) // the loop of the node's own address reports that it is missing
		}
	}
}

// keepConnected starts a goroutine that keeps reconnecting to the address u, unless one is already running.
// An address that is not from Config.URLs was learned from a ping, and its goroutine ends once the pings no
// longer list it. For such an address, origin is the name under which the worker reached the ping's sender.
func (w *worker) keepConnected(ctx context.Context, u url.URL, origin string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.listed[u.Host] = time.Now()
	if w.dialing[u.Host] {
		return
	}
	w.dialing[u.Host] = true
	w.loops.Go(func() {
		var logged, node string
		delays := backoff.ExponentialBackOff{InitialInterval: firstPause, Multiplier: 2, MaxInterval: maxPause}
		for w.life.Err() == nil && (origin == "" || !w.forget(u.Host)) {
			if !w.isConnected(node) && w.needsNodes(ctx) {
				l := &link{worker: w, url: u}
				err := l.run(ctx)
				if _, ok := errors.AsType[x509.HostnameError](err); ok && origin != "" {
					// Nodes behind a load balancer often have a certificate only for the balancer's name.
					l = &link{worker: w, url: u, serverName: origin}
					err = l.run(ctx)
				}
				if l.node != "" {
					node, logged = l.node, ""
					delays.Reset()
				}
				if ctx.Err() == nil && (l.owner || l.node == "") && err.Error() != logged {
					logged = err.Error()
					w.cfg.Logger.Warn("no connection to a node", slog.String("address", u.Host), slog.Any("error", err))
				}
			}
			syncutil.Sleep(w.life, delays.NextBackOff())
		}
	})
}

// forget removes a node's address if none of the nodes' pings has listed it for workerproto.SilenceTimeout,
// and reports whether it has done so. The caller must then stop reconnecting to that address.
func (w *worker) forget(address string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.listed[address]) < workerproto.SilenceTimeout {
		return false
	}
	delete(w.listed, address)
	delete(w.dialing, address)
	return true
}

func (w *worker) isConnected(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, ok := w.connected[node]
	return ok
}

// record stores a ping that arrived on l. The first ping makes l the connection to its node, unless the worker
// has another.
func (w *worker) record(l *link, ping *workerproto.Frame) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.node == "" {
		_, duplicate := w.connected[ping.Node]
		l.node, l.owner = ping.Node, !duplicate
	}
	if l.owner {
		w.connected[l.node] = view{ping.Current, ping.Nodes}
	}
}

func (w *worker) disconnected(node string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.connected, node)
}

// link is one connection to a node.
type link struct {
	worker           *worker
	url              url.URL
	serverName       string // replaces the URL's host in the check of the node's certificate
	node             string // known after the first ping
	owner            bool   // set if the worker uses this connection for its node; false for a duplicate
	current          bool
	conn             net.Conn
	writing          syncutil.LongMutex
	takeovers        bool   // set if the node reads a status
	reports          bool   // set if it also reads the free places
	leaving          bool   // set if the worker was stopping when it connected
	token            string // the one with which the worker has connected
	refusal          string // why the node refuses the latest renewal
	reportDue, ended chan struct{}
}

// run connects to a node, and answers its frames until the connection ends. It always returns an error.
func (l *link) run(ctx context.Context) error {
	defer func() {
		if l.owner {
			l.worker.disconnected(l.node)
		}
	}()
	l.leaving = ctx.Err() != nil
	var err error
	if l.token, err = l.worker.tokens.Token(l.worker.life); err != nil {
		return err
	}
	upgraded, err := socket.Hedge(socket.WithResolver(l.worker.life, &l.worker.names), connectPatience, l.connect)
	if err != nil {
		return err
	}
	l.conn = upgraded.Conn
	defer func() { _ = l.conn.Close() }()
	l.reportDue, l.ended = make(chan struct{}, 1), make(chan struct{})
	defer close(l.ended)
	defer l.worker.calls.attach(l)()
	defer l.worker.limits.attach(l)()
	for err == nil {
		_ = l.conn.SetReadDeadline(time.Now().Add(workerproto.SilenceTimeout))
		var f *workerproto.Frame
		if f, err = workerproto.Read(upgraded.in, func() int { return workerproto.MaxFrame }); err != nil {
			break
		}
		l.worker.calls.committed(l, f.Done)
		switch f.Type {
		case workerproto.Ping:
			err = l.pinged(ctx, f)
		case workerproto.Tasks:
			err = l.answer(f)
		case workerproto.Call:
			l.startCall(ctx, f)
		case workerproto.Bid:
			l.worker.calls.bid(l, f)
		case workerproto.Unwanted, workerproto.Fetch, workerproto.Release:
			l.obey(f)
		case workerproto.Dismiss:
			l.worker.calls.dismiss(f)
		case workerproto.Confirm: // it only carries Done
		case workerproto.Bye:
			err = errors.New(f.Reason)
		case workerproto.Pong, workerproto.Started, workerproto.Results, workerproto.Return, workerproto.Granted, workerproto.Ready,
			workerproto.Gone, workerproto.Room, workerproto.Renew, workerproto.Leave: // only workers send these
		}
	}
	return err
}

// startCall runs a sink function in a goroutine of its own.
func (l *link) startCall(ctx context.Context, f *workerproto.Frame) {
	w := l.worker
	c := w.calls.begin(l, f.Call)
	var giveBack func()
	if !l.leaving && !c.overtaken {
		giveBack = w.limits.take(l, f.Call)
	}
	if giveBack == nil {
		w.calls.end(c, workerproto.Full(), nil)
		return
	}
	w.running.Add(1)
	w.loops.Go(func() {
		defer w.running.Add(-1)
		syncutil.GrowStack()
		result, reply := w.runCall(workerproto.WithUnwanted(ctx, c.notice), f)
		giveBack()
		w.calls.end(c, result, reply)
	})
}

// obey handles a frame about one call, and tells the node if that is no longer its own.
func (l *link) obey(f *workerproto.Frame) {
	answer, owns := l.worker.calls.obey(l, f)
	if !owns && l.takeovers {
		answer = &workerproto.Frame{Type: workerproto.Gone, Number: f.Number, Status: l.worker.calls.status(l, false)}
	}
	l.post(answer)
}

// post sends a frame, unless it is nil. A failure ends the connection, so that the node asks for its calls again.
func (l *link) post(f *workerproto.Frame) {
	if f != nil && l.write(f.Encode()) != nil {
		_ = l.conn.Close()
	}
}

// upgradedConn is a connection on which a node has accepted the worker.
type upgradedConn struct {
	net.Conn
	in *bufio.Reader
}

// tlsFor returns a copy of the TLS configuration for a node's URL, or nil if that has no TLS.
func (c *Config) tlsFor(u *url.URL) *tls.Config {
	if u.Scheme != "https" {
		return nil
	}
	config := c.TLS
	if c.GetTLS != nil {
		config = c.GetTLS()
	}
	return cmp.Or(config, &tls.Config{MinVersion: tls.VersionTLS12}).Clone()
}

// checkToken returns an error if the worker has a token that it must not send to a node's URL.
func (c *Config) checkToken(u *url.URL) error {
	if c.Insecure || c.Token == "" && c.TokenFile == "" && c.GetToken == nil {
		return nil
	}
	return credential.CheckTransport([]string{u.Host}, c.tlsFor(u), nil, "use https://, or set WRIT_INSECURE=true (Config.Insecure) if something else protects the connection")
}

// connect makes one attempt to reach the node. Each begins with another address of its name.
func (l *link) connect(ctx context.Context, attempt int) (*upgradedConn, error) {
	w := l.worker
	if err := w.cfg.checkToken(&l.url); err != nil { // a node on loopback can name others that are not
		return nil, err
	}
	raw, err := socket.Dialer{First: attempt}.Dial(ctx, l.url.Host)
	if err != nil {
		return nil, err
	}
	c := &upgradedConn{Conn: resumingConn{raw}}
	if config := w.cfg.tlsFor(&l.url); config != nil {
		config.ServerName, config.NextProtos = cmp.Or(config.ServerName, l.serverName, l.url.Hostname()), []string{"http/1.1"}
		c.Conn = tls.Client(c.Conn, config)
	}
	c.in = bufio.NewReaderSize(c.Conn, 32<<10)
	return c, socket.Handshake(ctx, raw, func() error { return l.upgrade(c) })
}

func (l *link) upgrade(c *upgradedConn) error {
	w := l.worker
	query := url.Values{"app": {w.app}, "manifest": {w.hash}, "name": {w.cfg.Name}, "functions": {"1"}, "takeovers": {"1"}, "reports": {"1"}}
	query.Set("library_version", libraryVersion)
	if l.leaving {
		query.Set("leaving", "1")
	}
	req := &http.Request{
		Method: http.MethodGet, URL: &url.URL{Host: l.url.Host, Path: workerproto.Path, RawQuery: query.Encode()},
		Header: http.Header{"Connection": {"Upgrade"}, "Upgrade": {workerproto.Upgrade}},
	}
	if l.token != "" {
		req.Header.Set("Authorization", "Bearer "+l.token)
	}
	if err := req.Write(c.Conn); err != nil {
		return err
	}
	res, err := http.ReadResponse(c.in, req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusSwitchingProtocols {
		body, _ := io.ReadAll(io.LimitReader(res.Body, 2<<10))
		return fmt.Errorf("the node refused the worker with status %d: %s", res.StatusCode, body)
	}
	return nil
}

func (l *link) send(kind workerproto.FrameType) error {
	return l.write((&workerproto.Frame{Type: kind}).Encode())
}

func (l *link) write(frame []byte, err error) error {
	if err != nil {
		return err
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	_ = l.conn.SetWriteDeadline(time.Now().Add(workerproto.SilenceTimeout))
	_, err = l.conn.Write(frame)
	return err
}

func (l *link) pinged(ctx context.Context, f *workerproto.Frame) error {
	w, first := l.worker, l.node == ""
	w.record(l, f)
	l.takeovers = f.Takeovers
	if first && !l.owner {
		// The worker already has another connection to this node, so give up this one. Send Leave instead of
		// just closing it: the node may already have sent tasks on it, and would suspect those tasks of having
		// crashed the worker.
		return l.send(workerproto.Leave)
	}
	if first {
		l.reports = f.Reports
		l.startReports(ctx)
	}
	l.followToken(f, first)
	if l.owner && (first || l.current != f.Current) {
		l.current = f.Current
		w.cfg.Logger.Info("connected to a node", slog.String("node", f.Node), slog.Bool("manifest_is_current", f.Current))
	}
	for _, node := range f.Nodes {
		if !w.isConnected(node.ID) {
			w.keepConnected(ctx, url.URL{Scheme: l.url.Scheme, Host: node.Address}, cmp.Or(l.serverName, l.url.Hostname()))
		}
	}
	pong := &workerproto.Frame{Type: workerproto.Pong}
	if l.takeovers {
		pong.Status = w.calls.status(l, true)
	}
	return l.write(pong.Encode())
}

func (l *link) answer(f *workerproto.Frame) error {
	if f.Announce {
		if err := l.send(workerproto.Started); err != nil {
			return err
		}
	}
	return l.write(l.worker.runFrame(f))
}
