package journal

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/model"
	journalv1 "writ/proto/writ/journal/v1"
)

// Keeper holds the [Plan] of each kind on a node. It also caches which revision of each read model serves
// reads. It is safe for concurrent use.
type Keeper struct {
	registry *model.Registry
	planned  atomic.Pointer[planned]
	woken    chan struct{}

	mu      sync.RWMutex
	serving map[Model]uint32
	check   func(Model) error
}

// Model names the read model of one tenant.
type Model struct{ Tenant, Kind string }

// Plan describes a kind that keeps journals or is a read model. It lists the read model revisions that the
// kind feeds or implements, and the names of the kind's internal indexes.
type Plan struct {
	Def *model.Definition
	// Targets lists the read model revisions that are computed from this kind's journals. If the kind is
	// itself a read model, the list holds the kind's own revisions. It is sorted by [Target.Index].
	Targets []Target
	// Upkeep is the name of an internal index that finds the entities with maintenance to do: trimming a
	// journal, removing obsolete table entries, or switching to another revision of a read model. See
	// [Plan.Indexed].
	Upkeep string
}

// Target is one revision of a read model.
type Target struct {
	Kind string
	*model.Projection
	// Index is the name of a hidden index. It finds the entities with journal entries that this revision has
	// not folded yet.
	Index string
}

// New returns a keeper for a node's kinds. registry may be nil.
func New(registry *model.Registry) *Keeper {
	return &Keeper{registry: registry, woken: make(chan struct{}, 1), serving: map[Model]uint32{}}
}

// planned caches the [Plan] of each kind, for one snapshot of the registry of kinds. Deploying an app
// replaces the snapshot, and the plans are then computed again.
type planned struct {
	kinds *model.Snapshot
	plans map[string]*Plan
}

func (k *Keeper) plans() map[string]*Plan {
	if k.registry == nil {
		return nil
	}
	kinds, p := k.registry.Load(), k.planned.Load()
	if p == nil || p.kinds != kinds {
		p = &planned{kinds, plansOf(kinds.Kinds)}
		k.planned.Store(p)
	}
	return p.plans
}

func plansOf(kinds map[string]*model.Definition) map[string]*Plan {
	plans := map[string]*Plan{}
	for _, def := range kinds {
		if len(def.Journals())+len(def.Projections()) > 0 {
			plans[def.Name()] = &Plan{Def: def, Upkeep: upkeepIndex(def)}
		}
	}
	for _, plan := range plans {
		for _, def := range kinds {
			for _, p := range def.Projections() {
				if def == plan.Def || slices.ContainsFunc(p.Folds, func(f *model.JournalFold) bool { return f.Kind == plan.Def.Name() }) {
					plan.Targets = append(plan.Targets, Target{def.Name(), p, behindIndex(def.Name(), p.Revision)})
				}
			}
		}
		slices.SortFunc(plan.Targets, func(a, b Target) int { return cmp.Compare(a.Index, b.Index) })
	}
	return plans
}

// Used reports whether any kind has a journal.
func (k *Keeper) Used() bool { return len(k.plans()) > 0 }

// Plan returns a kind's plan, or nil if the kind has no journals and is not a read model.
func (k *Keeper) Plan(kind string) *Plan { return k.plans()[kind] }

// IsModel reports whether the kind is a read model.
func (p *Plan) IsModel() bool { return len(p.Def.Projections()) > 0 }

// Newest returns the highest revision of a read model in this binary, or nil if the kind is not a read model.
func Newest(def *model.Definition) *model.Projection {
	if def == nil || len(def.Projections()) == 0 {
		return nil
	}
	return def.Projections()[len(def.Projections())-1]
}

// Serving returns the revision of a read model that serves reads, as far as this node knows, or 0 if it knows
// none. An outdated answer is harmless: the serving revision only increases, so entities merely switch to it
// later.
func (k *Keeper) Serving(m Model) uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.serving[m]
}

// Learn caches the serving revision of each of a tenant's read models, as read from the tenant's ledger.
func (k *Keeper) Learn(tenant string, serving map[string]uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for kind, revision := range serving {
		m := Model{tenant, kind}
		k.serving[m] = max(k.serving[m], revision)
	}
}

// SetServingCheck sets the function that [Keeper.CheckShown] calls when this node knows no serving revision
// of a read model. The function must ask the cluster, and return nil if reads are allowed. They are allowed
// if the read model does have a serving revision, or if there are no journal entries to build it from.
func (k *Keeper) SetServingCheck(check func(Model) error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.check = check
}

// CheckShown returns an error if an entity of a read model cannot be read yet. That is the case if the read
// model has no serving revision, or if the entity has not switched to its first revision. The callback must
// read the entity's current header, the table entry that says which revision the entity uses. It may be
// called twice.
func (k *Keeper) CheckShown(m Model, header func() (*journalv1.Header, error)) error {
	k.mu.RLock()
	serves, check := k.serving[m] > 0, k.check
	k.mu.RUnlock()
	h, err := header()
	if err == nil && h.GetShown() == 0 && !serves && check != nil {
		if err := check(m); err != nil {
			return err
		}
		// Read the header again, because a rebuild of the read model may have switched the entity to its
		// first revision meanwhile.
		h, err = header()
	}
	if err == nil && h.GetShown() == 0 && len(h.GetSlots()) > 0 {
		return ErrSwitching(m.Kind)
	}
	return err
}

// RetryUnserved is how long a caller should wait before it retries a read of a read model that has no serving
// revision yet.
const RetryUnserved = 250 * time.Millisecond

// ErrSwitching returns the error for reading an entity of a read model that has not switched to its first
// revision yet.
func ErrSwitching(kind string) error {
	return model.Errorf(model.NotExecuted, `read model %q is switching to its first revision: retry, or see "writ projections status"`, kind).
		Retry(RetryUnserved)
}

// Wake signals that there may be background work.
func (k *Keeper) Wake() {
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

// Woken returns a channel that receives a value after a call of Wake.
func (k *Keeper) Woken() <-chan struct{} { return k.woken }
