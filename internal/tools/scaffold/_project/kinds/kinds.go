// Package kinds sells tickets. No seat is sold twice, and every ticket reaches its guest.
package kinds

import (
	"writ/actors/entity"

	ticketsv1 "example.com/PROJECT/proto/tickets/v1"
)

// All returns the kinds that the worker and the tests run.
func All() []entity.Definer { return []entity.Definer{show(), guest()} }

// These are the names of the kinds, with their state types.
const (
	Shows  entity.Name[*ticketsv1.Show]  = "show"
	Guests entity.Name[*ticketsv1.Guest] = "guest"
)

// These are the messages that the kinds accept. The compiler checks handlers and callers against them.
var (
	Offer  = entity.NewCommand[*ticketsv1.Offer, *ticketsv1.Show](Shows)
	Book   = entity.NewCommand[*ticketsv1.Book, *ticketsv1.Show](Shows)
	Booked = entity.NewEvent[*ticketsv1.Booked](Guests)
)

func show() entity.Definer {
	k := Shows.Kind(entity.PurgeDeleted())
	Offer.Handle(k, func(c *entity.Context, s *ticketsv1.Show, cmd *ticketsv1.Offer) (*ticketsv1.Show, error) {
		if cmd.Seats < 1 {
			return nil, c.Invalid("seats", "must be at least 1")
		}
		s.Free += int64(cmd.Seats)
		return s, nil
	})
	Book.Handle(k, func(c *entity.Context, s *ticketsv1.Show, cmd *ticketsv1.Book) (*ticketsv1.Show, error) {
		switch {
		case cmd.Guest == "": // not stored: the caller may correct it under the same key
			return nil, c.Invalid("guest", "is empty")
		case cmd.Seats < 1:
			return nil, c.Invalid("seats", "must be at least 1")
		case int64(cmd.Seats) > s.Free: // stored: every retry gets this answer
			return nil, c.Reject(entity.OutOfRange, "SOLD_OUT", "%d seats are free", s.Free)
		}
		s.Free -= int64(cmd.Seats)
		Booked.Emit(c, cmd.Guest, &ticketsv1.Booked{Seats: cmd.Seats}) // commits with the state
		return s, nil
	})
	return k
}

func guest() entity.Definer {
	k := Guests.Kind(entity.PurgeDeleted())
	// Handlers do no I/O. To call another system, add a sink, and list its function in worker/main.go.
	// The function sends its request with worker.SendHTTP.
	Booked.On(k, func(_ *entity.Context, g *ticketsv1.Guest, e *ticketsv1.Booked) error {
		g.Tickets += int64(e.Seats)
		return nil
	})
	return k
}
