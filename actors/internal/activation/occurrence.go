package activation

import (
	"cmp"
	"errors"
	"time"

	"writ/base/model"
	"writ/base/zones"
	recordv1 "writ/proto/writ/record/v1"
)

// repeats reports whether a timer has an interval or a calendar.
func repeats(timer *recordv1.Timer) bool { return timer.GetEvery() > 0 || timer.GetCalendar() != nil }

// occurrenceFinder returns a function that computes when a repeating timer is next due after a given time. Times are in
// Unix nanoseconds. occurrenceFinder fails only if this node does not know the timer's time zone or cron syntax.
func occurrenceFinder(timer *recordv1.Timer) (after func(int64) int64, err error) {
	if every := timer.GetEvery(); every > 0 {
		return func(at int64) int64 {
			since := (at - timer.GetDue()) % every
			if since < 0 {
				return at - since
			}
			return model.AddNanos(at-since, time.Duration(every))
		}, nil
	}
	calendar, err := calendarOf(timer)
	if err != nil {
		return nil, err
	}
	return func(at int64) int64 {
		if at >= timer.GetDue() {
			if from := resumeAt(calendar, timer); at == timer.GetDue() || at < from {
				return max(model.DueNanos(calendar.After(time.Unix(0, from))), model.AddNanos(at, 1))
			}
		}
		return model.DueNanos(calendar.After(time.Unix(0, at)))
	}, nil
}

func calendarOf(timer *recordv1.Timer) (*model.Calendar, error) {
	stored := timer.GetCalendar()
	set := model.Timer{Cron: stored.GetCron(), Months: int(stored.GetMonths()), Zone: stored.GetZone()}
	calendar, err := model.NewCalendar(set, time.Unix(0, stored.GetStart()))
	if calendar == nil {
		return nil, cmp.Or(err, errors.New("the timer has a calendar that this node does not know"))
	}
	return calendar, nil
}

// resumeAt returns the time after which a calendar timer's next occurrence is found. See [model.Calendar.Resume].
func resumeAt(calendar *model.Calendar, timer *recordv1.Timer) int64 {
	offset, known := timer.GetOffset(), timer.GetOffsetAt() == timer.GetDue()
	if !known {
		offset = offsetAtDue(timer)
	}
	return model.DueNanos(calendar.Resume(time.Unix(0, timer.GetDue()), time.Duration(offset)*time.Second))
}

// noteOffset stores the offset by which a cron timer's new due time has been computed.
func noteOffset(timer *recordv1.Timer) {
	if c := timer.GetCalendar(); c.GetCron() != "" && c.GetZone() != "" && timer.GetOffsetAt() != timer.GetDue() {
		timer.Offset, timer.OffsetAt = offsetAtDue(timer), timer.GetDue()
	}
}

// offsetAtDue returns the offset of a timer's zone at its due time, in seconds, by this node's rules.
func offsetAtDue(timer *recordv1.Timer) int32 {
	zone, err := zones.Load(timer.GetCalendar().GetZone())
	if err != nil {
		return 0 // such a timer does not fire on this node
	}
	_, seconds := time.Unix(0, timer.GetDue()).In(zone).Zone()
	return int32(seconds) //nolint:gosec // less than a day
}

// latestOccurrence returns the last time, up to and including "now", at which a repeating timer was due. The parameter
// "after" is the timer's function from [occurrenceFinder], and "known" is any due time up to "now". That function can
// only search forwards, so latestOccurrence does a binary search between those two times.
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
