package actors

import (
	"log/slog"
	"strings"
	"time"

	"github.com/asynkron/protoactor-go/actor"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// A singleton's schedule is an ordinary timer, which is compared with the program whenever it
// is to fire. A new leader fires each declared one with the setting 0, which no timer has: so
// only the comparison happens.

func isSchedule(timer string) bool { return strings.HasPrefix(timer, entity.SchedulePrefix) }

// schedules are those of all kinds and shards.
func (r *Runtime) schedules() map[timerID]struct{} {
	all := map[timerID]struct{}{}
	for def := range r.cfg.Registry.All() {
		for _, s := range def.Schedules() {
			all[timerID{s.Entity, s.Name}] = struct{}{}
		}
	}
	return all
}

// compareSchedules fires the schedules that were not compared in this term.
func (g *shardActor) compareSchedules(c actor.Context) {
	for id := range g.timers.uncompared {
		switch owns, known := g.rt.owns(g.shard.number, id.ref); {
		case !known:
			g.timers.leave(g.rt.cfg.Clock().Add(retryTimer).UnixNano())
		case owns:
			g.fire(c, dueTimer{timerID: id})
		default:
			delete(g.timers.uncompared, id)
		}
	}
}

// reschedule makes the stored timer of a schedule, which may be nil, what the program
// declares. false: it is so already, and the call is not answered.
func (a *activation) reschedule(c *call, name string, stored *recordv1.Timer) bool {
	want, err := a.declared(name, stored)
	switch {
	case err != nil:
		if _, logged := a.rt.unsetSchedules.LoadOrStore(timerID{a.ref, name}, true); !logged {
			a.rt.log.Warn("a schedule cannot be set, and does not fire", a.attr(), slog.String("timer", name), errAttr(err))
		}
		c.refuse(err)
	case want == nil && stored == nil, want != nil && stored.GetNext() != 0 && sameSchedule(want, stored):
		return false
	default:
		a.replaceTimer(c, name, want, nil)
	}
	return true
}

func sameSchedule(a, b *recordv1.Timer) bool {
	return a.GetDue() == b.GetDue() && a.GetEvery() == b.GetEvery() && a.GetCatchUp() == b.GetCatchUp() &&
		proto.Equal(a.GetCalendar(), b.GetCalendar()) && proto.Equal(a.GetMessage(), b.GetMessage())
}

// declared is the timer that the program wants in the place of the stored one; nil: none.
func (a *activation) declared(name string, stored *recordv1.Timer) (*recordv1.Timer, error) {
	if a.def == nil {
		return nil, nil
	}
	s := a.def.Schedule(a.ref, name)
	if s == nil {
		return nil, nil
	}
	from, due := a.rt.cfg.Clock(), time.Unix(0, stored.GetDue())
	// With the same times it goes on where it is, so that none comes twice whatever this clock
	// says. Times that are owed stay so with new ones, too.
	samePeriod := stored.GetEvery() == int64(s.Timer.Every) && stored.GetCalendar().GetCron() == s.Timer.Cron && stored.GetCalendar().GetZone() == s.Timer.Zone
	if stored != nil && (due.Before(from) || samePeriod && s.Next(due).Equal(due)) {
		from = due
	}
	set := s.Timer
	set.At = s.Next(from)
	timer, err := a.newTimer(&set, from, origin{})
	if err == nil {
		timer.Set, timer.Term = a.current.version+1, a.leadership.Term()
	}
	return timer, err
}
