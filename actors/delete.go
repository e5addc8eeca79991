package actors

import (
	"context"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	journalv1 "writ/proto/writ/journal/v1"
	writv1 "writ/proto/writ/v1"
)

// forcedDeletion is an operator's deletion of an entity.
type forcedDeletion struct{}

// Delete deletes an entity of a shard that this node leads, without running a handler. It returns
// when the deletion is committed. A ledger of journals only forgets its counts of missing entries.
func (r *Runtime) Delete(ctx context.Context, number uint32, ref entity.Ref) (err error) {
	c := newCall(ctx)
	c.work = forcedDeletion{}
	if c.ref, _, err = r.checkRef(ref.Tenant, &writv1.EntityRef{Kind: ref.Kind, Id: ref.ID}); err != nil {
		return err
	}
	_, err = r.enter(ctx, number, c)
	return err
}

func (a *activation) deleteForced(c *call) {
	if a.current.version == 0 { // a tombstone would only store the id
		a.barrier(func(err error) { c.answer(nil, asNotExecuted(err)) })
		return
	}
	a.deleteWithoutHandler(c, func() {})
}

// deleteWithoutHandler commits what Context.Delete would, and calls committed before it answers.
func (a *activation) deleteWithoutHandler(c *call, committed func()) {
	d := &decision{state: a.def.NewState(), deleted: true, now: a.rt.cfg.Clock().UTC()}
	if ledger, ok := a.current.state.(*journalv1.Ledger); ok { // nodes rely on its revisions never falling
		d.state, d.deleted = &journalv1.Ledger{Serving: ledger.GetServing()}, false
	}
	if err := a.deleteJournals(d); err != nil {
		c.refuse(err)
		return
	}
	commit, err := a.compose(d, origin{acceptedAt: d.now.UnixNano(), hops: 1})
	if size := proto.Size(commit); err == nil && size > a.rt.cfg.Limits.Record { // it holds the outcomes of all pending replies
		err = tooLarge("record", "Record", size, a.rt.cfg.Limits.Record)
	}
	if err != nil {
		c.refuse(err)
		return
	}
	a.advance(&proposal{commit: commit, after: snapshot{a.current.version + 1, d.state}, timers: d.changes, then: []func(error){func(err error) {
		if err == nil {
			committed()
		}
		c.answer(nil, err)
	}}})
}
