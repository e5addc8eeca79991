// Package trip is a saga with parallel requests: a trip gets a seat on each of its flights, or on none.
package trip

import (
	"slices"
	"time"

	"writ/actors/entity"
	v1 "writ/examples/sagas/proto/trips/v1"
)

// The kinds.
const (
	Trips   entity.Name[*v1.Trip]   = "trip"
	Flights entity.Name[*v1.Flight] = "flight"
)

// The commands.
var (
	Book    = entity.NewCommand[*v1.Book, *v1.Trip](Trips)
	Extend  = entity.NewCommand[*v1.Extend, *v1.Trip](Trips)
	Open    = entity.NewCommand[*v1.Open, *v1.Flight](Flights)
	Reserve = entity.NewCommand[*v1.Reserve, *v1.Seat](Flights)
	Release = entity.NewCommand[*v1.Release, *v1.Seat](Flights)
)

// Kinds defines trips and flights.
func Kinds() []entity.Definer { return []entity.Definer{trips(), flights()} }

func trips() entity.Definer {
	k := Trips.Kind(entity.PurgeDeleted())
	// [START gather]
	book := Book.Saga(k, 10*time.Second)
	booked := entity.NewJoin[*v1.Seat](book, "booked")

	book.Start(func(c *entity.Context, _ *v1.Trip, cmd *v1.Book) (*entity.Next, error) {
		if len(cmd.Flights) == 0 || len(cmd.Flights) > 8 || slices.Contains(cmd.Flights, "") {
			return nil, c.Invalid("flights", "name 1 to 8 flights")
		}
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "TRIP_EXISTS", "trip %s exists", c.ID())
		}
		var requests []entity.Request[*v1.Seat]
		for _, id := range cmd.Flights {
			requests = append(requests, Reserve.Request(id, &v1.Reserve{}).Undo(Release.Request(id, &v1.Release{})))
		}
		return entity.All(requests, booked), nil
	})
	booked.Handle(func(_ *entity.Context, trip *v1.Trip, seats []*v1.Seat) (*entity.Next, error) {
		for _, seat := range seats {
			trip.Flights = append(trip.Flights, seat.Flight)
		}
		return book.Finish(trip), nil
	})
	book.OnUndone(func(c *entity.Context, _ *v1.Trip, _ *entity.Rejection) error {
		c.Delete()
		return nil
	})
	// [END gather]

	// [START request]
	reservations := entity.NewRequester(Trips, Reserve)

	Extend.Handle(k, func(c *entity.Context, trip *v1.Trip, cmd *v1.Extend) (*v1.Trip, error) {
		if len(trip.Flights) == 0 || cmd.Flight == "" {
			return nil, c.Reject(entity.FailedPrecondition, "CANNOT_EXTEND", "name a booked trip and a flight")
		}
		reservations.Emit(c, cmd.Flight, &v1.Reserve{})
		return trip, nil
	})
	reservations.OnAnswer(k, func(_ *entity.Context, trip *v1.Trip, answer entity.Answer[*v1.Reserve, *v1.Seat]) error {
		if answer.Declined == nil {
			trip.Flights = append(trip.Flights, answer.Reply.Flight)
		}
		return nil
	})
	// [END request]
	return k
}

func flights() entity.Definer {
	k := Flights.Kind()
	Open.Handle(k, func(_ *entity.Context, s *v1.Flight, cmd *v1.Open) (*v1.Flight, error) {
		s.Seats = cmd.Seats
		return s, nil
	})
	Reserve.Handle(k, func(c *entity.Context, s *v1.Flight, _ *v1.Reserve) (*v1.Seat, error) {
		if len(s.Trips) >= int(s.Seats) {
			return nil, c.Reject(entity.FailedPrecondition, "NO_SEAT", "flight %s has no seat", c.ID())
		}
		s.Trips = append(s.Trips, c.Caller().Entity.ID)
		return &v1.Seat{Flight: c.ID()}, nil
	}, entity.RequestedBy("trip"))
	Release.Handle(k, func(c *entity.Context, s *v1.Flight, _ *v1.Release) (*v1.Seat, error) {
		s.Trips = slices.DeleteFunc(s.Trips, func(trip string) bool { return trip == c.Caller().Entity.ID })
		return &v1.Seat{Flight: c.ID()}, nil
	}, entity.RequestedBy("trip"))
	return k
}
