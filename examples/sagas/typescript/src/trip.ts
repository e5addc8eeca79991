/** A trip gets a seat on each of its flights, or on none. A group is the parent of several trips. */
import { App, Invalid, Reject, gather, int, str } from "./writ/index.js";

export const app = new App("trips.v1");
const Book = app.message("Book", { flights: str(1).repeated() });
const Extend = app.message("Extend", { flight: str(1) });
const Trip = app.message("Trip", { flights: str(1).repeated() });
const Travel = app.message("Travel", { travellers: str(1).repeated(), flights: str(2).repeated() });
const Group = app.message("Group", { travellers: str(1).repeated() });
const Flight = app.message("Flight", { seats: int(1), trips: str(2).repeated() });
const Open = app.message("Open", { seats: int(1) });
const Reserve = app.message("Reserve", {});
const Release = app.message("Release", {});
const Seat = app.message("Seat", { flight: str(1) });

export const trips = app.kind("trip", Trip, { purgeDeleted: true }), flights = app.kind("flight", Flight);
const groups = app.kind("group", Group);

export const open = flights.command(Open, Flight, (c, flight, { seats }) => {
  flight.seats = seats;
  return flight;
});

const reserve = flights.command(Reserve, Seat, (c, flight) => {
  if (flight.trips.length >= flight.seats) throw new Reject("NO_SEAT", `flight ${c.id} has no seat`);
  flight.trips.push(c.requester.id);
  return { flight: c.id };
}, { requestedBy: ["trip"] });

const release = flights.command(Release, Seat, (c, flight) => {
  flight.trips = flight.trips.filter((id) => id !== c.requester.id);
  return { flight: c.id };
}, { requestedBy: ["trip"] });

// [START gather]
export const book = trips.saga(Book, Trip, { deadlineMs: 10 * 1000 });

book.start((c, trip, { flights: ids }) => {
  if (ids.length < 1 || ids.length > 8 || ids.includes("")) throw new Invalid("flights", "name 1 to 8 flights");
  if (c.exists) throw new Reject("TRIP_EXISTS");
  return gather(ids.map((id) => reserve.call(id, {}, { undo: release.call(id, {}) })), booked);
});

const booked = book.join("booked", Seat, (c, trip, seats) => {
  trip.flights = seats.map((seat) => seat.flight);
  return book.finish(trip);
});

book.onUndone((c) => c.delete());
// [END gather]

// [START parent]
export const travel = groups.saga(Travel, Group, { deadlineMs: 60 * 1000 });

travel.start((c, group, { travellers: ids, flights }) => {
  if (ids.length < 1 || ids.length > 20 || ids.includes("")) throw new Invalid("travellers", "name 1 to 20 travellers");
  return gather(ids.map((id) => book.call(id, { flights }, { ownUndos: true })), allBooked);
});

const allBooked = travel.join("all_booked", Trip, (c, group) => {
  group.travellers.push(...travel.command(c).travellers);
  return travel.finish(group);
});
// [END parent]

// [START request]
const reservations = trips.requester(reserve);

export const extend = trips.command(Extend, Trip, (c, trip, { flight }) => {
  if (trip.flights.length === 0 || !flight) throw new Reject("CANNOT_EXTEND", "name a booked trip and a flight");
  reservations.emit(c, flight, {});
  return trip;
});

reservations.onAnswer((c, trip, answer) => {
  if (!answer.declined) trip.flights.push(answer.reply.flight);
});
// [END request]
