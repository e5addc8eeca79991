package activation

import (
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/internal/admission"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// A schedule is stored as an ordinary timer. Before that timer fires, it is compared with the schedule as
// this binary declares it. A new leader does not wait for the due time: it triggers the comparison by sending
// a Firing (a request to fire a timer) for each declared schedule. The request's Set field, the entity
// version at which the timer was set, is 0. That matches no stored timer, so the timer does not fire.

// scheduleID identifies a declared schedule.
type scheduleID struct {
	ref  model.Ref
	name string
}

// reschedule makes the stored timer of a schedule match the schedule as this binary declares it, by setting,
// replacing or removing the timer. The parameter "stored" is nil if there is no timer. It reports whether it
// has taken over the call c. If the timer already matches, it returns false, and the caller must answer c.
func (t *timers) reschedule(c *admission.Call, name string, stored *recordv1.Timer) bool {
	a := t.a
	now, guessed := a.now()
	want, err := t.declared(name, stored, now)
	switch {
	case err != nil:
		if _, logged := a.node.unsetSchedules.LoadOrStore(scheduleID{a.ref, name}, true); !logged {
			a.cfg.Logger.Warn("a schedule cannot be set, and does not fire", a.attr(), slog.String("timer", name),
				slog.Any("error", err))
		}
		c.Refuse(err)
	case want == nil && stored == nil, want != nil && stored.GetNext() != 0 && sameSchedule(want, stored):
		return false
	case want != nil && guessed:
		c.Refuse(a.errGuessedTime("set a schedule"))
	default:
		t.replace(c, name, want, nil)
	}
	return true
}

func sameSchedule(a, b *recordv1.Timer) bool {
	return a.GetDue() == b.GetDue() && a.GetEvery() == b.GetEvery() && a.GetCatchUp() == b.GetCatchUp() &&
		proto.Equal(a.GetCalendar(), b.GetCalendar()) && proto.Equal(a.GetMessage(), b.GetMessage())
}

// declared builds the timer that the named schedule should have, according to its declaration in this binary.
// It returns nil if the binary does not declare the schedule.
func (t *timers) declared(name string, stored *recordv1.Timer, now time.Time) (*recordv1.Timer, error) {
	a := t.a
	if a.def == nil {
		return nil, nil
	}
	s := a.def.Schedule(a.ref, name)
	if s == nil {
		return nil, nil
	}
	from, due := now, time.Unix(0, stored.GetDue())
	// If the schedule's period is unchanged, keep the stored due time, so that no occurrence fires twice even
	// if the clock has gone back. If the timer is overdue, also start from its stored due time when the
	// period has changed, instead of from the current time.
	samePeriod := stored.GetEvery() == int64(s.Timer.Every) && stored.GetCalendar().GetCron() == s.Timer.Cron &&
		stored.GetCalendar().GetZone() == s.Timer.Zone
	if calendar, err := calendarOf(stored); err == nil && samePeriod { // the zone's rules may have changed
		due = time.Unix(0, resumeAt(calendar, stored))
	}
	if stored != nil && (due.Before(from) || samePeriod && s.Next(due).Equal(due)) {
		from = due
	}
	set := s.Timer
	set.At = s.Next(from)
	timer, err := t.build(&set, from, origin{})
	if err == nil {
		timer.Set, timer.Term = a.current.version+1, a.leadership.Term()
		timer.SetAt = now.UnixNano()
		if timer.GetDue() == stored.GetDue() {
			timer.SetAt = stored.GetSetAt()
		}
	}
	return timer, err
}
