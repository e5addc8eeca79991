package tenantguard

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"writ/base/model"
	"writ/internal/api/auth"
	writv1 "writ/proto/writ/v1"
)

const (
	// answerTimeout is how long calls wait for a silent node or shard. They are then served.
	answerTimeout = 2 * time.Second
	// startTimeout is how long after its start a node lets calls wait until it has asked its peers.
	startTimeout = 2 * answerTimeout
	// refreshInterval is the age at which the reasons for a refusal are checked again.
	refreshInterval = time.Second
)

// Config holds the dependencies of a [Guard]. All fields must be set.
type Config struct {
	Credentials *auth.Credentials
	Registry    *model.Registry
	// Peers returns the other nodes that gossip considers alive.
	Peers func() []string
	// CaughtUp reports whether this node has caught up with the meta group since it started.
	CaughtUp func() bool
	// WithoutTokens is keys.Peers.WithoutTokens.
	WithoutTokens func(ctx context.Context, live []string) (open []string, complete bool)
	List          func(ctx context.Context, tenant string, req *writv1.ListRequest) (*writv1.ListResponse, error)
	Logger        *slog.Logger
}

// Guard protects the tenant "default" on one node. It is safe for concurrent use.
type Guard struct {
	cfg     Config
	started time.Time
	// asked is closed once the peers have been asked for the first time.
	asked chan struct{}
	// open is a live peer without tokens. It is nil if none is known.
	open    atomic.Pointer[openPeer]
	lookups singleflight.Group
}

// openPeer is a node without tokens, together with what has been decided since it was found.
type openPeer struct {
	name string
	// verdicts maps tenants to their latest verdict. The token table bounds its size.
	verdicts sync.Map
}

// verdict says whether a tenant's tokens would hide the entities of "default".
type verdict struct {
	hides bool
	// final is set if the tenant has entities of its own.
	final bool
	at    time.Time
}

// New returns a guard. On a node with tokens, calls wait until [Guard.Run] has asked the other nodes.
func New(cfg Config) *Guard {
	return &Guard{cfg: cfg, started: time.Now(), asked: make(chan struct{})}
}

// Run follows which peers have no tokens, and logs [Guard.Warning], until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	if !g.cfg.Credentials.Required() {
		return
	}
	var running sync.WaitGroup
	running.Go(func() { g.watchPeers(ctx) })
	running.Go(func() { g.logWarnings(ctx) })
	running.Wait()
}

// Check returns NOT_EXECUTED if a live peer has no tokens, the tenant has no entities, and "default" has some. Call it
// for a client's call whose tenant comes only from its token.
func (g *Guard) Check(ctx context.Context, tenant string, needs auth.Permission) error {
	if tenant == auth.DefaultTenant || !g.cfg.Credentials.Required() {
		return nil
	}
	// A node that is still alone can answer stale reads. It must not route a command, because it could join meanwhile.
	if !g.awaitPeers(ctx) && (needs == auth.Write || ctx.Err() != nil) {
		return errUndecided()
	}
	peer := g.open.Load()
	if peer == nil {
		return nil
	}
	v, err := g.verdictOf(ctx, peer, tenant)
	if err != nil || !v.hides {
		return err
	}
	return model.Errorf(model.NotExecuted, "your token belongs to the tenant %q, which has no entities, but node %s has no tokens and serves the entities of the tenant %q: "+
		`to keep using those, give the token "tenant": %[3]q in the token table; if %[1]q is a new tenant, retry once all nodes have tokens`,
		tenant, peer.name, auth.DefaultTenant).Retry(refreshInterval)
}

// awaitPeers reports whether the peers have been asked. It waits for that during the node's first seconds.
func (g *Guard) awaitPeers(ctx context.Context) bool {
	if g.hasAsked() {
		return true
	}
	select {
	case <-g.asked:
	case <-time.After(time.Until(g.started.Add(startTimeout))):
	case <-ctx.Done():
	}
	return g.hasAsked()
}

func (g *Guard) hasAsked() bool {
	select {
	case <-g.asked:
		return true
	default:
		return false
	}
}

func errUndecided() error {
	return model.Errorf(model.NotExecuted, "this node has not yet learned whether the other nodes have tokens: retry, or call another node").Retry(refreshInterval)
}

// verdictOf returns a recent verdict. Concurrent calls of one tenant share a lookup.
func (g *Guard) verdictOf(ctx context.Context, peer *openPeer, tenant string) (verdict, error) {
	stored, _ := peer.verdicts.Load(tenant)
	last, _ := stored.(verdict)
	if last.final || time.Since(last.at) < refreshInterval {
		return last, nil
	}
	lookup := g.lookups.DoChan(tenant, func() (any, error) {
		v := g.judge(context.WithoutCancel(ctx), tenant)
		peer.verdicts.Store(tenant, v)
		if v.hides && !last.hides {
			g.cfg.Logger.Warn(`a tenant's calls are refused: it has no entities, and a node without tokens serves those of the tenant "default"`,
				slog.String("tenant", tenant), slog.String("node_without_tokens", peer.name))
		}
		return v, nil
	})
	select {
	case result := <-lookup:
		v, _ := result.Val.(verdict)
		return v, nil
	case <-ctx.Done():
		return verdict{}, errUndecided()
	}
}

// judge looks for entities in the tenant and in "default". A shard that does not answer is no reason to refuse.
func (g *Guard) judge(ctx context.Context, tenant string) verdict {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	own, err := g.hasEntities(ctx, tenant, writv1.Consistency_STALE)
	if own || err != nil {
		return verdict{final: own, at: time.Now()}
	}
	hides, _ := g.defaultHasEntities(ctx) // false on error
	return verdict{hides: hides, at: time.Now()}
}

// defaultHasEntities first asks any replicas, which needs no leaders. The replicas of a restarted node can be behind,
// so the leaders confirm an empty result.
func (g *Guard) defaultHasEntities(ctx context.Context) (bool, error) {
	if found, _ := g.hasEntities(ctx, auth.DefaultTenant, writv1.Consistency_STALE); found { // on error, the leaders may answer
		return true, nil
	}
	return g.hasEntities(ctx, auth.DefaultTenant, writv1.Consistency_LINEARIZABLE)
}

// hasEntities reports whether a tenant has an entity of a user's kind. Deleted ones count, because they keep their
// idempotency keys.
func (g *Guard) hasEntities(ctx context.Context, tenant string, consistency writv1.Consistency) (bool, error) {
	for def := range g.cfg.Registry.All() {
		if def.Internal() {
			continue
		}
		req := &writv1.ListRequest{Selection: &writv1.Selection{Kind: def.Name(), Deleted: true, Partial: true}, Consistency: consistency, PageSize: 1}
		page, err := g.cfg.List(ctx, tenant, req)
		if err != nil || len(page.GetEntities()) > 0 {
			return err == nil, err
		}
	}
	return false, nil
}
