"""A trip gets a seat on each of its flights, or on none. A group is the parent of several trips."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import writ
from writ import Context, Next


@dataclass
class Book:
    flights: Annotated[list[str], 1]

    def __post_init__(self) -> None:
        if not 1 <= len(self.flights) <= 8 or "" in self.flights:
            raise ValueError("name 1 to 8 flights")


@dataclass
class Extend:
    flight: Annotated[str, 1]


@dataclass
class Trip:
    flights: Annotated[list[str], 1]


@dataclass
class Travel:
    travellers: Annotated[list[str], 1]
    flights: Annotated[list[str], 2]

    def __post_init__(self) -> None:
        if not 1 <= len(self.travellers) <= 20 or "" in self.travellers:
            raise ValueError("name 1 to 20 travellers")
        Book(self.flights)


@dataclass
class Group:
    travellers: Annotated[list[str], 1]


@dataclass
class Flight:
    seats: Annotated[int, 1]
    trips: Annotated[list[str], 2]


@dataclass
class Open:
    seats: Annotated[int, 1]


@dataclass
class Reserve:
    pass


@dataclass
class Release:
    pass


@dataclass
class Seat:
    flight: Annotated[str, 1]


app = writ.App("trips.v1", reuse_threads=True)
trips, flights = app.kind("trip", Trip, purge_deleted=True), app.kind("flight", Flight)
groups = app.kind("group", Group)


@flights.command
def open_flight(c: Context, flight: Flight, cmd: Open) -> Flight:
    flight.seats = cmd.seats
    return flight


@flights.command_with(requested_by=["trip"])
def reserve(c: Context, flight: Flight, cmd: Reserve) -> Seat:
    if len(flight.trips) >= flight.seats:
        raise writ.Reject("NO_SEAT", f"flight {c.id} has no seat")
    flight.trips.append(c.requester.id)
    return Seat(c.id)


@flights.command_with(requested_by=["trip"])
def release(c: Context, flight: Flight, cmd: Release) -> Seat:
    flight.trips.remove(c.requester.id)
    return Seat(c.id)


# [START gather]
@trips.saga(deadline=timedelta(seconds=10))
def book(c: Context, trip: Trip, cmd: Book) -> Next[Trip]:
    if c.exists:
        raise writ.Reject("TRIP_EXISTS")
    requests = [reserve.call(id, Reserve(), undo=release.call(id, Release())) for id in cmd.flights]
    return writ.gather(requests, then=booked)


@book.join
def booked(c: Context, trip: Trip, seats: list[Seat]) -> Next[Trip]:
    trip.flights = [seat.flight for seat in seats]
    return book.finish(trip)


@book.on_undone
def forget(c: Context, trip: Trip, why: writ.Rejection) -> None:
    c.delete()
    # [END gather]


# [START parent]
@groups.saga(deadline=timedelta(minutes=1))
def travel(c: Context, group: Group, cmd: Travel) -> Next[Group]:
    children = [book.call(id, Book(cmd.flights), own_undos=True) for id in cmd.travellers]
    return writ.gather(children, then=all_booked)


@travel.join
def all_booked(c: Context, group: Group, _: list[Trip]) -> Next[Group]:
    group.travellers += travel.command(c).travellers
    return travel.finish(group)
    # [END parent]


# [START request]
reservations = trips.requester(reserve)


@trips.command
def extend(c: Context, trip: Trip, cmd: Extend) -> Trip:
    if not trip.flights or not cmd.flight:
        raise writ.Reject("CANNOT_EXTEND", "name a booked trip and a flight")
    reservations.emit(c, cmd.flight, Reserve())
    return trip


@reservations.on_answer
def extended(c: Context, trip: Trip, answer: writ.Answer[Reserve, Seat]) -> None:
    if not answer.declined:
        trip.flights.append(answer.reply.flight)
    # [END request]


if __name__ == "__main__":
    app.run()
