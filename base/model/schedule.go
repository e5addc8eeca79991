package model

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// Schedule is a timer that entity.Singleton has declared.
type Schedule struct {
	Entity Ref
	// Name is the timer's name, including [SchedulePrefix].
	Name  string
	Timer Timer
}

// AddSchedule gives an entity a schedule in each of the tenants, or in "default" if there are none.
func (d *Definition) AddSchedule(id, name string, t Timer, tenants []string) {
	d.MustBeOpen("schedule %q", name)
	if !ValidName(name) {
		d.Wrong("schedule %q: the name must be 1 to 64 letters, digits, '-', '_' or '.'", name)
	}
	if len(tenants) == 0 {
		tenants = []string{"default"}
	}
	for _, tenant := range tenants {
		s := Schedule{Entity: Ref{Tenant: tenant, Kind: d.name, ID: id}, Name: SchedulePrefix + name, Timer: t}
		if d.Schedule(s.Entity, s.Name) != nil {
			d.Wrong("schedule %q of %s is defined twice", name, s.Entity)
		}
		d.schedules = append(d.schedules, s)
	}
}

// Next returns the schedule's first occurrence that is not before from.
func (s *Schedule) Next(from time.Time) time.Time {
	// Ignore the error, because NewRegistry has already validated the timer.
	if calendar, _ := NewCalendar(s.Timer, from); calendar != nil {
		return calendar.After(from.Add(-1))
	}
	anchor, every := s.Timer.At, s.Timer.Every
	if anchor.IsZero() {
		anchor = time.Unix(0, 0)
	}
	anchor = anchor.Add(s.Timer.After)
	next := from.Truncate(every).Add(anchor.Sub(anchor.Truncate(every)))
	if next.Before(from) {
		return next.Add(every)
	}
	return next
}

// Schedules returns the schedules of all singletons of the kind.
func (d *Definition) Schedules() []Schedule { return d.schedules }

// Schedule returns the entity's schedule with the given timer name, or nil.
func (d *Definition) Schedule(of Ref, name string) *Schedule {
	if i := slices.IndexFunc(d.schedules, func(s Schedule) bool { return s.Entity == of && s.Name == name }); i >= 0 {
		return &d.schedules[i]
	}
	return nil
}

func (d *Definition) checkSchedules() (errs []error) {
	for _, s := range d.schedules {
		if err := s.check(d); err != nil {
			errs = append(errs, fmt.Errorf("schedule %q of %s: %w", s.Name[len(SchedulePrefix):], s.Entity, err))
		}
	}
	return errs
}

func (s *Schedule) check(d *Definition) error {
	named := func(name string) bool { return name != "" && len(name) <= 255 && utf8.ValidString(name) }
	switch t := s.Timer; {
	case !named(s.Entity.Tenant) || !named(s.Entity.ID):
		return errors.New("tenant and id must be texts of 1 to 255 bytes")
	case t.Months != 0 || t.Cron != "" && (!t.At.IsZero() || t.After != 0):
		return errors.New(`give a schedule by the calendar as Cron, such as "0 3 1 * *", without Months, At or After`)
	case t.Cron == "" && t.Every < time.Millisecond:
		return errors.New("its Every must be at least a millisecond")
	case t.Command == nil || t.Event != nil || !t.Command.ProtoReflect().IsValid():
		return errors.New("it must have a Command and no Event")
	case d.commands[proto.MessageName(t.Command)] == nil:
		return fmt.Errorf("the kind does not handle command %s", proto.MessageName(t.Command))
	}
	if _, err := NewCalendar(s.Timer, time.Time{}); err != nil {
		return err
	}
	_, err := proto.Marshal(s.Timer.Command)
	return errors.Join(err, s.Timer.checkCatchUp())
}
