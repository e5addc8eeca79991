package sink

import (
	"fmt"

	"writ/actors/sink/callstate"
	"writ/base/workerproto"
)

// memo travels with an attempt. It has what the ledger forgets when the call is repeated or ends.
type memo struct {
	cluster         string
	epoch, position uint64 // of the event
	began           int64

	firstAt int64 // the call's FirstAt, which an operator's order to repeat it resets
	alone   bool  // set if no earlier attempt may have taken effect
	key     string
}

const memoLayout = "%s %d %d %d %d %t %q"

// memo returns the memo of the call's latest attempt.
func (c *pendingCall) memo() memo {
	row, call := c.Rows[0], c.call
	return memo{c.state.GetClusterId(), row.GetEpoch(), row.GetLaneSequence(), call.LastAt, call.FirstAt, !call.MayHaveEffect(), call.EventID}
}

func (s memo) String() string {
	return fmt.Sprintf(memoLayout, s.cluster, s.epoch, s.position, s.began, s.firstAt, s.alone, s.key)
}

// memoOf returns as much of an orphan's memo as it has.
func memoOf(o workerproto.Orphan) memo {
	s := memo{alone: o.Attempt == 1}
	_, _ = fmt.Sscanf(o.Memo, memoLayout, &s.cluster, &s.epoch, &s.position, &s.began, &s.firstAt, &s.alone, &s.key)
	return s
}

// precedesVerdict reports whether an operator has had the call repeated since the attempt began.
func (s memo) precedesVerdict(call *callstate.Call) bool {
	if s.firstAt == 0 { // only the clocks can tell
		return call.Repeated() && (call.FirstAt == 0 || s.began < call.FirstAt)
	}
	return call.Repeated() && s.firstAt != call.FirstAt
}
