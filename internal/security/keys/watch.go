package keys

import (
	"context"
	"slices"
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
	// hangUpPause lies before the end of each distrusted connection: Raft takes the end of all
	// connections of a node for its death.
	hangUpPause = 250 * time.Millisecond
)

// Cluster is all nodes, this one too.
type Cluster interface {
	Names() []string
	KeysOf(ctx context.Context, node string) (*nodev1.NodeKeys, error)
}

// Watch looks after a [Set]. It is safe for concurrent use.
type Watch struct {
	set     *Set
	cluster Cluster
	last    atomic.Pointer[nodev1.KeysResponse]
}

// NewWatch registers the metrics.
func NewWatch(set *Set, cluster Cluster, metrics prometheus.Registerer) *Watch {
	w := &Watch{set: set, cluster: cluster}
	gauge := func(name, help string, value func() int64) {
		metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
	}
	gauge("writ_tls_expiry_timestamp_seconds", "When this node's certificate, or one that vouches for it, expires; 0 without TLS.",
		func() int64 { return set.Describe().GetExpires() })
	gauge("writ_token_expiry_timestamp_seconds", "When the next valid token expires; 0 if none will.",
		func() int64 { return max(0, set.Credentials.NextExpiry().Unix()) })
	gauge("writ_security_exposed", "1 if this node listens beyond loopback without tokens or without TLS.",
		func() int64 { return min(1, int64(len(set.cfg.exposure()))) })
	gauge("writ_tls_plain_connections", "Open connections without TLS, while it is optional.",
		func() int64 { return int64(set.Describe().GetPlainConnections()) })
	gauge("writ_security_files_refused", "How many of certificates, gossip keys and token table have files that this node cannot use.",
		func() int64 { return int64(len(set.Describe().GetProblems())) })
	gauge("writ_security_half_changed", "1 while nodes differ in TLS, authorities, gossip keys or tokens, or a change is unfinished.",
		func() int64 { return map[bool]int64{true: 1}[w.last.Load().GetHalfChanged()] })
	return w
}

// Run keeps the set as its files say, until the context ends.
func (w *Watch) Run(ctx context.Context) {
	if w.set.Secret == nil && w.set.Network == nil {
		return
	}
	var looking sync.WaitGroup
	defer looking.Wait()
	looking.Go(func() { // by itself: a node that hangs must not delay the end of a token
		for pause(ctx, pollInterval, nil) {
			_ = w.set.Reload() // it logs
		}
	})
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

// Compare asks all nodes. The answer must not be changed.
func (w *Watch) Compare(ctx context.Context) *nodev1.KeysResponse {
	asking, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	names := slices.Sorted(slices.Values(w.cluster.Names()))
	nodes := make([]*nodev1.NodeKeys, len(names))
	var wg sync.WaitGroup
	for i, name := range names {
		wg.Go(func() {
			var err error
			if nodes[i], err = w.cluster.KeysOf(asking, name); err != nil {
				nodes[i] = &nodev1.NodeKeys{Problems: []string{"its keys are not known: " + err.Error()}}
			}
			nodes[i].Node = name
		})
	}
	wg.Wait()
	res := compare(nodes)
	if ctx.Err() == nil && (w.set.Secret != nil || w.set.Network != nil) { // else nothing would renew it
		w.last.Store(res)
	}
	return res
}

// Remarks are what the last comparison has found.
func (w *Watch) Remarks() []string {
	last := w.last.Load()
	return slices.Concat(last.GetProblems(), last.GetUnfinished())
}
