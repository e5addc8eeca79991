package actors

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/fault"
	"writ/internal/format"
	"writ/internal/journal"
	journalv1 "writ/proto/writ/journal/v1"
)

// feedBytes bounds the journal entries that one commit sends, unless a single one is larger.
const feedBytes = 512 << 10

func usesJournals(def *entity.Definition) bool {
	return len(def.Journals())+len(def.Projections()) > 0
}

func (a *activation) journalTurn(ctx *entity.Context) *journal.Turn {
	cfg := &a.rt.cfg
	return &journal.Turn{
		Keeper: cfg.Journals, Plan: cfg.Journals.Plan(a.ref.Kind), Context: ctx, Version: a.current.version + 1, Sequence: a.sequence,
		Limits:    journal.Limits{Events: cfg.Limits.Rows, Entries: cfg.Limits.Entries, Bytes: min(feedBytes, cfg.Limits.journalEntry()), Name: cfg.Limits.Name},
		Delivered: a.delivered, Congested: a.entry.pending.Load() > int64(cfg.Limits.Outbox/2),
	}
}

// journalEntry leaves room for what wraps an entry in a table and in an event.
func (l Limits) journalEntry() int { return min(l.State, l.Event) / 4 }

// keepJournals adds to a handler's context what follows from it for journals and read models.
// An error aborts the handler.
func (a *activation) keepJournals(ctx *entity.Context, d *decision) {
	if len(ctx.Journaled()) == 0 && !usesJournals(a.def) || ctx.Failure() != nil {
		return
	}
	err := a.checkJournaled(ctx.Journaled())
	if err == nil && a.rt.cfg.Format() >= format.Journals {
		var work bool
		if d.indexed, work, err = a.journalTurn(ctx).Finish(d.indexed); work {
			a.maintainAfter = a.current.version + 1
		}
	}
	if err != nil {
		ctx.Abort(err)
	}
}

func (a *activation) checkJournaled(changes []entity.JournalChange) error {
	for _, change := range changes {
		switch kept, most := a.def.Journal(change.Journal), a.rt.cfg.Limits.journalEntry(); {
		case change.Kind != a.ref.Kind || kept == nil || change.Type != "" && change.Type != string(kept.Type.Descriptor().FullName()):
			return errors.New("it used journal " + change.Journal + " of kind " + change.Kind + ", which its own kind does not keep: call the journal's Keep")
		case len(change.Data) > most:
			return entity.OverLimit("journal entry", "of a journal entry", len(change.Data), most)
		case a.rt.cfg.Format() < format.Journals:
			return entity.Errorf(entity.NotExecuted, `journals need format %d: upgrade all nodes, then run "writ cluster upgrade"`, format.Journals)
		}
	}
	return nil
}

// committedJournals wakes the background work once the store shows it.
func (a *activation) committedJournals() {
	if a.maintainAfter != 0 {
		a.rt.cfg.Journals.Wake()
		if a.committed.version >= a.maintainAfter {
			a.maintainAfter = 0
		}
	}
}

// deleteJournals is keepJournals for a deletion that no handler has made.
func (a *activation) deleteJournals(d *decision) error {
	if !usesJournals(a.def) {
		return nil
	}
	ctx := entity.NewContext(a.ref, entity.Ref{}, d.now)
	ctx.SetTables(currentTables{a})
	ctx.Delete()
	a.keepJournals(ctx, d)
	d.emitted = ctx.Emitted()
	return ctx.Failure()
}

// feedHandler is the handler of an event that brings journal entries to a read model; nil for
// any other.
func (a *activation) feedHandler(event string) *entity.Handler {
	if journal.Newest(a.def) == nil || event != string(proto.MessageName(&journalv1.Feed{})) {
		return nil
	}
	return entity.NewHandler(func(ctx *entity.Context, state proto.Message, feed *journalv1.Feed) error {
		err := a.journalTurn(ctx).Take(state, feed)
		if entity.ReasonOf(err) == entity.NotExecuted { // trouble of this node: no attempt counts
			ctx.Abort(err)
		}
		return err
	})
}

