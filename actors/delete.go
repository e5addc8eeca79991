package actors

import (
	"context"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
)

// forcedDeletion is an operator's deletion of an entity.
type forcedDeletion struct{}

// Delete deletes an entity of a shard that this node leads, without running a handler. It returns
// when the deletion is committed.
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
	d := &decision{state: a.def.NewState(), deleted: true}
	from, err := a.deleteJournals(d)
	if err != nil {
		c.refuse(err)
		return
	}
	commit, err := a.compose(d, from)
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
