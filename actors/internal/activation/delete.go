package activation

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/internal/kinds/saga"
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

// stopTimers cancels as many of the entity's timers as one commit may change. Schedules, pending replies and open
// sagas stay.
func (a *activation) stopTimers(c *admission.Call) {
	names, err := a.shard.Store.TimerNames(a.ref, maxTimers)
	if err != nil {
		c.Refuse(a.timers.errUnread(err))
		return
	}
	changes := &timerChanges{}
	for _, name := range append(slices.Sorted(maps.Keys(a.timers.pending)), names...) {
		if !isSchedule(name) && !entity.IsReplyTimer(name) && (!saga.IsTimer(name) || strings.HasPrefix(name, saga.EndedPrefix)) && len(changes.names) < a.cfg.Limits.Timers {
			changes.put(name, nil)
		}
	}
	if len(changes.names) == 0 || a.purging.stateless {
		answerJob(a, c, &nodev1.JobAnswer{})
		return
	}
	commit := a.emptyCommit()
	if err := cmp.Or(a.checkCapacity(), a.timers.addTo(commit, &decision{}, changes)); err != nil {
		c.Refuse(err)
		return
	}
	a.advance(&proposal{commit: commit, after: snapshot{a.current.version + 1, a.current.state}, timers: changes, then: []func(error){func(err error) {
		c.Answer(forwardJob(&nodev1.JobAnswer{Changed: true}), err)
	}}})
}

// deleteWithoutHandler commits a deletion as Context.Delete would. If the commit succeeds, it runs the given
// callback before it answers the call.
func (a *activation) deleteWithoutHandler(c *admission.Call, committed func()) {
	if err := a.sagas.checkNoneOpen(); err != nil {
		a.refuseFinally(c, err)
		return
	}
	d := &decision{state: a.def.NewState(), deleted: true, now: a.cfg.Clock().UTC()}
	if ledger, ok := a.current.state.(*journalv1.Ledger); ok {
		// The entity is the ledger of a read model, which records the revision that serves reads. Keep that
		// revision and clear the rest instead of deleting the entity, because nodes rely on the revision
		// never decreasing.
		d.state, d.deleted = &journalv1.Ledger{Serving: ledger.GetServing()}, false
	}
	if err := a.journals.delete(d); err != nil {
		c.Refuse(err)
		return
	}
	commit, err := a.compose(d, origin{acceptedAt: d.now.UnixNano(), hops: 1})
	if size := proto.Size(commit); err == nil &&
		size > a.cfg.Limits.Record {
		// The record can be too large, because it includes the outcomes of all pending replies.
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
		c.Answer(forwardJob(&nodev1.JobAnswer{}), err)
	}}})
}
