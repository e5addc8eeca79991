package model

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
)

// Timer is a delayed message, as a handler sets it.
type Timer struct {
	// At is when the timer is due. If At is zero, the timer is due when the duration After has passed. Times
	// later than April 2262 are clamped to that limit.
	At    time.Time
	After time.Duration
	// Set exactly one of Command and Event. The message must not be modified afterwards.
	Command proto.Message
	Event   proto.Message
	// To is the destination of Event.
	To Address
	// Every makes the timer repeat at this interval, which must be at least a millisecond. Set at most one of
	// Every, Cron and Months. The timer keeps repeating even if a handler rejects its command.
	Every time.Duration
	// Cron makes the timer fire at the times of a five-field cron expression, such as "0 3 * * MON", starting
	// from the time that At or After specifies. Sunday is 0, 7 or SUN, "L" is the month's last day, "TUE#1"
	// its first Tuesday and "FRIL" its last Friday. If both the day of the month and the day of the week are
	// restricted, a day has to match only one of them.
	Cron string
	// Months makes the timer repeat after this many calendar months, on the same day of the month and at the
	// same time. In a month that lacks that day, it fires on the last day. If neither At nor After is set, it
	// is first due this many months from now.
	Months int
	// Anchor is the day and time from which a timer with Months counts its months, such as the start of an
	// imported subscription. The timer skips all occurrences before the time that At or After specifies, or
	// before now if neither is set. The skipped occurrences do not count as missed (see CatchUp).
	Anchor time.Time
	// Zone is the IANA time zone of Cron or Months, such as "Europe/Berlin".
	// Empty means UTC.
	Zone string
	// CatchUp selects how a repeating timer handles missed occurrences. Every repeating timer must set it.
	CatchUp CatchUp
}

// CatchUp selects how a repeating timer handles missed occurrences.
type CatchUp int

// These are the values of CatchUp, which package entity describes.
const (
	CatchUpSkip CatchUp = iota + 1
	CatchUpAll
	CatchUpOnce
)

// checkCatchUp returns an error if a repeating timer does not say what becomes of missed occurrences. No default is safe:
// one choice drops bills, and another multiplies polls.
func (t *Timer) checkCatchUp() error {
	if repeats := t.Every != 0 || t.Cron != "" || t.Months != 0; repeats && (t.CatchUp < CatchUpSkip || t.CatchUp > CatchUpOnce) {
		return errors.New("it repeats, so set its CatchUp: CatchUpAll fires for each occurrence that was missed, CatchUpOnce once for all of them, and CatchUpSkip only for the latest")
	}
	return nil
}

// TimerChange is a handler's change to one timer.
type TimerChange struct {
	Name string
	// Set is the new timer. If Set is nil, the existing timer is moved to MoveTo. If MoveTo is zero as well,
	// the timer is cancelled.
	Set    *Timer
	MoveTo time.Time
}

// SetTimer sets a timer, or fails the handler if the timer lacks its CatchUp.
func (r *Run) SetTimer(name string, t Timer) {
	if err := t.checkCatchUp(); err != nil {
		r.Fail(fmt.Errorf("timer %.200q: %w", name, err))
	}
	r.timers = append(r.timers, TimerChange{Name: name, Set: &t})
}

// MoveTimer reschedules a timer. The zero time cancels it.
func (r *Run) MoveTimer(name string, at time.Time) {
	r.timers = append(r.timers, TimerChange{Name: name, MoveTo: at})
}

// Timers returns the handler's changes to timers, in order.
func (r *Run) Timers() []TimerChange { return r.timers }
