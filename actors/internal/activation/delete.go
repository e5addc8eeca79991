package activation

import (
	"maps"
	"slices"

	"writ/actors/internal/admission"
	"writ/base/record"
	journalv1 "writ/proto/writ/journal/v1"
	nodev1 "writ/proto/writ/node/v1"
)

// ForcedDeletion is an operator's request to delete an entity without running a handler. It is passed in the
// Work field of an admission.Call.
type ForcedDeletion struct {
	// OnlyTimers prepares the deletion: it cancels the timers, so that the events can drain.
	OnlyTimers bool
}

func (a *activation) deleteForced(c *admission.Call, req ForcedDeletion) {
	if req.OnlyTimers {
		a.stopTimers(c)
		return
	}
	if a.current.version == 0 {
		// The entity does not exist, so commit nothing. A deletion would only create a tombstone for its id.
		answerJob(a, c, &nodev1.JobAnswer{})
		return
	}
	a.deleteWithoutHandler(c, func() {})
}

// stopTimers cancels as many of the entity's timers as one commit may change. It keeps those that a deletion
// would not simply cancel.
func (a *activation) stopTimers(c *admission.Call) {
	names, err := a.shard.Store.TimerNames(a.ref, maxTimers)
	if err != nil {
		c.Refuse(a.timers.errUnread(err))
		return
	}
	changes := &timerChanges{}
	for _, name := range append(slices.Sorted(maps.Keys(a.timers.pending)), names...) {
		if record.RoleOf(name, nil).Rules().OnDeletion == record.Cancelled && len(changes.names) < a.cfg.Limits.Timers {
			changes.put(name, nil)
		}
	}
	if len(changes.names) == 0 || a.purging.stateless {
		answerJob(a, c, &nodev1.JobAnswer{})
		return
	}
	d := a.newDecision()
	d.own, d.bookkeeping = changes, true
	if err = a.checkCapacity(); err == nil {
		err = a.commit(&d, func(err error) { c.Answer(forwardJob(&nodev1.JobAnswer{Changed: true}), err) })
	}
	if err != nil {
		c.Refuse(err)
	}
}

// deleteWithoutHandler commits a deletion as Context.Delete would. If the commit succeeds, it runs the given
// callback before it answers the call.
func (a *activation) deleteWithoutHandler(c *admission.Call, committed func()) {
	if err := a.sagas.checkNoneOpen(); err != nil {
		a.refuseFinally(c, err)
		return
	}
	d := a.newDecision()
	d.setState(a.def.NewState())
	d.deleted = true
	if ledger, ok := a.current.state.(*journalv1.Ledger); ok {
		// The entity is the ledger of a read model, which records the revision that serves reads. Keep that
		// revision and clear the rest instead of deleting the entity, because nodes rely on the revision
		// never decreasing.
		d.state, d.deleted = &journalv1.Ledger{Serving: ledger.GetServing()}, false
	}
	err := a.journals.delete(&d)
	if err == nil {
		err = a.commit(&d, func(err error) {
			if err == nil {
				committed()
			}
			c.Answer(forwardJob(&nodev1.JobAnswer{}), err)
		})
	}
	if err != nil {
		c.Refuse(err)
	}
}
