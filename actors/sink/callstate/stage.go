package callstate

import "writ/base/record"

// Stage is where a call is in its life.
type Stage uint8

// These are the stages. A new call is Waiting.
const (
	// No attempt has had an effect. Only such a call can expire, or be declined by Writ.
	Waiting Stage = iota // it is sent when its turn has come
	Refused              // its receiver has refused it, and its lane is parked

	// This node is making an attempt. A ledger stores both stages as Sent, which is what a crash leaves of them.
	Sending   // no earlier attempt has had an effect
	Resending // an earlier attempt may have had one

	// An attempt may have taken effect.
	Sent           // the latest one has no recorded result, and a worker may still have it
	Overdue        // the latest one still ran in a worker at its timeout
	InDoubt        // the call is repeated while that is safe
	RefusedInDoubt // a repetition was refused, and the lane is parked
	Unknown        // the call cannot be repeated, and waits for a verdict

	// An operator has given a verdict, and the emitter has not been answered yet.
	Confirmed // the call has taken effect
	Denied    // it has failed

	// The call has ended.
	Taken
	Declined
	Expired        // its deadline has passed before it had any effect
	Exhausted      // it was tried for too long, and may have taken effect
	Dropped        // it was skipped or discarded, and has had no effect
	DroppedInDoubt // its outcome stays unknown
)

//nolint:gochecknoglobals // never changed
var stageNames = [...]string{
	"Waiting", "Refused", "Sending", "Resending", "Sent", "Overdue", "InDoubt", "RefusedInDoubt", "Unknown", "Confirmed", "Denied",
	"Taken", "Declined", "Expired", "Exhausted", "Dropped", "DroppedInDoubt",
}

func (s Stage) String() string { return stageNames[s] }

// Event is something that happens to a call.
type Event uint8

// These are the events.
const (
	// An attempt begins.
	Start           Event = iota
	Adopt                 // a worker has listed an attempt that has no node, which is to be taken over
	TakeOver              // a worker has an earlier leader's attempt, before which none had an effect
	TakeOverInDoubt       // likewise, but an earlier one may have had
	TakeLateReply         // an overdue attempt has a reply that decides the call

	// An attempt ends.
	Accept     // the receiver has taken the call
	Decline    // it has declined the call for good
	Refuse     // it has refused the call, and an operator must look at that
	Postpone   // it has answered NotYet
	Fail       // the attempt has had no effect
	LoseReply  // the attempt may have had one
	TimeOut    // likewise, and its function still runs
	LoseWorker // no worker has an earlier leader's attempt

	// Writ decides.
	Doubt    // an attempt that the ledger does not know may have been made
	Restore  // likewise, and no attempt from before the restore is taken over
	Park     // a repetition is not safe
	Expire   // the time for the call has run out
	Withdraw // its saga no longer wants it
	Exhaust  // it has been tried for too long
	Drop     // it ends without an outcome
	Obey     // its lane carries out what an operator has decided

	// An operator decides.
	GiveUp
	SettleHappened
	SettleNotHappened
	SettleFailed
)

// Move changes the call's stage after an event. Package sink decides which event a stage allows.
func (c *Call) Move(e Event) {
	c.stage = c.after(e)
	switch e { //nolint:exhaustive // the other events change only the stage
	case Start:
		c.settled, c.postponed = false, false
	case Adopt:
		c.settled, c.postponed = false, false
		c.Reason = record.NoReply
	case LoseWorker:
		c.Reason = record.NoReply + ", and no worker has the call"
	case TakeLateReply, Park, Expire, Withdraw:
		c.settled = false
	case Postpone:
		c.postponed = true
	case Obey:
		c.settled = true
	case GiveUp:
		c.givenUp = true
	case SettleHappened, SettleFailed:
		c.settled, c.givenUp = true, false
	case SettleNotHappened:
		c.settled, c.givenUp = true, false
		c.repeated = true
	}
}

// after returns the stage that follows an event.
func (c *Call) after(e Event) Stage {
	// byDoubt keeps the doubt of earlier attempts.
	byDoubt := func(without, with Stage) Stage {
		if c.MayHaveEffect() {
			return with
		}
		return without
	}
	switch e {
	case Start:
		return byDoubt(Sending, Resending)
	case Adopt:
		return Sent
	case TakeOver, TakeLateReply:
		return Sending
	case TakeOverInDoubt:
		return Resending
	case Accept:
		return Taken
	case Decline, Withdraw:
		return Declined
	case Refuse:
		return byDoubt(Refused, RefusedInDoubt)
	case Postpone, Fail:
		return byDoubt(Waiting, InDoubt)
	case LoseReply:
		return InDoubt
	case TimeOut:
		return Overdue
	case LoseWorker:
		return c.stage.withoutAttempt()
	case Doubt:
		return c.stage.withDoubt()
	case Restore:
		return c.stage.withDoubt().withoutAttempt()
	case Park:
		return Unknown
	case Expire:
		return Expired
	case Exhaust:
		return byDoubt(Declined, Exhausted)
	case Drop:
		return byDoubt(Dropped, DroppedInDoubt)
	case Obey:
		if c.stage == Confirmed {
			return Taken
		}
		return Declined
	case GiveUp: // it takes effect at the lane's next step
	case SettleHappened:
		return Confirmed
	case SettleNotHappened:
		return Waiting
	case SettleFailed:
		return Denied
	}
	return c.stage
}

// withDoubt returns the stage in which a call is if an unrecorded attempt may have taken effect.
func (s Stage) withDoubt() Stage {
	switch s { //nolint:exhaustive // the others have doubt, or have ended
	case Waiting:
		return InDoubt
	case Refused:
		return RefusedInDoubt
	case Sending:
		return Resending
	}
	return s
}

// withoutAttempt returns the stage in which a call is if its latest attempt cannot be taken over.
func (s Stage) withoutAttempt() Stage {
	if s == Sent || s == Overdue {
		return InDoubt
	}
	return s
}
