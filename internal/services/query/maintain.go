package query

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/base/task"
	"writ/persistence"
	journalv1 "writ/proto/writ/journal/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// maintenancePage is the number of entities of one backlog that are worked on at once.
	// It limits how many of them have events in flight, so that a rebuild sends journal entries no faster
	// than the read model can process them.
	maintenancePage = 256
	// pageTimeout is how long background work is retried on a page of entities that make no progress, before
	// it moves on to the next page.
	pageTimeout     = 2 * time.Second
	maintenanceCost = 50 * time.Microsecond
)

// backlog identifies a set of entities that need the same background work on a journal or a read model.
// The entities have the same shard, tenant and kind, and are found through an
// internal index that groups entities by the work that they need (see the function classes).
type backlog struct {
	shard        uint32
	tenant, kind string
	index        persistence.Index
	// model and revision describe the work. If both are set, it brings that revision of that read model
	// up to date. If only model is set, it switches the read model's entities to the serving revision. If
	// neither is set, it trims journals.
	model    string
	revision uint32
}

// progress records the index position from which the next page of a backlog is read. An entity
// leaves that part of the index when its work is done, so reading from the same position usually returns new
// entities. The position advances only past entities that are stuck or trimmed.
type progress struct {
	// rewound is when retention last began again at the start of its backlog.
	rewound time.Time
	after   persistence.Place
	found   time.Time // when the backlog was first seen
	moved   time.Time
	problem string
	// wave and lag belong to retention. lag is the time for which the first entity in the index has been due.
	wave   wave
	lag    time.Duration
	failed bool // an entity has failed since the first page was last read
}

func (r *round) backlogsOf(shard uint32, plan *journal.Plan, n persistence.IndexStats, agreed map[string]bool) (backlogs []backlog) {
	add := func(index string, class uint32, model string, revision uint32) {
		if i := (persistence.Index{Name: index, Revision: class}); n.Indexed[i] > 0 {
			backlogs = append(backlogs, backlog{shard, n.Tenant, n.Kind, i, model, revision})
		}
	}
	serving := func(kind string) uint32 { return r.cfg.Journals.Serving(journal.Model{Tenant: n.Tenant, Kind: kind}) }
	for _, t := range plan.Targets {
		if t.Revision == serving(t.Kind) || t.Revision > serving(t.Kind) && agreed[t.Kind] {
			add(t.Index, journal.Behind, t.Kind, t.Revision)
		}
	}
	if !plan.IsModel() {
		add(plan.Upkeep, 0, "", 0)
		return backlogs
	}
	shown, _ := classes(n, plan.Upkeep)
	for _, revision := range slices.Sorted(maps.Keys(shown)) {
		if revision < serving(n.Kind) {
			add(plan.Upkeep, revision, n.Kind, 0)
		}
	}
	return backlogs
}

// run works on the next page of a read model's backlog.
func (r *round) run(ctx context.Context, b backlog, h tenantShard) {
	p := r.progressOf(b)
	page, err := p.nextPage(b, h, maintenancePage)
	if err == nil && len(page) == 0 {
		return
	}
	commits := 0
	if err == nil {
		commits = r.maintain(ctx, b, p, page)
	}
	_ = r.tasks.Account(ctx, readModelsTask, task.Result{ChangesEntities: true, Items: commits, Cost: time.Duration(commits) * maintenanceCost}) // the caller checks the context
	r.record(b, p, commits)
}

func (r *round) progressOf(b backlog) *progress {
	return cmp.Or(r.rebuilder.backlogs[b], &progress{found: time.Now(), moved: time.Now()})
}

// nextPage returns up to limit entities. At the end of the backlog, it starts again with those that were stuck.
func (p *progress) nextPage(b backlog, h tenantShard, limit int) ([]persistence.Place, error) {
	// A steady load never lets retention reach that end, and a journal that grows too long enters at the start.
	if b.model == "" && time.Since(p.rewound) >= time.Minute {
		p.after = persistence.Place{}
		p.rewound = time.Now()
	}
	page, err := b.page(h, p.after, limit)
	if err != nil || len(page) > 0 || p.after == (persistence.Place{}) {
		return page, err
	}
	if !p.failed {
		p.problem = ""
	}
	p.after = persistence.Place{}
	p.failed = false
	return b.page(h, p.after, limit)
}

// record notes the result of the round's work on a backlog that was not empty.
func (r *round) record(b backlog, p *progress, commits int) {
	r.backlogs[b] = p
	r.note(waiting)
	if commits > 0 {
		r.note(working)
	}
	switch {
	case p.problem == "":
	case r.blocks(b):
		r.problems[shardModel{b.shard, journal.Model{Tenant: b.tenant, Kind: b.model}}] = p.problem
	default:
		r.gauge(cmp.Or(b.model, b.kind)).Tenants[writv1.Projection_STUCK]++
	}
}

// blocks reports whether a failure in a backlog means that its read model is stuck. A failure in
// an older revision of the projection does not count, because the newest revision may have been deployed to
// fix it.
func (r *round) blocks(b backlog) bool {
	newest := journal.Newest(r.cfg.Registry.Kind(b.model))
	return newest != nil && (b.revision == 0 || b.revision == newest.Revision)
}

func (b backlog) page(h tenantShard, after persistence.Place, limit int) (page []persistence.Place, err error) {
	sel := persistence.Selection{Tenant: b.tenant, Kind: b.kind, Index: b.index, Stateless: true}
	if b.model == "" {
		sel.To = h.dueBound()
	}
	for step := (persistence.Step{More: true, Last: after}); step.More && len(page) < limit && err == nil; {
		step, err = h.store.Select(sel, step.Last, func(e persistence.Selected) bool {
			page = append(page, e.Place)
			return len(page) < limit
		})
	}
	return page, err
}

// maintain asks each entity of a page to do its work, and returns how many have committed. It changes only p.
func (r *round) maintain(ctx context.Context, b backlog, p *progress, page []persistence.Place) int {
	work := &journalv1.Maintenance{}
	if b.revision != 0 {
		work.Kind, work.Revision = b.model, b.revision
	}
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	moved, stuck := make([]bool, len(page)), make([]error, len(page))
	var wg sync.WaitGroup
	for i, at := range page {
		wg.Go(func() {
			var err error
			moved[i], err = r.cfg.Maintain(asking, b.shard, model.Ref{Tenant: b.tenant, Kind: b.kind, ID: at.ID}, work)
			if model.ReasonOf(err) == "" && asking.Err() == nil {
				stuck[i] = err
			}
		})
	}
	wg.Wait()
	commits, leading := 0, true
	for i, at := range page {
		if moved[i] {
			commits++
		}
		// A trimmed entity has moved in the index. Reading from the same place would pass over its deleted key again.
		leading = leading && (stuck[i] != nil || moved[i] && b.model == "")
		if leading {
			p.after = at
		}
		if stuck[i] != nil && !p.failed {
			problem := fmt.Sprintf("%s/%s: %.512v", b.kind, at.ID, stuck[i])
			if !r.blocks(b) && problem != p.problem {
				r.cfg.Logger.Warn("a journal's retention, or the former revision of a read model, is stuck", slog.String("tenant", b.tenant), slog.String("reason", problem))
			}
			p.problem, p.failed = problem, true
		}
	}
	switch {
	case commits > 0:
		p.moved = time.Now()
	case time.Since(p.moved) >= pageTimeout:
		p.after, p.moved = page[len(page)-1], time.Now()
	}
	return commits
}
