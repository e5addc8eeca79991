package activation

import (
	"fmt"

	"writ/actors/entity"
	"writ/actors/internal/config"
	"writ/internal/base/entityext"
	"writ/internal/base/format"
	"writ/internal/base/util/cron"
)

// This file holds what an activation does differently while the active format is an older one.

// notYetReason returns the reason for a command that its entity is not ready for. Formats 1 and 2 lack NotYet.
func (n *Node) notYetReason() entity.Reason {
	if n.cfg.Format() < format.Tables {
		return entity.NotExecuted
	}
	return entity.NotYet
}

// downgradeFingerprint replaces a command's fingerprints with the single, plain one that format 1 stores, if that
// format is active.
func (n *Node) downgradeFingerprint(s *submit) {
	if n.cfg.Format() < format.Fingerprints {
		s.fingerprint = entity.Fingerprint(s.fingerprinted())
		s.annotated = s.fingerprint
	}
}

// checkDroppable refuses to delete an entity that has too many table entries, if the format is so old that
// replicas may have to remove them all in one step. Entries written by commits in flight are not counted,
// because the limits on proposals already bound their number.
func (t *tables) checkDroppable() error {
	a := t.a
	if a.cfg.Format() >= format.DroppedTimers {
		return nil
	}
	limit := a.cfg.Limits.DroppedEntries
	n, err := a.shard.Store.CountEntries(a.ref, limit+1)
	if n > limit {
		return entity.TooMany("entries to delete with their entity (delete some first), at least",
			config.LimitName("DroppedEntries"), n, limit)
	}
	return a.node.unreadTable(a.ref, err)
}

// storedToCancel returns the stored timers that the deletion of an entity must name. From format 6 on, the state
// machine cancels all but those of pending replies.
func (t *timers) storedToCancel() ([]string, error) {
	if t.a.cfg.Format() < format.DroppedTimers {
		return t.a.shard.Store.TimerNames(t.a.ref, maxTimers+1)
	}
	return t.a.shard.Store.ReplyTimers(t.a.ref)
}

// sagasAreLegacy returns the value of saga.Machine.Legacy.
func (a *activation) sagasAreLegacy() bool { return a.cfg.Format() < format.SagaTrees }

// maxMessage returns the limit on a message of a saga, and on the reply to a request. Nodes of format 8 do not limit
// what the replies of a join add to a saga, so they rely on small ones.
func (n *Node) maxMessage() int {
	if n.cfg.Format() < format.LargeMessages {
		return entity.MaxAnsweredRequest
	}
	// A request travels as an event, and an operator may have lowered that limit together with the network's.
	return min(entityext.MaxMessage, max(n.cfg.Limits.Event, entity.MaxAnsweredRequest))
}

// requireCalendar refuses a timer with Cron or Months that the active format cannot store.
func requireCalendar(active uint32, set *entity.Timer) error {
	if active < format.CronForms && usesExtendedCron(set) {
		return format.RequireAs(entity.NotExecuted, active, format.CronForms, fmt.Sprintf("the cron expression %.64q", set.Cron))
	}
	return format.RequireAs(entity.NotExecuted, active, format.Calendars, "a timer with Cron or Months")
}

func usesExtendedCron(set *entity.Timer) bool {
	expression, err := cron.Parse(set.Cron)
	return err == nil && expression.Extended()
}

// takesPolls reports whether relays poll for running calls. Before format 9, they send the event again after each report.
func (n *Node) takesPolls() bool { return n.cfg.Format() >= format.LargeMessages }
