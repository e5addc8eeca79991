package journal

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	journalv1 "writ/proto/writ/journal/v1"
)

// Keeper holds a node's plans for its kinds, and the serving revisions that the node has learned. It is safe
// for concurrent use.
type Keeper struct {
	plans map[string]*Plan
	woken chan struct{}

	mu      sync.RWMutex
	serving map[Model]uint32
	check   func(Model) error
}

// Model names the read model of one tenant.
type Model struct{ Tenant, Kind string }

// Plan describes a kind that keeps journals or is a read model.
type Plan struct {
	Def *entity.Definition
	// Targets are the revisions that fold the kind's journals or, for a read model, its own revisions. They
	// are sorted by the names of their indexes.
	Targets []Target
	// Upkeep names the hidden index that finds entities with journals to trim, garbage to remove or a
	// revision to switch to. See [Plan.Indexed].
	Upkeep string
}

// Target is one revision of a read model.
type Target struct {
	Kind string
	*entity.Projection
	// Index names the hidden index of the entities that hold entries which this revision has not folded.
	Index string
}

// New returns a keeper for a node's kinds. registry may be nil.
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

// Plan returns a kind's plan, or nil if the kind has no journals and is not a read model.
func (k *Keeper) Plan(kind string) *Plan { return k.plans[kind] }

// IsModel reports whether the kind is a read model.
func (p *Plan) IsModel() bool { return len(p.Def.Projections()) > 0 }

// Newest returns the highest revision of a read model in this binary, or nil if the kind is not a read model.
func Newest(def *entity.Definition) *entity.Projection {
	if def == nil || len(def.Projections()) == 0 {
		return nil
	}
	return def.Projections()[len(def.Projections())-1]
}

// Serving returns the highest serving revision that this node has learned, or 0 if it knows none. The serving
// revision only increases, so an outdated answer can only delay a switch.
func (k *Keeper) Serving(m Model) uint32 {
	k.mu.RLock()
	defer k.mu.RUnlock()
	return k.serving[m]
}

// Learn records the serving revisions that were read from a tenant's ledger.
func (k *Keeper) Learn(tenant string, serving map[string]uint32) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for kind, revision := range serving {
		m := Model{tenant, kind}
		k.serving[m] = max(k.serving[m], revision)
	}
}

// SetServingCheck sets the function with which [Keeper.CheckShown] asks the cluster about a read model
// for which this node knows no serving revision. The function returns nil if an empty state is a true answer.
func (k *Keeper) SetServingCheck(check func(Model) error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.check = check
}

// CheckShown returns an error if the state of a read model's entity is empty only because no revision
// serves yet, or because the entity has not switched to it. header reads the entity's current header.
func (k *Keeper) CheckShown(m Model, header func() (*journalv1.Header, error)) error {
	k.mu.RLock()
	serves, check := k.serving[m] > 0, k.check
	k.mu.RUnlock()
	h, err := header()
	if err == nil && h.GetShown() == 0 && !serves && check != nil {
		if err := check(m); err != nil {
			return err
		}
		h, err = header() // the rebuild may have reached the entity in the meantime
	}
	if err == nil && h.GetShown() == 0 && len(h.GetSlots()) > 0 {
		return ErrSwitching(m.Kind)
	}
	return err
}

// RetryUnserved is the time after which a caller should try again to read a model that does not serve yet.
const RetryUnserved = 250 * time.Millisecond

// ErrSwitching returns the error for a read that finds an entity before its first switch.
func ErrSwitching(kind string) error {
	return entity.Errorf(entity.NotExecuted, `read model %q is switching to its first revision: retry, or see "writ projections status"`, kind).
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
