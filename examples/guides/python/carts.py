"""Carts, and members who collect points and keep a wish list."""

from datetime import timedelta
from itertools import islice

# [START define]
from dataclasses import dataclass
from typing import Annotated

# [END define]
import writ
from store import app


# [START define]
@dataclass
class Cart:
    items: Annotated[int, 1]


@dataclass
class Add:
    count: Annotated[int, 1]


carts = app.kind("cart", Cart)


@carts.command  # the annotations declare the command and its reply
def add(c: writ.Context, s: Cart, cmd: Add) -> Cart:
    if cmd.count <= 0:
        raise writ.Invalid("count", "must be positive")
    if s.items + cmd.count > 100:
        raise writ.Reject("CART_FULL", "a cart holds 100 items")
    s.items += cmd.count
    return s


# [END define]


@dataclass
class CheckOut:
    member: Annotated[str, 1]


@dataclass
class Member:
    points: Annotated[int, 1]


@dataclass
class Join:
    pass


@dataclass
class Grant:
    points: Annotated[int, 1]


# [START options]
members = app.kind("member", Member, purge_deleted=True, expire_idle=timedelta(days=400))
# [END options]


# [START create]
@members.command
def join(c: writ.Context, s: Member, cmd: Join) -> Member:
    if c.exists:
        raise writ.Reject("MEMBER_EXISTS", "this member has joined already", code=writ.Code.ALREADY_EXISTS)
    return s


# [END create]


# [START event]
@dataclass
class Earned:
    points: Annotated[int, 1]


@carts.command
def check_out(c: writ.Context, s: Cart, cmd: CheckOut) -> Cart:
    if cmd.member:
        c.emit(members, cmd.member, Earned(points=s.items))
    s.items = 0
    return s


@members.event
def earned(c: writ.Context, s: Member, event: Earned) -> None:
    if not c.exists:
        raise writ.Ignore()
    s.points += event.points


# [END event]


# [START table]
@dataclass
class Wish:
    product: Annotated[str, 1]
    count: Annotated[int, 2]


wishes = members.table("wishes", Wish)


@members.command
def wish(c: writ.Context, s: Member, cmd: Wish) -> Wish:
    entry = wishes.get(c, cmd.product) or Wish(cmd.product, 0)
    entry.count += cmd.count
    if entry.count > 0:
        wishes.put(c, cmd.product, entry)
    else:
        wishes.delete(c, cmd.product)
    return entry


# [END table]


# [START query]
@dataclass
class ListWishes:
    start: Annotated[str, 1] = ""


@dataclass
class Wishes:
    wishes: Annotated[list[Wish], 1]


@members.query
def list_wishes(c: writ.Context, s: Member, query: ListWishes) -> Wishes:
    return Wishes([entry for _, entry in islice(wishes.range(c, query.start), 50)])


# [END query]


# [START private]
@members.command_with(private=True)
def grant(c: writ.Context, s: Member, cmd: Grant) -> Member:
    s.points += cmd.points
    return s


# [END private]
