package model

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxRevisions is the number of revisions that a read model can define at once: the one that serves reads,
// and the one that will replace it.
const maxRevisions = 2

// Projection is one revision of a read model.
type Projection struct {
	Revision uint32
	Folds    []*JournalFold
}

// JournalFold is an entity.FoldRule without its Go types.
type JournalFold struct {
	Kind, Journal string
	Type          protoreflect.MessageType
	Route         func(id string, sequence uint64, at time.Time, event proto.Message) string
	Apply         func(r *Run, state, event proto.Message) error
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

// AddProjection adds a revision of a read model. A nil fold is a mistake that it reports.
func (d *Definition) AddProjection(revision uint32, folds []*JournalFold) {
	d.MustBeOpen("revision %d", revision)
	p := &Projection{Revision: revision}
	for _, f := range folds {
		switch {
		case f == nil:
			d.Wrong("revision %d has a fold that was not made by Fold, or whose function is nil", revision)
		case p.Fold(f.Kind, f.Journal) != nil:
			d.Wrong("revision %d folds journal %q of kind %q twice", revision, f.Journal, f.Kind)
		default:
			p.Folds = append(p.Folds, f)
		}
	}
	switch {
	case revision == 0:
		d.Wrong("the revisions of a projection start at 1")
	case len(folds) == 0:
		d.Wrong("revision %d folds no journal", revision)
	case d.Projection(revision) != nil:
		d.Wrong("revision %d is projected twice: pass all its folds to one call of Project", revision)
	case len(d.projections) == maxRevisions:
		d.Wrong("revision %d exceeds the limit: a read model has at most %d", revision, maxRevisions)
	}
	d.projections, d.Options.PurgesDeleted = append(d.projections, p), true
	slices.SortFunc(d.projections, func(a, b *Projection) int { return cmp.Compare(a.Revision, b.Revision) })
}

// Projections returns the revisions of a read model, lowest first. Other kinds have none.
func (d *Definition) Projections() []*Projection { return d.projections }

// Projection returns the given revision, or nil if this binary lacks it.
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
	case len(d.projections) == 0 && d.Options.AllowsGaps:
		errs = append(errs, errors.New("AllowGaps is for a read model: call Project, or remove the option"))
	case len(d.projections) > 0 && (len(d.commands)+len(d.events)+len(d.journals) > 0 || d.Options.IdleExpiry > 0):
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
