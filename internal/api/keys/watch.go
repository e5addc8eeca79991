package keys

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	nodev1 "writ/proto/writ/node/v1"
)

const (
	pollInterval    = 2 * time.Second
	compareInterval = 15 * time.Second
	answerWithin    = 3 * time.Second
	// hangUpPause spaces out the closing of connections to a node whose certificate authority is no longer
	// trusted. If all connections to that node were closed at once, Raft would treat it as dead.
	hangUpPause = 250 * time.Millisecond
	// notKnown begins the problem of a node that has not answered.
	notKnown = "its keys are not known: "
)

// Cluster fetches a description of each node's certificates, gossip keys and tokens, including this node's.
type Cluster interface {
	Names() []string
	KeysOf(ctx context.Context, node string) (*nodev1.NodeKeys, error)
}

// Watch reloads this node's certificates, gossip keys and tokens (its [Set]), and compares them with those of
// the other nodes. It is safe for concurrent use.
type Watch struct {
	// Peers has the answers to its comparisons, which find a node that has lost its tokens in a restart that gossip missed.
	Peers *Peers

	set     *Set
	cluster Cluster
	last    atomic.Pointer[nodev1.KeysResponse]
}

// NewWatch returns a watch and registers its metrics.
func NewWatch(set *Set, cluster Cluster, metrics prometheus.Registerer) *Watch {
	w := &Watch{Peers: NewPeers(cluster.KeysOf), set: set, cluster: cluster}
	gauge := func(name, help string, value func() int64) {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	gauge("writ_tls_expiry_timestamp_seconds", "When this node's certificate, or one that vouches for it, expires; 0 without TLS.",
		func() int64 { return set.Describe().GetExpires() })
	gauge("writ_token_expiry_timestamp_seconds", "When the next valid static token expires; 0 if none will.",
		func() int64 { return max(0, set.Credentials.NextExpiry().Unix()) })
	gauge("writ_security_exposed", "1 if this node listens beyond loopback without tokens or without TLS, which needs --insecure.",
		func() int64 { return map[bool]int64{true: 1}[set.cfg.checkExposure() != nil] })
	gauge("writ_tls_plain_connections", "Open connections without TLS, while it is optional.",
		func() int64 { return int64(set.Describe().GetPlainConnections()) })
	gauge("writ_security_files_refused", "How many of certificates, gossip keys, token table and issuers have files that this node cannot use.",
		func() int64 { return int64(len(set.Describe().GetProblems())) })
	gauge("writ_security_half_changed", "1 while nodes differ in TLS, authorities, gossip keys, tokens or issuers, or a change is unfinished.",
		func() int64 { return map[bool]int64{true: 1}[w.last.Load().GetHalfChanged()] })
	metrics.MustRegister(newIssuerMetrics(set.Credentials))
	return w
}

// Run keeps this node's certificates, gossip keys and tokens up to date until ctx ends. It reloads their files
// every pollInterval. Every compareInterval, and after a file has changed, it closes the connections to nodes
// whose certificate authority is no longer trusted, and calls [Watch.Compare].
//
// Run returns at once if the node has neither a gossip key nor TLS. Such a node has no tokens either, because
// tokens require a gossip key.
func (w *Watch) Run(ctx context.Context) {
	if w.set.Secret == nil && w.set.Network == nil {
		return
	}
	var looking sync.WaitGroup
	defer looking.Wait()
	// Reload in a separate goroutine. The loop below waits for other nodes, and one that hangs must not delay
	// a reload that revokes a token.
	looking.Go(func() {
		for pause(ctx, pollInterval, nil) {
			_ = w.set.Reload() // Reload logs its errors
		}
	})
	if w.set.cfg.Issuers != "" {
		looking.Go(func() { w.set.Credentials.RefreshKeys(ctx, w.set.cfg.IssuerKeys) })
	}
	for pause(ctx, compareInterval, w.set.changed) {
		if w.set.Network != nil {
			for _, conn := range w.set.Network.Distrusted() {
				pause(ctx, hangUpPause, nil)
				_ = conn.Close()
			}
		}
		w.Compare(ctx)
	}
}

func pause(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	select {
	case <-ctx.Done():
	case <-wake:
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// Compare asks all nodes to describe their certificates, gossip keys and tokens, and compares the answers.
// The caller must not change the result.
func (w *Watch) Compare(ctx context.Context) *nodev1.KeysResponse {
	asking, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	nodes, _ := w.Peers.ask(asking, slices.Sorted(slices.Values(w.cluster.Names())))
	res := compare(nodes)
	// Store the result only if the node has a gossip key or TLS. On any other node, Run makes no periodic
	// comparisons, so a stored result would become stale.
	if ctx.Err() == nil && (w.set.Secret != nil || w.set.Network != nil) {
		w.last.Store(res)
	}
	return res
}

// Remarks returns what the last [Watch.Compare] found: problems with the nodes' certificates, gossip keys or
// tokens, and unfinished rotations of them. It leaves out nodes that did not answer, which says nothing about
// their keys and is reported as a problem of its own.
func (w *Watch) Remarks() []string {
	last := w.last.Load()
	return slices.DeleteFunc(slices.Concat(last.GetProblems(), last.GetUnfinished()), func(text string) bool { return strings.Contains(text, notKnown) })
}
