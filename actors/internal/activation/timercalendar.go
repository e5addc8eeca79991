package activation

import (
	"cmp"
	"errors"
	"time"

	"writ/actors/entity"
	"writ/actors/internal/nanos"
	"writ/internal/format"
	"writ/internal/util/cron"
	recordv1 "writ/proto/writ/record/v1"
)

func repeats(timer *recordv1.Timer) bool { return timer.GetEvery() > 0 || timer.GetCalendar() != nil }

// firstDue returns the first due time of a new timer, and its calendar if it has one.
func (t *timers) firstDue(set *entity.Timer, now time.Time) (int64, *recordv1.Timer_Calendar, error) {
	at := set.At
	if at.IsZero() {
		at = now.Add(set.After)
	}
	calendar, err := set.Calendar(at)
	switch {
	case err != nil:
		return 0, nil, t.a.handlerFailed("its timer: %v", err)
	case calendar == nil:
		return nanos.Due(at), nil, nil
	case t.a.cfg.Format() < format.Calendars: // an older node would fire the timer only once and then remove it
		return 0, nil, entity.Errorf(entity.NotExecuted,
			`timers with Cron or Months need format %d: upgrade all nodes, then run "writ cluster upgrade"`, format.Calendars)
	case t.a.cfg.Format() < format.CronForms && usesExtendedCron(set): // an older node could not fire it
		return 0, nil, entity.Errorf(entity.NotExecuted,
			`the cron expression %.64q needs format %d: upgrade all nodes, then run "writ cluster upgrade"`, set.Cron, format.CronForms)
	}
	stored := &recordv1.Timer_Calendar{Cron: set.Cron, Months: uint32(set.Months), Zone: set.Zone} //nolint:gosec // checked by Calendar
	if !set.Anchor.IsZero() {
		stored.Start = set.Anchor.UnixNano()
	} else if set.Months > 0 {
		stored.Start = nanos.Due(at)
	}
	switch {
	case set.At.IsZero() && set.After == 0:
		at = calendar.After(now)
	case set.Cron != "" || !set.Anchor.IsZero():
		at = calendar.After(time.Unix(0, nanos.Due(at)-1))
	}
	return nanos.Due(at), stored, nil
}

func usesExtendedCron(set *entity.Timer) bool {
	expression, err := cron.Parse(set.Cron)
	return err == nil && expression.Extended()
}

// occurrences returns a function that finds the first occurrence of a repeating timer after a given
// time. It fails only if this node does not know the timer's zone or cron syntax.
func occurrences(timer *recordv1.Timer) (after func(int64) int64, err error) {
	if every := timer.GetEvery(); every > 0 {
		return func(at int64) int64 {
			since := (at - timer.GetDue()) % every
			if since < 0 {
				return at - since
			}
			return nanos.Add(at-since, time.Duration(every))
		}, nil
	}
	stored := timer.GetCalendar()
	set := entity.Timer{Cron: stored.GetCron(), Months: int(stored.GetMonths()), Zone: stored.GetZone()}
	calendar, err := set.Calendar(time.Unix(0, stored.GetStart()))
	if calendar == nil {
		return nil, cmp.Or(err, errors.New("the timer has a calendar that this node does not know"))
	}
	return func(at int64) int64 { return nanos.Due(calendar.After(time.Unix(0, at))) }, nil
}

// latestOccurrence returns the last occurrence that is not after now. The argument named known must be an
// occurrence that is not after now. A calendar can only be searched forwards, so the function bisects.
func latestOccurrence(after func(int64) int64, known, now int64) int64 {
	for limit := now; known < limit && after(known) <= now; { // no occurrence lies in (limit, now]
		middle := known + (limit-known)/2
		if next := after(middle); next > middle && next <= now {
			known = next
		} else {
			limit = middle
		}
	}
	return known
}
