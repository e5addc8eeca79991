/** Sells tickets. No seat is sold twice, and every ticket reaches its guest. */
import { App, Invalid, Reject, int, str } from "./writ/index.js";

export const app = new App("tickets.v1");

// The numbers identify the fields in stored data. You can rename a field, but never change or reuse its number.
const Show = app.message("Show", { free: int(1) });
// The cluster refuses a command that lacks a required field. Any other missing field reads as zero.
const Offer = app.message("Offer", { seats: int(1).required() });
const Book = app.message("Book", { guest: str(1).required(), seats: int(2).required() });
const Booked = app.message("Booked", { seats: int(1) });
const Guest = app.message("Guest", { tickets: int(1) });

export const shows = app.kind("show", Show);
export const guests = app.kind("guest", Guest);

export const offer = shows.command(Offer, Show, (_, show, { seats }) => {
  if (seats < 1) throw new Invalid("seats", "must be at least 1");
  show.free += seats;
  return show;
});

export const book = shows.command(Book, Show, (c, show, { guest, seats }) => {
  if (!guest) throw new Invalid("guest", "is empty"); // not stored: the caller may correct it under the same key
  if (seats < 1) throw new Invalid("seats", "must be at least 1");
  if (seats > show.free) throw new Reject("SOLD_OUT", `${show.free} seats are free`); // stored: every retry gets this answer
  show.free -= seats;
  c.emit(guests, guest, Booked, { seats }); // commits with the state
  return show;
});

// Handlers do no I/O. To call another system, add a sink function that sends its request with sendHttp.
guests.event(Booked, (_, guest, { seats }) => {
  guest.tickets += seats;
});
