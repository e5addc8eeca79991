package entity

import (
	"errors"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// Singleton gives the entity with the given id a schedule: a repeating timer that exists without any command
// having been sent. It is created in each of the given tenants, or in "default" if none is given. An entity
// can have several schedules with different names.
//
// The timer must set Command, CatchUp, and either Cron or Every. If it sets Every, it is due at each multiple of that
// interval, shifted by the duration in After. For example, {Every: 24 * time.Hour, After: 3 * time.Hour} is
// due daily at 03:00 UTC. The multiples are counted from the Unix epoch, or from the field At if it is set, so
// restarts do not shift the schedule. Setting At only aligns the due times; it does not delay the first one.
//
// If nodes run different binaries, the schedules in the binary of the shard's leader apply. A changed
// schedule replaces the stored one, a removed schedule never fires again, and a parked schedule resumes when
// the shard next changes its leader. Handlers cannot change a schedule, and it survives [Context.Delete].
//
// Clients can also send the command. To forbid that, make it [Private].
func Singleton[S proto.Message](k *Kind[S], id, name string, t Timer, tenants ...string) {
	if k.def.registered.Load() {
		panic(fmt.Sprintf("entity: schedule %q is defined after kind %q was registered: define all of a kind before NewRegistry", name, k.def.name))
	}
	if !validKindName(name) {
		k.def.wrong("schedule %q: the name must be 1 to 64 letters, digits, '-', '_' or '.'", name)
	}
	if len(tenants) == 0 {
		tenants = []string{"default"}
	}
	for _, tenant := range tenants {
		s := Schedule{Entity: Ref{Tenant: tenant, Kind: k.def.name, ID: id}, Name: SchedulePrefix + name, Timer: t}
		if k.def.Schedule(s.Entity, s.Name) != nil {
			k.def.wrong("schedule %q of %s is defined twice", name, s.Entity)
		}
		k.def.schedules = append(k.def.schedules, s)
	}
}

// SchedulePrefix is the name prefix reserved for the timers that [Singleton]
// sets.
const SchedulePrefix = "writ.schedule/"

// Schedule is a timer that [Singleton] has declared.
//
// Deprecated: Only Writ's runtime uses this.
type Schedule struct {
	Entity Ref
	// Name is the timer's name, including [SchedulePrefix].
	Name  string
	Timer Timer
}

// Next returns the schedule's first occurrence that is not before from.
func (s *Schedule) Next(from time.Time) time.Time {
	// Ignore the error, because NewRegistry has already validated the timer.
	if calendar, _ := s.Timer.Calendar(from); calendar != nil {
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
//
// Deprecated: Only Writ's runtime uses this.
func (d *Definition) Schedules() []Schedule { return d.schedules }

// Schedule returns the entity's schedule with the given timer name, or nil.
//
// Deprecated: Only Writ's runtime uses this.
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
	if _, err := s.Timer.Calendar(time.Time{}); err != nil {
		return err
	}
	_, err := proto.Marshal(s.Timer.Command)
	return errors.Join(err, s.Timer.checkCatchUp())
}
