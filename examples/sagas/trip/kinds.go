// Package trip is a saga with parallel requests: a trip gets a seat on each of its flights, or on none. A group is
// the parent of several trips.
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
	Groups  entity.Name[*v1.Group]  = "group"
	Flights entity.Name[*v1.Flight] = "flight"
)

// The commands.
var (
	Book    = entity.NewCommand[*v1.Book, *v1.Trip](Trips)
	Extend  = entity.NewCommand[*v1.Extend, *v1.Trip](Trips)
	Travel  = entity.NewCommand[*v1.Travel, *v1.Group](Groups)
	Open    = entity.NewCommand[*v1.Open, *v1.Flight](Flights)
	Reserve = entity.NewCommand[*v1.Reserve, *v1.Seat](Flights)
	Release = entity.NewCommand[*v1.Release, *v1.Seat](Flights)
)

// Kinds defines trips, groups and flights.
func Kinds() []entity.Definer { return []entity.Definer{trips(), groups(), flights()} }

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

func groups() entity.Definer {
	k := Groups.Kind()
	// [START parent]
	travel := Travel.Saga(k, time.Minute)
	allBooked := entity.NewJoin[*v1.Trip](travel, "all_booked")

	travel.Start(func(c *entity.Context, _ *v1.Group, cmd *v1.Travel) (*entity.Next, error) {
		if len(cmd.Travellers) == 0 || len(cmd.Travellers) > 20 || slices.Contains(cmd.Travellers, "") {
			return nil, c.Invalid("travellers", "name 1 to 20 travellers")
		}
		var children []entity.Request[*v1.Trip]
		for _, id := range cmd.Travellers {
			children = append(children, Book.Request(id, &v1.Book{Flights: cmd.Flights}).OwnUndos())
		}
		return entity.All(children, allBooked), nil
	})
	allBooked.Handle(func(c *entity.Context, group *v1.Group, _ []*v1.Trip) (*entity.Next, error) {
		group.Travellers = append(group.Travellers, travel.Command(c).Travellers...)
		return travel.Finish(group), nil
	})
	// [END parent]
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
