package sdk

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"writ/base/model"
	"writ/base/testutil"
	"writ/sharding"
	"writ/test/helpers/secured"
)

// TestHashValues checks the values with which the libraries' own tests compare their hashes.
func TestHashValues(t *testing.T) {
	text, err := os.ReadFile("../../sdk/testdata/hashes.json")
	var values struct {
		Prefixes []string // of the bytes 255, 254 and so on
		Entities [][4]string
	}
	if err = errors.Join(err, json.Unmarshal(text, &values)); err != nil || len(values.Prefixes) == 0 || len(values.Entities) == 0 {
		t.Fatalf("the values are missing: %v", err)
	}
	var data []byte
	for size, got := range values.Prefixes {
		if want := strconv.FormatUint(xxhash.Sum64(data), 16); got != want {
			t.Errorf("%d bytes: got %s, want %s", size, got, want)
		}
		data = append(data, byte(255-size))
	}
	for _, e := range values.Entities {
		if want := strconv.FormatUint(sharding.Hash(model.Ref{Tenant: e[0], Kind: e[1], ID: e[2]}), 16); e[3] != want {
			t.Errorf("%q: want %s", e, want)
		}
	}
}

// TestRouting keeps all clients calling three real nodes, and watches which address gets each command. A client's other
// addresses are a balancer and a closed port. No call may fail.
func TestRouting(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	dir := install(t)
	r := &routing{shop: &shop{t: t}, arrivals: map[string][]arrival{}}
	r.startCluster("3")
	addresses := []string{driver{T: t}.closedPort(), r.proxy("n1"), r.proxy("n2"), r.proxy("n3"), r.proxy("n1", "n2", "n3")}

	stop := r.startClients(dir, addresses)
	r.awaitDirectCalls("n1")

	r.writ("", "cluster", "split", "0")
	_, high := sharding.Tree(3).Children(0)
	// With a leader for each half of the former shard, a client that had missed the split would send calls astray.
	r.writ("", "cluster", "move", fmt.Sprint(high), "--to", r.otherThan(r.leaders("n1")[0]))
	r.awaitDirectCalls("n1")

	frozen := r.leaders("n1")[0]
	r.must(r.nodes.Pause(frozen))
	r.awaitDirectCalls(r.otherThan(frozen), frozen)
	r.must(r.nodes.Resume(frozen))
	stop()

	r.tooOld.Store(true)
	stop = r.startClients(dir, addresses)
	for range 3 { // a client asks once it has made 100 calls
		r.await("calls to nodes without the route", func([]arrival) error { return nil })
	}
	stop()
	if got, most := r.refusedLookups.Load(), int64(4*len(r.clients)); got == 0 || got > most {
		t.Errorf("the nodes without the route were asked %d times, want once for each client and address: %d", got, most)
	}
}

// routing has a proxy before each node.
type routing struct {
	*shop
	clients []string
	// tooOld makes the proxies answer lookups as 0.13.0 does.
	tooOld         atomic.Bool
	refusedLookups atomic.Int64

	mu       sync.Mutex
	arrivals map[string][]arrival // by client
}

// arrival is a command, and the nodes behind the address that it was sent to.
type arrival struct{ id, nodes string }

// proxy returns a URL that leads to the given nodes in turn.
func (r *routing) proxy(nodes ...string) string {
	var turn atomic.Int64
	forward := &httputil.ReverseProxy{
		Transport: r.credentials.Transport(), ErrorLog: slog.NewLogLogger(slog.DiscardHandler, 0),
		Rewrite: func(p *httputil.ProxyRequest) {
			target, _ := url.Parse(r.url(nodes[turn.Add(1)%int64(len(nodes))]))
			p.SetURL(target)
		},
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.URL.Path == "/v1/:routes" && r.tooOld.Load() {
			r.refusedLookups.Add(1)
			http.Error(w, `{"executed": "no", "reason": "INVALID"}`, http.StatusNotFound)
			return
		}
		r.record(req, strings.Join(nodes, " "))
		forward.ServeHTTP(w, req)
	}))
	r.t.Cleanup(server.Close)
	return server.URL
}

func (r *routing) record(req *http.Request, nodes string) {
	var ids []string
	if rest, isSingle := strings.CutPrefix(req.URL.Path, "/v1/account/"); isSingle {
		ids = []string{strings.TrimSuffix(rest, "/Deposit")}
	} else {
		body, _ := io.ReadAll(req.Body)
		req.Body = io.NopCloser(bytes.NewReader(body))
		for line := range bytes.Lines(body) {
			var command struct{ ID string }
			_ = json.Unmarshal(line, &command)
			ids = append(ids, command.ID)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range ids {
		client, _, _ := strings.Cut(id, " ")
		r.arrivals[client] = append(r.arrivals[client], arrival{id, nodes})
	}
}

// startClients starts a new client of each sort, which makes single calls and batches in turn.
func (r *routing) startClients(dir string, addresses []string) (stop func()) {
	var running sync.WaitGroup
	var stopped atomic.Bool
	r.clients = nil
	for _, d := range drivers(dir) {
		d.T, d.nodes, d.credentials = r.t, addresses, r.credentials
		r.clients = append(r.clients, d.name)
		running.Go(func() {
			for round := range d.stream(call{Op: "rounds", ID: d.name + " é", Token: r.credentials.Token(secured.Application)}) {
				d.equal("error", round.Error+round.Reason, "")
				if stopped.Load() {
					return
				}
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		running.Wait()
	}
	r.t.Cleanup(stop)
	return stop
}

// await waits until each client has sent further commands, the latest of which pass a check.
func (r *routing) await(what string, check func(latest []arrival) error) {
	const count = 60
	r.mu.Lock()
	clear(r.arrivals)
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(r.t.Context(), 2*time.Minute)
	defer cancel()
	for _, client := range r.clients {
		r.must(testutil.Poll(ctx, client+": "+what, func(context.Context) error {
			r.mu.Lock()
			all := r.arrivals[client]
			r.mu.Unlock()
			if len(all) < count {
				return fmt.Errorf("only %d commands have arrived", len(all))
			}
			return check(all[len(all)-count:])
		}))
	}
}

// awaitDirectCalls waits until commands go to the leaders that one node names, and to none of the avoided nodes.
func (r *routing) awaitDirectCalls(asked string, avoided ...string) {
	r.await("calls to the leaders", func(latest []arrival) error {
		leaders := r.leaders(asked)
		for _, a := range latest {
			leader := leaders[sharding.Locate(uint32(len(leaders)), model.Ref{Tenant: r.credentials.Tenant(), Kind: "account", ID: a.id})]
			if a.nodes != leader || slices.Contains(avoided, leader) {
				return fmt.Errorf("%q went to %s, and its leader is %q", a.id, a.nodes, leader)
			}
		}
		return nil
	})
}

func (r *routing) leaders(asked string) []string {
	req, _ := http.NewRequestWithContext(r.t.Context(), http.MethodGet, r.url(asked)+"/v1/:routes", nil)
	res, err := r.credentials.HTTP(secured.Read).Do(req)
	r.must(err)
	var routes struct{ Leaders []string }
	r.must(errors.Join(json.NewDecoder(res.Body).Decode(&routes), res.Body.Close()))
	return routes.Leaders
}

func (r *routing) otherThan(node string) string {
	return slices.DeleteFunc(slices.Clone(r.nodes.Nodes()), func(other string) bool { return other == node })[0]
}
