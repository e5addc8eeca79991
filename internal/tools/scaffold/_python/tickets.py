"""Sells tickets. No seat is sold twice, and every ticket reaches its guest."""

from dataclasses import dataclass
from typing import Annotated

import writ


# The numbers identify the fields in stored data. You can rename a field, but never change or reuse its number.
@dataclass
class Show:
    free: Annotated[int, 1]


# The cluster refuses a command that lacks a required field. Any other missing field reads as zero.
@dataclass
class Offer:
    seats: Annotated[int, 1, writ.Required]


@dataclass
class Book:
    guest: Annotated[str, 1, writ.Required]
    seats: Annotated[int, 2, writ.Required]


@dataclass
class Booked:
    seats: Annotated[int, 1]


@dataclass
class Guest:
    tickets: Annotated[int, 1]


app = writ.App("tickets.v1", reuse_threads=True)
shows = app.kind("show", Show)
guests = app.kind("guest", Guest)


@shows.command
def offer(c: writ.Context, show: Show, cmd: Offer) -> Show:
    if cmd.seats < 1:
        raise writ.Invalid("seats", "must be at least 1")
    show.free += cmd.seats
    return show


@shows.command
def book(c: writ.Context, show: Show, cmd: Book) -> Show:
    if not cmd.guest:  # not stored: the caller may correct it under the same key
        raise writ.Invalid("guest", "is empty")
    if cmd.seats < 1:
        raise writ.Invalid("seats", "must be at least 1")
    if cmd.seats > show.free:  # stored: every retry gets this answer
        raise writ.Reject("SOLD_OUT", f"{show.free} seats are free")
    show.free -= cmd.seats
    c.emit(guests, cmd.guest, Booked(cmd.seats))  # commits with the state
    return show


# Handlers do no I/O. To call another system, add a sink function that sends its request with writ.send_http.
@guests.event
def booked(c: writ.Context, guest: Guest, event: Booked) -> None:
    guest.tickets += event.seats
