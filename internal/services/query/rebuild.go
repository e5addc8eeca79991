package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"

	"writ/actors/apps/journal"
	"writ/base/fault"
	"writ/base/task"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// roundPause is the pause between two rounds of background work on journals and read models. While there
	// is work but none of it makes progress, the pause doubles up to maxRoundPause.
	roundPause    = 50 * time.Millisecond
	maxRoundPause = 5 * time.Second
	// askTimeout limits the time that one round of background work spends on calls to other nodes for one
	// read model.
	askTimeout = 10 * time.Second

	readModelsTask = "read_models"
)

// activity is the result of a round of background work on journals and read models: it found no work, found
// only work that has to wait, or made progress.
type activity int

const (
	idle activity = iota
	waiting
	working
)

// rebuilder holds the state of the background work on journals and read models in the shards that this node
// leads. None of it has to be durable, because any leader can find the remaining work in the internal indexes
// (see Service.hidden) and in the ledgers of the read models.
type rebuilder struct {
	turn chan struct{} // a semaphore that lets only one round run at a time

	// Only the running round uses these fields.
	led      []Leadership
	trimmed  []uint32 // the shards whose lag was reported
	ledgers  map[string]readLedger
	states   map[journal.Model]writv1.Projection_State
	backlogs map[backlog]*progress

	mu       sync.Mutex
	problems map[shardModel]string
	gauges   map[string]*ProjectionGauges
}

type readLedger struct {
	*journalv1.Ledger
	at time.Time
}

type shardModel struct {
	shard uint32
	journal.Model
}

func (b *rebuilder) problem(shard uint32, m journal.Model) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.problems[shardModel{shard, m}]
}

// ProjectionGauges holds a node's latest measurements of the background work on one kind's read model or
// journals, summed over all tenants.
type ProjectionGauges struct {
	// Behind counts the entities that still need background work, in the shards that this node leads.
	Behind uint64
	// Tenants counts the tenants by the state of their read model. It covers the tenants that have entities in
	// the shards that this node leads.
	Tenants map[writv1.Projection_State]int
}

// Projections returns the gauges of each read model, and of each kind for which the trimming of journals is
// stuck. The caller must not change the gauges.
func (s *Service) Projections() map[string]*ProjectionGauges {
	s.rebuilder.mu.Lock()
	defer s.rebuilder.mu.Unlock()
	return s.rebuilder.gauges
}

// RunJournals rebuilds read models and trims journals to their retention limits, until the context ends.
// [Service.Run] must run at the same time, because it builds the internal indexes in which RunJournals finds
// its work.
func (s *Service) RunJournals(ctx context.Context) {
	delays := backoff.ExponentialBackOff{InitialInterval: 2 * roundPause, Multiplier: 2, MaxInterval: max(maxRoundPause, s.cfg.JournalsEvery)}
	// An entity that cannot fold a journal entry wakes the task with each of its commits, so it needs MinRest.
	task.Run(ctx, s.tasks, task.Task[time.Time]{
		Name: readModelsTask, Wake: s.cfg.Journals.Woken(), MinRest: 4 * roundPause,
		Step: func(ctx context.Context, due time.Time) (time.Time, task.Result, error) {
			r, woken := &round{}, time.Now().Before(due)
			if s.cfg.Journals.Used() || s.tasks.Statuses()[journal.RetentionTask].Lag > 0 { // a deploy can add or remove journals
				r = s.round(ctx)
			}
			if woken || r.activity != waiting {
				delays.Reset()
			}
			rest := cmp.Or(s.cfg.JournalsEvery, checkInterval)
			switch r.activity {
			case working:
				rest, r.err = roundPause, nil // one failing read model must not slow down the others
			case waiting:
				rest = delays.NextBackOff()
			case idle:
			}
			return time.Now().Add(rest), task.Result{Rest: rest}, r.err
		},
	})
}

// MaintainJournals does one round of [Service.RunJournals]. It reports whether another round would make
// progress at once. It also lists the read models that are still changing, which excludes those in the states
// CURRENT, STUCK and INCOMPLETE.
func (s *Service) MaintainJournals(ctx context.Context) (more bool, unfinished []string) {
	r := s.round(ctx)
	return r.activity == working, r.unfinished
}

// tenantShard describes one tenant's entities in one shard that this node leads.
type tenantShard struct {
	shard      uint32
	store      *persistence.Store
	leadership Leadership
	kinds      []persistence.IndexStats
}

