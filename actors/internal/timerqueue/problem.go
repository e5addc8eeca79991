package timerqueue

import (
	"time"

	"writ/base/record"
	recordv1 "writ/proto/writ/record/v1"
)

// The problems that a timer can have. They are labels of a metric, too.
const (
	Parked   = "parked"
	Late     = "late"
	Rejected = "rejected"
	Ahead    = "ahead"
)

const (
	// LateAfter is how long a timer must be overdue to count as late.
	LateAfter = time.Minute
	// aheadAfter is the threshold for reporting a timer as [Ahead]. A timer records the time at which it was
	// set (SetAt). If that time is more than aheadAfter in the future, the clock that set the timer was too
	// fast.
	aheadAfter = time.Minute
)

// Due returns when a timer is due. A pending reply keeps its original deadline in the field Due even if a jump
// of the clock has moved that deadline.
func Due(timer *recordv1.Timer) int64 {
	if record.RoleOf("", timer) == record.PendingReply && timer.GetSetAt() != 0 && timer.GetAttempts() == 0 {
		return max(timer.GetDue(), timer.GetNext())
	}
	return timer.GetDue()
}

// Problem returns why a timer needs attention (Parked, Late, Ahead or Rejected), or "" if it does not. The
// current time is given in Unix nanoseconds.
func Problem(timer *recordv1.Timer, now int64) string {
	switch {
	case timer.GetNext() == 0:
		return Parked
	case now-Due(timer) > int64(LateAfter):
		return Late
	case timer.GetSetAt()-now > int64(aheadAfter) && Due(timer) > now:
		return Ahead
	case record.TimerRejected(timer):
		return Rejected
	}
	return ""
}
