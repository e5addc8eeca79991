package activation

import (
	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	journalv1 "writ/proto/writ/journal/v1"
)

// ForcedDeletion is the work of a call in which an operator deletes an entity.
type ForcedDeletion struct{}

func (a *activation) deleteForced(c *admission.Call) {
	if a.current.version == 0 { // the entity does not exist, and a tombstone would only store its id
		a.barrier(func(err error) { c.Answer(nil, asNotExecuted(err)) })
		return
	}
	a.deleteWithoutHandler(c, func() {})
}

// deleteWithoutHandler commits a deletion as Context.Delete would. If the commit succeeds, it calls committed
// before it answers.
func (a *activation) deleteWithoutHandler(c *admission.Call, committed func()) {
	d := &decision{state: a.def.NewState(), deleted: true, now: a.cfg.Clock().UTC()}
	if ledger, ok := a.current.state.(*journalv1.Ledger); ok { // nodes rely on a ledger's revisions never decreasing
		d.state, d.deleted = &journalv1.Ledger{Serving: ledger.GetServing()}, false
	}
	if err := a.journals.delete(d); err != nil {
		c.Refuse(err)
		return
	}
	commit, err := a.compose(d, origin{acceptedAt: d.now.UnixNano(), hops: 1})
	if size := proto.Size(commit); err == nil &&
		size > a.cfg.Limits.Record { // it includes the outcomes of all pending replies
		err = config.TooLarge("record", "Record", size, a.cfg.Limits.Record)
	}
	if err != nil {
		c.Refuse(err)
		return
	}
	a.advance(&proposal{commit: commit, after: snapshot{a.current.version + 1, d.state}, timers: d.changes, then: []func(error){func(err error) {
		if err == nil {
			committed()
		}
		c.Answer(nil, err)
	}}})
}
