package activation

import (
	"log/slog"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/actors/internal/admission"
	recordv1 "writ/proto/writ/record/v1"
)

// A singleton's schedule is an ordinary timer, which is compared with the program whenever it
// is to fire. A new leader fires each declared one with the setting 0, which no timer has: so
// only the comparison happens.

// scheduleID identifies a declared schedule.
type scheduleID struct {
	ref  entity.Ref
	name string
}

func isSchedule(timer string) bool { return strings.HasPrefix(timer, entity.SchedulePrefix) }

// reschedule makes the stored timer of a schedule, which may be nil, what the program
// declares. false: it is so already, and the call is not answered.
func (t *timers) reschedule(c *admission.Call, name string, stored *recordv1.Timer) bool {
	a := t.a
	want, err := t.declared(name, stored)
	switch {
	case err != nil:
		if _, logged := a.node.unsetSchedules.LoadOrStore(scheduleID{a.ref, name}, true); !logged {
			a.cfg.Logger.Warn("a schedule cannot be set, and does not fire", a.attr(), slog.String("timer", name), slog.Any("error", err))
		}
		c.Refuse(err)
	case want == nil && stored == nil, want != nil && stored.GetNext() != 0 && sameSchedule(want, stored):
		return false
	default:
		t.replace(c, name, want, nil)
	}
	return true
}

func sameSchedule(a, b *recordv1.Timer) bool {
	return a.GetDue() == b.GetDue() && a.GetEvery() == b.GetEvery() && a.GetCatchUp() == b.GetCatchUp() &&
		proto.Equal(a.GetCalendar(), b.GetCalendar()) && proto.Equal(a.GetMessage(), b.GetMessage())
}

// declared is the timer that the program wants in the place of the stored one; nil: none.
func (t *timers) declared(name string, stored *recordv1.Timer) (*recordv1.Timer, error) {
	a := t.a
	if a.def == nil {
		return nil, nil
	}
	s := a.def.Schedule(a.ref, name)
	if s == nil {
		return nil, nil
	}
	from, due := a.cfg.Clock(), time.Unix(0, stored.GetDue())
	// With the same times it goes on where it is, so that none comes twice whatever this clock
	// says. Times that are owed stay so with new ones, too.
	samePeriod := stored.GetEvery() == int64(s.Timer.Every) && stored.GetCalendar().GetCron() == s.Timer.Cron && stored.GetCalendar().GetZone() == s.Timer.Zone
	if stored != nil && (due.Before(from) || samePeriod && s.Next(due).Equal(due)) {
		from = due
	}
	set := s.Timer
	set.At = s.Next(from)
	timer, err := t.build(&set, from, origin{})
	if err == nil {
		timer.Set, timer.Term = a.current.version+1, a.leadership.Term()
		timer.SetAt = a.cfg.Clock().UnixNano()
		if timer.GetDue() == stored.GetDue() {
			timer.SetAt = stored.GetSetAt()
		}
	}
	return timer, err
}