// delivered implements journal.Turn.Delivered.
func (a *activation) delivered(through uint64, kinds ...string) (bool, error) {
	store := a.shard.store
	rec, err := store.Entity(a.ref)
	if err != nil || rec.GetSourceSequence() < through {
		return false, a.rt.unreadTable(a.ref, err)
	}
	lanes, err := store.WaitingLanes(a.ref)
	for to := range lanes {
		if !slices.Contains(kinds, to.Kind) {
			continue
		}
		if rows, err := store.Rows(a.ref, to, 0, 1, 0); err != nil || len(rows) > 0 && rows[0].GetSequence() <= through {
			return false, a.rt.unreadTable(a.ref, err)
		}
	}
	return err == nil, a.rt.unreadTable(a.ref, err)
}

// Maintain has an entity of a shard that this node leads do a part of its background work for
// journals and read models. It reports whether that has committed anything. An error without an
// [entity.Reason] says why the entity cannot get on.
func (r *Runtime) Maintain(ctx context.Context, number uint32, ref entity.Ref, work *journalv1.Maintenance) (bool, error) {
	if r.cfg.Journals.Plan(ref.Kind) == nil {
		return false, entity.Errorf(entity.Invalid, "kind %q has neither a journal nor a projection", ref.Kind)
	}
	c := newCall(ctx)
	c.ref, c.work = ref, work
	result, err := r.enter(ctx, number, c)
	if stuck, ok := result.(error); ok {
		return false, stuck
	}
	return result == true, err
}

// maintain answers with whether it has committed, or with the reason why it is stuck.
func (a *activation) maintain(c *call, work *journalv1.Maintenance) {
	hand := commandEntry(a.ref, string(proto.MessageName(work)), work.GetKind())
	if n := a.rt.cfg.Hands.Crashes(hand); n >= a.rt.cfg.MaxCrashes {
		c.answer(errors.New("nodes have crashed while running its projection: it is not run again until an operator allows it (writ crashes forget)"), nil)
		return
	}
	if err := a.checkCapacity(); err != nil {
		c.refuse(err)
		return
	}
	var stuck error
	ctx := entity.NewContext(a.ref, entity.Ref{}, a.rt.cfg.Clock().UTC())
	d := &decision{}
	err := a.run(d, entity.NewHandler(func(ctx *entity.Context, state proto.Message, work *journalv1.Maintenance) error {
		stuck = a.journalTurn(ctx).Maintain(state, work)
		if _, isStuck := errors.AsType[*journal.StuckError](stuck); stuck != nil && !isStuck {
			ctx.Abort(entity.Errorf(entity.NotExecuted, "aborted")) // drops the changes without a log line
		}
		return nil
	}), ctx, work, hand)
	if err != nil || len(d.entries) == 0 && !d.deleted {
		a.untended(c, cmp.Or(stuck, err))
		return
	}
	commit, err := a.compose(d, origin{acceptedAt: d.now.UnixNano(), hops: 1})
	if size := proto.Size(commit); err == nil && size > a.rt.cfg.Limits.Record {
		err = tooLarge("record", "Record", size, a.rt.cfg.Limits.Record)
	}
	if err == nil && fault.Point(fault.Tended) != nil {
		err = entity.Errorf(entity.NotExecuted, "%v", fault.ErrInjected)
	}
	if err != nil {
		a.untended(c, err)
		return
	}
	p := &proposal{commit: commit, after: snapshot{a.current.version + 1, d.state}, timers: d.changes}
	a.logOnCommit(p, d)
	p.then = append(p.then, func(err error) { c.answer(err == nil, err) })
	a.advance(p)
}

func (a *activation) untended(c *call, err error) {
	switch {
	case err == nil:
		c.answer(false, nil)
	case mustWait(err):
		c.refuse(err)
	default:
		c.answer(errors.New(err.Error()), nil)
	}
}
