package query

import (
	"context"
	"log/slog"
	"runtime"
	"time"

	"writ/actors/entity"
	"writ/internal/format"
	"writ/internal/journal"
	"writ/internal/platform/pace"
	"writ/internal/shardwalk"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Leadership is the right to lead a shard.
type Leadership interface {
	Propose(rec *recordv1.Record, done func(error))
	Barrier(done func(error))
	LogTime() int64
}

// Replica is a node's replica of a shard at one moment.
type Replica struct {
	// Store is nil if the node has none that serves.
	Store *persistence.Store
	// Leadership is nil unless it leads.
	Leadership Leadership
	// Age is the time since it has heard its leader; Adrift, that it knows of none.
	Age        time.Duration
	Leaderless bool
}

// Search answers a question to one shard.
type Search = func(context.Context, *nodev1.SearchRequest) (*nodev1.SearchResponse, error)

// Config holds what a [Service] needs.
type Config struct {
	Registry  *entity.Registry
	ClusterID func() string
	// Map has no shards until the cluster has formed.
	Map func() sharding.Map
	// Sealed reports whether a shard is known to have split. Nil: shards never split.
	Sealed func(shard uint32) bool
	// Format is the active one.
	Format func() uint32
	// CaughtUp is false while a starting node may still see an old format. Nil: true.
	CaughtUp func() bool
	Replica  func(shard uint32) Replica
	// Route carries a question to a node that can answer it. Nil: all shards are here.
	Route func(ctx context.Context, req *nodev1.SearchRequest, local Search) (*nodev1.SearchResponse, error)
	// Admit refuses while a shard should not be written to. It may be nil.
	Admit func(shard uint32) error
	// Journals is that of the node's runtime. Nil: a new one.
	Journals *journal.Keeper
	// Forward carries a call to its entity's leader, and Maintain is the runtime's. They are needed
	// only if a kind has a journal.
	Forward  func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error)
	Maintain func(ctx context.Context, shard uint32, ref entity.Ref, work *journalv1.Maintenance) (bool, error)
	// JournalsEvery is the longest pause of RunJournals, for virtual time. 0: a minute, and
	// less while work waits.
	JournalsEvery time.Duration
	// Message is the largest message that the node sends, bytes; 0: any.
	Message int
	Logger  *slog.Logger
}

// Service is one node's part. It is safe for concurrent use. Its callers have checked the
// names in their requests; errors are an *[entity.Error] or the context's.
type Service struct {
	cfg Config
	// bytes bound a page or a batch, unless one entity is larger.
	bytes             int
	reading, building *pace.Pacer
	poked             chan struct{}
	rebuilder         rebuilder
	verdicts          verdicts
	serving           context.Context //nolint:containedctx // it is what Stop ends
	stop              context.CancelFunc
}

// The shares of a busy node's CPU time that long reads get, and the building of
// indexes.
const (
	readingShare  = 0.01
	buildingShare = 0.03
)

// New makes a catalog.
func New(cfg Config) *Service {
	if cfg.Journals == nil {
		cfg.Journals = journal.New(cfg.Registry)
	}
	c := &Service{cfg: cfg, bytes: 1 << 20, poked: make(chan struct{}, 1), rebuilder: rebuilder{turn: make(chan struct{}, 1)}}
	if cfg.Message > 0 {
		c.bytes = min(c.bytes, cfg.Message/4)
	}
	processors := float64(runtime.GOMAXPROCS(0))
	c.reading, c.building = pace.New(readingShare*processors, c.applied), pace.New(buildingShare*processors, c.applied)
	c.serving, c.stop = context.WithCancel(context.Background())
	cfg.Journals.SetServingCheck(func(m journal.Model) error { return c.checkServing(c.serving, m) })
	return c
}

// Stop ends all streams and waits, for which a stopping node would wait in vain.
func (s *Service) Stop() { s.stop() }

func errStopping() error {
	return entity.Errorf(entity.NotExecuted, "the node is stopping: continue on another node")
}

// applied counts the changes of all replicas here.
func (s *Service) applied() (changes uint64) {
	for _, shard := range s.cfg.Map().Shards() {
		if r := s.cfg.Replica(shard); r.Store != nil {
			changes += r.Store.ChangeNumber()
		}
	}
	return changes
}

// shards is the shard map, if the cluster can be asked.
func (s *Service) shards() (sharding.Map, error) {
	m := s.cfg.Map()
	if m.Len() == 0 {
		return m, entity.Errorf(entity.NotExecuted, `this node does not know the shards yet: "writ health" shows what it is waiting for`)
	}
	if active := s.cfg.Format(); active < format.Catalog {
		if s.cfg.CaughtUp != nil && !s.cfg.CaughtUp() || s.cfg.Format() != active {
			return m, entity.Errorf(entity.NotExecuted, "this node is still reading the cluster's state: retry")
		}
		return m, entity.Errorf(entity.Invalid, `lists and streams of changes need format %d, and the cluster writes format %d: run "writ cluster upgrade" once all nodes have this version`, format.Catalog, active)
	}
	return m, nil
}

func (s *Service) sealed(shard uint32) bool { return s.cfg.Sealed != nil && s.cfg.Sealed(shard) }

func (s *Service) ask(ctx context.Context, req *nodev1.SearchRequest) (*nodev1.SearchResponse, error) {
	req.ClusterId = s.cfg.ClusterID()
	if s.cfg.Route == nil || s.sealed(req.GetShard()) { // no route may be left to it
		return s.Search(ctx, req)
	}
	return s.cfg.Route(ctx, req, s.Search)
}

// askOwner asks the shard that owns an entity.
func (s *Service) askOwner(ctx context.Context, shards sharding.Map, ref entity.Ref, req *nodev1.SearchRequest) (*nodev1.SearchResponse, error) {
	return shardwalk.Owner(ctx, shards, ref, func(shard uint32) (*nodev1.SearchResponse, error) {
		req.Shard = shard
		return s.ask(ctx, req)
	})
}
