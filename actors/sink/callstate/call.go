// Package callstate is the state machine of a call to a sink.
//
// In memory, a [Call] has one [Stage], and only [Call.Move] changes it. A ledger stores the stage as a state, flags and
// texts, which nodes of other versions must understand. [Load] and [Call.Store] convert between the two forms, and no
// other code interprets the stored one. docs/internals/lanes.md describes the life of a call.
package callstate

// Call records all attempts to send one event. Its exported fields are those of the stored call with the same names.
type Call struct {
	SourceKind, SourceID    string
	LaneSequence            uint64
	EventID, IdempotencyKey string
	Deadline                int64
	Saga, NeedsReply        bool

	Attempts, UnknownAttempts, PostponedAttempts uint32
	BeganAt, FirstAt, LastAt, NotBefore          int64
	Revision, Restored                           uint64
	RequestSHA256, Body, Reply                   []byte

	// These describe the latest result.
	Status   uint32
	Reason   string
	Replayed bool

	stage Stage
	// These facts outlast stages, so each of them can hold in several. Only Move changes them.
	settled, givenUp, repeated, postponed bool
}

// Stage returns the call's stage.
func (c *Call) Stage() Stage { return c.stage }

// MayHaveEffect reports whether an attempt may have taken effect without a reply that says so. It does not count the
// attempt that this node is making.
func (c *Call) MayHaveEffect() bool {
	switch c.stage {
	case Waiting, Refused, Sending, Taken, Declined, Expired, Dropped:
		return false
	case Resending, Sent, Overdue, InDoubt, RefusedInDoubt, Unknown, Confirmed, Denied, Exhausted, DroppedInDoubt:
	}
	return true
}

// HasVerdict reports whether an operator has stated an outcome that ends the call, and its emitter has not been told yet.
func (c *Call) HasVerdict() bool { return c.stage == Confirmed || c.stage == Denied }

// IsTaken reports whether the receiver or an operator has said that the call has taken effect.
func (c *Call) IsTaken() bool { return c.stage == Confirmed || c.stage == Taken }

// IsRefused reports whether the latest word on the call is a refusal, be it the receiver's, an operator's or Writ's.
func (c *Call) IsRefused() bool {
	s := c.stage
	return s == Refused || s == RefusedInDoubt || s == Denied || s == Declined || s == Expired || s == Exhausted
}

// IsDropped reports whether the call has ended without an outcome.
func (c *Call) IsDropped() bool { return c.stage == Dropped || c.stage == DroppedInDoubt }

// IsOpen reports whether an attempt is under way, or another one will follow without an operator.
func (c *Call) IsOpen() bool {
	return !c.IsTaken() && !c.IsRefused() && !c.IsDropped() && c.stage != Unknown
}

// Settled reports whether an operator has had the latest word on the call.
func (c *Call) Settled() bool { return c.settled }

// GivenUp reports whether an operator has stopped the call's attempts.
func (c *Call) GivenUp() bool { return c.givenUp }

// Repeated reports whether an operator has ever stated that the call had no effect, and so had it repeated.
func (c *Call) Repeated() bool { return c.repeated }

// Postponed reports whether the latest attempt was answered with NotYet.
func (c *Call) Postponed() bool { return c.postponed }
