package entity

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// Project makes a kind a read model: its entities are computed from journals, by applying ("folding") each
// journal entry exactly once. A read model can have queries, indexes and tables, but no commands, events,
// timers or journals of its own. The option [PurgeDeleted] always applies to it.
//
// Revisions count from 1. Raise the revision whenever you change what a fold computes. Writ then folds the
// journals again in the background, and readers see the former revision until the new one is complete. To
// keep the former revision up to date during that rebuild, call Project for both revisions. If you remove the
// former revision's call, that revision receives no new entries.
func Project[S proto.Message](k *Kind[S], revision uint32, folds ...FoldRule[S]) {
	untyped := make([]*model.JournalFold, len(folds))
	for i, rule := range folds {
		untyped[i] = rule.fold
	}
	k.def.AddProjection(revision, untyped)
}

// FoldRule is the part of a projection that folds one journal into entities with state S.
type FoldRule[S proto.Message] struct{ fold *model.JournalFold }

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
	return FoldRule[S]{&model.JournalFold{
		Kind: journal.Kind(), Journal: journal.name, Type: model.TypeOf(zero),
		Route: func(id string, sequence uint64, at time.Time, event proto.Message) string {
			return route(JournalEntry[E]{ID: id, Sequence: sequence, Time: at, Event: event.(E)})
		},
		Apply: func(r *model.Run, state, event proto.Message) error {
			return apply((*Context)(r), state.(S), event.(E))
		},
	}}
}

// AllowGaps lets a read model serve a revision that is missing journal entries, because retention or a
// deletion removed them before they were folded. Without this option, such a revision is reported as
// incomplete, and the former revision continues to serve reads.
func AllowGaps() KindOption { return func(def *Definition) { def.Options.AllowsGaps = true } }
