package combined

import (
	"errors"
	"time"

	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	"writ/test/check"
)

const (
	meterKind entity.Name[*v1.Meter] = "meter"

	tickInterval = 10 * time.Second
	// clockTolerance is how early a timer may fire. It is above the smallest clock step.
	clockTolerance = 5 * time.Second
)

// meters have repeating timers: a fast one, a monthly one, and a schedule that deploys change.
type meters struct {
	defaults
	schedule option[time.Duration]
	ids      []string
}

func newMeters() *meters {
	return &meters{
		schedule: option[time.Duration]{name: "schedule", values: []time.Duration{tickInterval, tickInterval / 2}},
		ids:      []string{"m0", "m1", "m2"},
	}
}

func (m *meters) options() []setting { return []setting{m.schedule.setting()} }

func (m *meters) kinds(r release) []entity.Definer {
	k := meterKind.Kind()
	entity.Handle(k, func(c *entity.Context, s *v1.Meter, _ *v1.Start) (*v1.Meter, error) {
		c.SetTimer("fast", entity.Timer{After: tickInterval, Every: tickInterval, Command: &v1.Tick{Timer: "fast"}})
		c.SetTimer("monthly", entity.Timer{Months: 1, CatchUp: entity.CatchUpAll, Command: &v1.Tick{Timer: "monthly"}})
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Meter, cmd *v1.Tick) (*v1.Meter, error) {
		if s.LastDue == nil {
			s.LastDue = map[string]int64{}
		}
		if s.GetLastDue()[cmd.GetTimer()] == c.Due().UnixNano() {
			s.Repeated++
		}
		s.LastDue[cmd.GetTimer()] = c.Due().UnixNano()
		return s, nil
	}, entity.Private())
	entity.Singleton(k, m.ids[0], "schedule", entity.Timer{Every: m.schedule.of(r), Command: &v1.Tick{Timer: "schedule"}})
	return []entity.Definer{k}
}

func (m *meters) setUp(w *world) {
	for _, id := range m.ids {
		q := newRequest(entity.Ref{Tenant: "default", Kind: string(meterKind), ID: id}, w.newCause("start"), &v1.Start{}, time.Minute)
		if w.submit(q, callTimeout); q.verdict != check.Executed {
			w.must(errors.New(q.String()))
		}
	}
}

func (m *meters) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		_, _ = m.read(w, pick(u.Rand, m.ids...)) // it may fail during a fault
		u.wait(tickInterval / 2)
	}}
}

// read reads a meter, and checks that no timer has fired early or twice.
func (*meters) read(w *world, id string) (*v1.Meter, error) {
	meter, _, err := get(w, meterKind, "default", id)
	w.checkFinal("a read", err)
	for timer, due := range meter.GetLastDue() {
		if early := time.Until(time.Unix(0, due)); early > clockTolerance && !w.ever(clockBelieved) {
			w.report(violated("no timer fires early", "the timer %s of %s has fired %v early", timer, id, early))
		}
	}
	if meter.GetRepeated() > 0 && !w.ever(clockBelieved) {
		w.report(violated("a timer fires once", "%s has {%v}", id, meter))
	}
	return meter, err
}

// repair resets the timers that are listed as too far ahead.
func (*meters) repair(w *world) {
	if w.ever(clockWrong) {
		w.writ("timers", "reset", "--all")
	}
}

func (m *meters) check(w *world) error {
	var errs []error
	for i, id := range m.ids {
		meter, err := m.read(w, id)
		if err != nil {
			return err
		}
		timers := []string{"fast"}
		if i == 0 {
			timers = append(timers, "schedule")
		}
		for _, timer := range timers {
			if age := time.Since(time.Unix(0, meter.GetLastDue()[timer])); age.Abs() > 3*tickInterval {
				errs = append(errs, violated("a repeating timer keeps firing", "the latest firing of %s of %s was due %v ago", timer, id, age))
			}
		}
	}
	return errors.Join(errs...)
}
