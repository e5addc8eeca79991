// Package trip shows a fan-out with a timeout: a trip asks several flights for a seat, and keeps all of the seats
// or none. It uses only events and a deferred reply; examples/sagas/trip does the same as a declared saga.
package trip

import (
	"slices"
	"time"

	"writ/actors/entity"
	v1 "writ/proto/writ/trip/v1"
)

// The kinds.
const (
	Trips   entity.Name[*v1.Trip]   = "trip"
	Flights entity.Name[*v1.Flight] = "flight"
)

// The commands and events.
var (
	Book     = entity.NewCommand[*v1.Book, *v1.Trip](Trips)
	Reserved = entity.NewEvent[*v1.Reserved](Trips)
	Open     = entity.NewCommand[*v1.Open, *v1.Flight](Flights)
	Reserve  = entity.NewEvent[*v1.Reserve](Flights)
	Release  = entity.NewEvent[*v1.Release](Flights)
)

// Kinds defines trips and flights.
func Kinds() []entity.Definer { return []entity.Definer{trips(), flights()} }

func trips() entity.Definer {
	k := Trips.Kind(entity.PurgeDeleted())
	giveUp := func(c *entity.Context, s *v1.Trip) {
		for _, flight := range s.Flights {
			Release.Emit(c, flight, &v1.Release{}) // arrives after Reserve, because a lane keeps its order
		}
		c.Delete()
	}
	Book.Handle(k, func(c *entity.Context, s *v1.Trip, cmd *v1.Book) (*v1.Trip, error) {
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "TRIP_EXISTS", "trip %s exists", c.ID())
		}
		if len(cmd.Flights) == 0 || slices.Contains(cmd.Flights, "") {
			return nil, c.Invalid("flights", "name each flight of the trip")
		}
		s.Flights = cmd.Flights
		for _, flight := range s.Flights {
			Reserve.Emit(c, flight, &v1.Reserve{})
		}
		return nil, c.ReplyLater(10 * time.Second)
	})
	Reserved.On(k, func(c *entity.Context, s *v1.Trip, answer *v1.Reserved) error {
		switch p := Book.Pending(c); {
		case p == nil: // The trip has given up. Do not create it again.
			return c.Ignore()
		case !answer.Ok:
			p.Reject(entity.FailedPrecondition, "NO_SEAT", "flight %s has no seat", c.Source().ID)
			giveUp(c, s)
		default:
			s.Reserved++
			if int(s.Reserved) == len(s.Flights) {
				p.Reply(s)
			}
		}
		return nil
	})
	Book.OnDeadline(k, func(c *entity.Context, s *v1.Trip, p *entity.Pending[*v1.Book, *v1.Trip]) error {
		p.Reject(entity.FailedPrecondition, "TOO_SLOW", "only %d of %d flights have answered", s.Reserved, len(s.Flights))
		giveUp(c, s)
		return nil
	})
	return k
}

func flights() entity.Definer {
	k := Flights.Kind(entity.PurgeDeleted())
	Open.Handle(k, func(_ *entity.Context, s *v1.Flight, cmd *v1.Open) (*v1.Flight, error) {
		s.Seats = cmd.Seats
		return s, nil
	})
	Reserve.On(k, func(c *entity.Context, s *v1.Flight, _ *v1.Reserve) error {
		ok := len(s.Trips) < int(s.Seats)
		if ok {
			s.Trips = append(s.Trips, c.Source().ID)
		}
		Reserved.Emit(c, c.Source().ID, &v1.Reserved{Ok: ok})
		if !c.Exists() {
			// Do not let this event create a flight that does not exist. c.Ignore would prevent that too, but
			// it would also drop the Reserved event.
			c.Delete()
		}
		return nil
	})
	Release.On(k, func(c *entity.Context, s *v1.Flight, _ *v1.Release) error {
		if !c.Exists() {
			return c.Ignore()
		}
		s.Trips = slices.DeleteFunc(s.Trips, func(trip string) bool { return trip == c.Source().ID })
		return nil
	})
	return k
}