// round is one pass of the background work on journals and read models, over all tenants. It handles one page
// of entities from each backlog.
type round struct {
	*Service
	activity activity
	states   map[journal.Model]writv1.Projection_State
	backlogs map[backlog]*progress
	problems map[shardModel]string
	gauges   map[string]*ProjectionGauges
	// trims holds the journals that may be due, by shard.
	trims map[uint32][]*trim
	// unfinished lists the read models whose state will still change without an operator's help.
	unfinished []string
	// err is the first error that has postponed a read model.
	err error
}

func (s *Service) round(ctx context.Context) *round {
	b := &s.rebuilder
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return &round{}
	}
	r := &round{
		Service: s, states: map[journal.Model]writv1.Projection_State{}, backlogs: map[backlog]*progress{},
		problems: map[shardModel]string{}, gauges: map[string]*ProjectionGauges{}, trims: map[uint32][]*trim{},
	}
	for def := range s.cfg.Registry.All() {
		if journal.Newest(def) != nil {
			r.gauge(def.Name())
		}
	}
	tenants := r.tenantShards()
	for _, tenant := range slices.Sorted(maps.Keys(tenants)) {
		r.tenant(ctx, tenant, tenants[tenant])
	}
	r.trimAll(ctx)
	maps.DeleteFunc(b.ledgers, func(tenant string, _ readLedger) bool { return tenants[tenant] == nil })
	b.states, b.backlogs = r.states, r.backlogs
	b.mu.Lock()
	defer b.mu.Unlock()
	// If the errors that hold up the read models have changed, run another round soon, so that the status of
	// the read models shows them.
	if !maps.Equal(b.problems, r.problems) {
		r.note(working)
	}
	b.problems, b.gauges = r.problems, r.gauges
	return r
}

func (r *round) note(a activity) { r.activity = max(r.activity, a) }

func (r *round) gauge(kind string) *ProjectionGauges {
	if r.gauges[kind] == nil {
		r.gauges[kind] = &ProjectionGauges{Tenants: map[writv1.Projection_State]int{}}
	}
	return r.gauges[kind]
}

// tenantShards returns, for each tenant, the shards led by this node that hold its journals or read models.
func (r *round) tenantShards() map[string][]tenantShard {
	tenants := map[string][]tenantShard{}
	var led []Leadership
	for _, shard := range r.cfg.Map().Shards() {
		replica := r.cfg.Replica(shard)
		if replica.Leadership == nil || replica.Store == nil {
			continue
		}
		led = append(led, replica.Leadership)
		for n := range replica.Store.AllIndexStats {
			if n.Live == 0 || r.hidden(n.Kind) == nil {
				continue
			}
			held := tenants[n.Tenant]
			if len(held) == 0 || held[len(held)-1].shard != shard {
				held = append(held, tenantShard{shard: shard, store: replica.Store, leadership: replica.Leadership})
			}
			held[len(held)-1].kinds = append(held[len(held)-1].kinds, n)
			tenants[n.Tenant] = held
		}
	}
	// Drop the cached ledgers of the read models if this node's leaderships have changed. Another node may
	// have switched the serving revision in the meantime.
	if b := &r.rebuilder; !slices.Equal(led, b.led) {
		b.led, b.ledgers = led, map[string]readLedger{}
	}
	return tenants
}

func (r *round) tenant(ctx context.Context, tenant string, held []tenantShard) {
	// The map "agreed" says, for each read model, whether every shard leader runs a binary that has the
	// model's newest revision.
	agreed := map[string]bool{}
	for _, h := range held {
		for _, n := range h.kinds {
			plan := r.hidden(n.Kind)
			if plan == nil { // a deploy has removed the kind during this round
				continue
			}
			for _, t := range plan.Targets {
				if _, seen := agreed[t.Kind]; !seen {
					agreed[t.Kind] = r.model(ctx, journal.Model{Tenant: tenant, Kind: t.Kind}, held)
				}
			}
			for _, index := range plan.Indexes() {
				if _, unindexed := classes(n, index); unindexed > 0 {
					task.Signal(r.poked)
					r.note(working)
				}
			}
			for _, b := range r.backlogsOf(h.shard, plan, n, agreed) {
				if b.model == "" {
					r.trims[h.shard] = append(r.trims[h.shard], &trim{backlog: b, held: h, progress: r.progressOf(b)})
				} else {
					r.run(ctx, b, h)
				}
			}
		}
	}
}

