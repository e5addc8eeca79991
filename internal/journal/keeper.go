package journal

import (
	"cmp"
	"slices"
	"sync"

	"writ/actors/entity"
)

// Keeper is what one node knows about journals and read models. It is safe for concurrent use.
type Keeper struct {
	plans map[string]*Plan
	woken chan struct{}

	mu      sync.RWMutex
	serving map[Model]uint32
}

// Model names the read model of one tenant.
type Model struct{ Tenant, Kind string }

// Plan is what a kind has to do with journals: it keeps some, or is a read model.
type Plan struct {
	Def *entity.Definition
	// Targets are the revisions that the kind's journals feed, or the read model's own, in the
	// order of their indexes.
	Targets []Target
	// Upkeep is the index that finds entities with other work: see [Plan.Indexed].
	Upkeep string
}

// Target is one revision of a read model.
type Target struct {
	Kind string
	*entity.Projection
	// Index has the entities that hold entries which the revision has not folded.
	Index string
}

// New makes the keeper of a node's kinds. registry may be nil.
func New(registry *entity.Registry) *Keeper {
	k := &Keeper{plans: map[string]*Plan{}, woken: make(chan struct{}, 1), serving: map[Model]uint32{}}
	if registry == nil {
		return k
	}
	for def := range registry.All() {
		if len(def.Journals())+len(def.Projections()) > 0 {
			k.plans[def.Name()] = &Plan{Def: def, Upkeep: upkeepIndex(def)}
		}
	}
	for _, plan := range k.plans {
		for model := range registry.All() {
			for _, p := range model.Projections() {
				if model == plan.Def || slices.ContainsFunc(p.Folds, func(f *entity.JournalFold) bool { return f.Kind == plan.Def.Name() }) {
					plan.Targets = append(plan.Targets, Target{model.Name(), p, behindIndex(model.Name(), p.Revision)})
				}
			}
		}
		slices.SortFunc(plan.Targets, func(a, b Target) int { return cmp.Compare(a.Index, b.Index) })
	}
	return k
}

// Used reports whether any kind has a journal.
func (k *Keeper) Used() bool { return len(k.plans) > 0 }

// Plan is nil for a kind that has nothing to do with journals.
func (k *Keeper) Plan(kind string) *Plan { return k.plans[kind] }

// IsModel reports whether the kind is a read model.
func (p *Plan) IsModel() bool { return len(p.Def.Projections()) > 0 }

// Newest is the highest revision of a read model in this binary, nil for any other kind.
func Newest(def *entity.Definition) *entity.Projection {
	if def == nil || len(def.Projections()) == 0 {
		return nil
	}
	return def.Projections()[len(def.Projections())-1]
}

// Serving is the revision that serves as far as this node has heard; 0: none. It only rises, so
// an old answer delays a switch and does no other harm.
func (k *Keeper) Serving(m Model) uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.serving[m]
}

// Learn takes note of what a tenant's ledger has committed.
func (k *Keeper) Learn(tenant string, serving map[string]uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for kind, revision := range serving {
		m := Model{tenant, kind}
		k.serving[m] = max(k.serving[m], revision)
	}
}

// Wake says that there may be background work.
func (k *Keeper) Wake() {
	select {
	case k.woken <- struct{}{}:
	default:
	}
}

// Woken receives after a call of Wake.
func (k *Keeper) Woken() <-chan struct{} { return k.woken }
