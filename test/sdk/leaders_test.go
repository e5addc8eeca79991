package sdk

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
)

// leaders covers clients that prefer leaders: with every node's address, behind load balancers, and with a node
// that fails.
func leaders(d driver) {
	if output, err := exec.CommandContext(d.Context(), d.command[0], strings.Replace(d.command[1], "driver.", "probes_test.", 1)).CombinedOutput(); err != nil {
		d.Errorf("%v\n%s", err, output)
	}
	var ids []string
	for size := range 140 { // every branch of the hash, and lengths of two bytes
		ids = append(ids, "é/"+d.name[:1]+strings.Repeat("x", size))
	}
	var calls, forwarded, broken atomic.Int64
	// before returns a proxy that takes turns among nodes.
	before := func(nodes ...string) []string {
		return d.proxy(func(n int, w http.ResponseWriter, r *http.Request, _ http.Handler) {
			target, _ := url.Parse(nodes[n%len(nodes)])
			httputil.NewSingleHostReverseProxy(target).ServeHTTP(w, r)
			calls.Add(1)
			if route := strings.Fields(w.Header().Get("Writ-Route")); len(route) != 4 || route[0] != route[1] {
				forwarded.Add(1)
			}
		})
	}
	run := func(ids []string, nodes ...[]string) {
		args := slices.Concat(d.command[1:], []string{strings.Join(slices.Concat(nodes...), ",")}, ids)
		args[0] = strings.Replace(args[0], "driver.", "leaders.", 1)
		if output, err := exec.CommandContext(d.Context(), d.command[0], args...).CombinedOutput(); err != nil {
			d.Fatalf("%v\n%s", err, output)
		}
	}
	run(ids, before(d.nodes[0]), before(d.nodes[1]), before(d.nodes[2]))
	// A retry means that a leader has changed, and the client then avoids a node for a while.
	if n := int64(len(ids)); calls.Load() == n && forwarded.Load() > n/5 {
		d.Errorf("%d of %d calls were forwarded", forwarded.Load(), n)
	}
	run(ids[:20], before(d.nodes...), before(d.nodes...))
	run(ids[:20], before(d.nodes[0]), d.proxy(func(int, http.ResponseWriter, *http.Request, http.Handler) {
		broken.Add(1)
		panic(http.ErrAbortHandler)
	}))
	if broken.Load() > 3 {
		d.Errorf("a node that fails got %d calls", broken.Load())
	}
	d.equal("balance", d.balance(ids[19]), "3")
}