// model updates a read model's gauges, and switches to its newest revision if that is fully rebuilt. It
// reports whether every shard leader runs a binary that has that revision.
func (r *round) model(ctx context.Context, m journal.Model, held []tenantShard) (agreed bool) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	log := r.cfg.Logger.With(slog.String("tenant", m.Tenant), slog.String("kind", m.Kind))
	before := r.rebuilder.states[m]
	p, err := r.advance(ctx, m, held)
	if err != nil {
		r.err = cmp.Or(r.err, fmt.Errorf("read model %s of tenant %s: %w", m.Kind, m.Tenant, err))
		p = &writv1.Projection{State: before}
	}
	state := p.GetState()
	r.states[m] = state
	r.gauge(m.Kind).Tenants[state]++
	if err != nil || state != writv1.Projection_CURRENT {
		r.note(waiting)
	}
	needsAttention := state == writv1.Projection_STUCK || state == writv1.Projection_INCOMPLETE
	if err != nil || state != writv1.Projection_CURRENT && !needsAttention {
		r.unfinished = append(r.unfinished, m.Kind)
	}
	switch {
	case state == before:
	case needsAttention:
		log.Warn("a projection needs attention", slog.String("state", state.String()), slog.String("reason", p.GetReason()))
	case state == writv1.Projection_DEPLOYING || p.GetServingRevision() < p.GetRevision():
		log.Info("a projection has a new revision", slog.String("state", state.String()), slog.Uint64("revision", uint64(p.GetRevision())))
	}
	return err == nil && state != writv1.Projection_DEPLOYING
}

// advance returns a read model's status, and switches reads to the newest revision if that is fully rebuilt.
// To save network calls, it skips asking the other shards for their progress if the newest revision already
// serves reads, or while the local shards are still rebuilding.
func (r *round) advance(ctx context.Context, m journal.Model, held []tenantShard) (_ *writv1.Projection, err error) {
	b, def := &r.rebuilder, r.cfg.Registry.Kind(m.Kind)
	newest, parts, behind := journal.Newest(def), make([]*nodev1.ProjectionPart, len(held)), uint64(0)
	if newest == nil {
		return nil, errors.New("a deploy has just removed it")
	}
	for i, h := range held {
		if parts[i], err = r.projectionPart(h.shard, h.store, m, h.kinds); err != nil {
			return nil, err
		}
		behind += parts[i].GetBehind()
	}
	here := projectionStatus(def, b.ledgers[m.Tenant].Ledger, parts)
	r.gauge(m.Kind).Behind += here.GetBehind()
	serves := r.cfg.Journals.Serving(m) == newest.Revision
	counted := !serves && (behind == 0 || b.states[m] != writv1.Projection_REBUILDING)
	if counted {
		if parts, err = r.census(ctx, m); err != nil {
			return nil, err
		}
	}
	ledger := b.ledgers[m.Tenant]
	if !serves || here.GetServingRevision() != newest.Revision || time.Since(ledger.at) >= checkInterval {
		if ledger.Ledger, err = r.ledger(ctx, m.Tenant, nil); err != nil {
			return nil, err
		}
		b.ledgers[m.Tenant] = readLedger{ledger.Ledger, time.Now()}
	}
	p := projectionStatus(def, ledger.Ledger, parts)
	if !counted || !canSwitch(p) {
		return p, nil
	}
	// Before switching reads to the new revision, count the remaining work of all shards a second time,
	// because the shards answer at different times. The first count proves that all journal entries have
	// reached the read model. But an entity may have received its last entries after its own shard had
	// answered, and may not have applied them to its state yet.
	if parts, err = r.census(ctx, m); err != nil {
		return nil, err
	}
	p = projectionStatus(def, ledger.Ledger, parts)
	if !canSwitch(p) {
		return p, nil
	}
	to := &journalv1.Switch{Kind: m.Kind, Revision: newest.Revision}
	if !def.AllowsGaps() {
		to.Journals = journal.Journals(newest)
	}
	if err := fault.Point(fault.BeforeSwitch); err != nil {
		return nil, err
	}
	if _, err := r.ledger(ctx, m.Tenant, to); err != nil {
		return nil, err
	}
	r.note(working)
	return p, fault.Point(fault.AfterSwitch)
}

// canSwitch reports whether the newest revision of a read model is fully rebuilt but is not serving reads
// yet, according to the status p.
func canSwitch(p *writv1.Projection) bool {
	complete := p.GetBehind() == 0
	return complete && p.GetState() == writv1.Projection_REBUILDING && p.GetServingRevision() < p.GetRevision()
}
