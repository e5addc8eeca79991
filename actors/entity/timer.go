package entity

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
)

// Timer is a delayed message. It is committed together with the state and fires
// once, on the node that leads the shard at that time. A Command is handled by
// the entity itself, with a generated idempotency key; an Event is sent to
// another entity.
//
// A timer never fires early according to the leader's clock. It fires soon
// after it is due, or soon after the shard has a leader again.
//
// Its fields are:
//   - At, when it is due. If that is zero, it is due when the duration After has passed.
//   - Command, or Event and its destination To. The message must not be modified afterwards.
//   - Every, Cron or Months, of which at most one makes it repeat. Cron is a five-field expression such as
//     "0 3 * * MON". Months counts calendar months from the first due time, or from Anchor.
//   - Zone, the IANA time zone of Cron or Months. Empty means UTC.
//   - CatchUp, which every repeating timer must set.
//
// Its method Validate checks how it repeats. Call that before [Context.SetTimer] if the values come from a customer.
type Timer = model.Timer

// CatchUp selects how a repeating timer handles missed occurrences.
type CatchUp = model.CatchUp

const (
	// CatchUpSkip skips occurrences that are more than one period old.
	CatchUpSkip CatchUp = model.CatchUpSkip
	// CatchUpAll fires for every missed occurrence.
	CatchUpAll CatchUp = model.CatchUpAll
	// CatchUpOnce fires once for all missed occurrences.
	CatchUpOnce CatchUp = model.CatchUpOnce
)

// SetTimer sets a timer of this entity. It replaces the one with the same name.
// The name is 1 to 200 bytes. An invalid timer fails the handler; see Timer.Validate.
func (c *Context) SetTimer(name string, t Timer) { c.run().SetTimer(name, t) }

// MoveTimer reschedules a timer. It does nothing if there is no timer of that name. If the timer was parked
// after failures, moving it reactivates it.
func (c *Context) MoveTimer(name string, at time.Time) { c.run().MoveTimer(name, at) }

// CancelTimer removes a timer, if there is one of that name.
func (c *Context) CancelTimer(name string) { c.run().MoveTimer(name, time.Time{}) }

// Due returns the time at which the timer was due, if the handler is running a timer's command. It returns
// zero for a client's command and for an event.
func (c *Context) Due() time.Time { return c.run().Due() }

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
	k.def.AddSchedule(id, name, t, tenants)
}

// SchedulePrefix is the name prefix reserved for the timers that [Singleton]
// sets.
const SchedulePrefix = model.SchedulePrefix
