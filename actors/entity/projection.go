package entity

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxRevisions is the number of revisions that a read model can define at once: the one that serves reads,
// and the one that will replace it.
const maxRevisions = 2

// Project makes a kind a read model: its entities are computed from journals, by applying ("folding") each
// journal entry exactly once. A read model can have queries, indexes and tables, but no commands, events,
// timers or journals of its own. The option [PurgeDeleted] always applies to it.
//
// Revisions count from 1. Raise the revision whenever you change what a fold computes. Writ then folds the
// journals again in the background, and readers see the former revision until the new one is complete. To
// keep the former revision up to date during that rebuild, call Project for both revisions. If you remove the
// former revision's call, that revision receives no new entries.
func Project[S proto.Message](k *Kind[S], revision uint32, folds ...FoldRule[S]) {
	d := k.def
	if d.registered.Load() {
		panic(fmt.Sprintf("entity: revision %d is defined after kind %q was registered: define all of a kind before NewRegistry", revision, d.name))
	}
	p := &Projection{Revision: revision}
	for _, rule := range folds {
		switch f := rule.fold; {
		case f == nil:
			d.wrong("revision %d has a fold that was not made by Fold, or whose function is nil", revision)
		case p.Fold(f.Kind, f.Journal) != nil:
			d.wrong("revision %d folds journal %q of kind %q twice", revision, f.Journal, f.Kind)
		default:
			p.Folds = append(p.Folds, f)
		}
	}
	switch {
	case revision == 0:
		d.wrong("the revisions of a projection start at 1")
	case len(folds) == 0:
		d.wrong("revision %d folds no journal", revision)
	case d.Projection(revision) != nil:
		d.wrong("revision %d is projected twice: pass all its folds to one call of Project", revision)
	case len(d.projections) == maxRevisions:
		d.wrong("revision %d exceeds the limit: a read model has at most %d", revision, maxRevisions)
	}
	d.projections, d.purgesDeleted = append(d.projections, p), true
	slices.SortFunc(d.projections, func(a, b *Projection) int { return cmp.Compare(a.Revision, b.Revision) })
}

// FoldRule is the part of a projection that folds one journal into entities with state S.
type FoldRule[S proto.Message] struct{ fold *JournalFold }

// Fold returns the rule by which a read model (see [Project]) applies the entries of a journal. The function
// "route" returns the id of the entity that receives an entry, or "" to leave the entry out. The function
// "apply" then runs in that entity like an event's handler. In it, [Context.Source] is the entity that owns
// the journal, and [Context.Time] is the entry's time. It may use tables and [Context.Delete], but must not
// emit events or set timers.
//
// Both functions must depend only on their arguments. The entries of one journal arrive in
// order; those of different entities' journals arrive in any order.
func Fold[S, J, E proto.Message](journal Journal[J, E], route func(JournalEntry[E]) string, apply func(*Context, S, E) error) FoldRule[S] {
	if route == nil || apply == nil {
		return FoldRule[S]{}
	}
	var zero E
	return FoldRule[S]{&JournalFold{
		Kind: journal.Kind(), Journal: journal.name, Type: messageType(zero),
		Route: func(e JournalEntry[proto.Message]) string {
			return route(JournalEntry[E]{ID: e.ID, Sequence: e.Sequence, Time: e.Time, Event: e.Event.(E)})
		},
		Apply: func(c *Context, state, event proto.Message) error { return apply(c, state.(S), event.(E)) },
	}}
}

// AllowGaps lets a read model serve a revision that is missing journal entries, because retention or a
// deletion removed them before they were folded. Without this option, such a revision is reported as
// incomplete, and the former revision continues to serve reads.
func AllowGaps() KindOption { return func(def *Definition) { def.allowsGaps = true } }

// AllowsGaps reports whether the kind has the option [AllowGaps].
func (d *Definition) AllowsGaps() bool { return d.allowsGaps }

// Projection is one revision of a read model.
//
// Deprecated: Only Writ's runtime uses this.
type Projection struct {
	Revision uint32
	Folds    []*JournalFold
}

// JournalFold is a [FoldRule] without its Go types.
//
// Deprecated: Only Writ's runtime uses this.
type JournalFold struct {
	Kind, Journal string
	Type          protoreflect.MessageType
	Route         func(JournalEntry[proto.Message]) string
	Apply         func(c *Context, state, event proto.Message) error
}

// Fold returns the rule by which p applies the entries of the given kind's journal, or nil if p does not use
// that journal. p may be nil.
func (p *Projection) Fold(kind, journal string) *JournalFold {
	if p != nil {
		for _, f := range p.Folds {
			if f.Kind == kind && f.Journal == journal {
				return f
			}
		}
	}
	return nil
}

// Projections returns the revisions of a read model, lowest first. Other kinds have none.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Projections() []*Projection { return d.projections }

// Projection returns the given revision, or nil if this binary lacks it.
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Projection(revision uint32) *Projection {
	for _, p := range d.projections {
		if p.Revision == revision {
			return p
		}
	}
	return nil
}

// checkProjections validates the kind's projections. It also reports an error if a read model has commands,
// events, journals or ExpireIdle, because a rebuild would lose the changes that they make.
func (d *Definition) checkProjections(r *Registry) (errs []error) {
	switch {
	case len(d.projections) == 0 && d.allowsGaps:
		errs = append(errs, errors.New("AllowGaps is for a read model: call Project, or remove the option"))
	case len(d.projections) > 0 && (len(d.commands)+len(d.events)+len(d.journals) > 0 || d.idleExpiry > 0):
		errs = append(errs, errors.New("a read model changes only through its projection: remove its commands, events, journals and ExpireIdle"))
	}
	for _, p := range d.projections {
		for _, f := range p.Folds {
			if source := r.Kind(f.Kind); source == nil || source.Journal(f.Journal) == nil || source.Journal(f.Journal).Type != f.Type {
				errs = append(errs, fmt.Errorf("it folds journal %q of kind %q, which no registered kind keeps with that event type: call the journal's Keep", f.Journal, f.Kind))
			}
		}
	}
	return errs
}
