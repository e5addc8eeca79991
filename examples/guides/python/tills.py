"""Tills, which keep a journal of their sales."""

from dataclasses import dataclass
from typing import Annotated

import writ
from store import app


@dataclass
class Till:
    total_minor: Annotated[int, 1]


@dataclass
class Sale:
    amount_minor: Annotated[int, 1]


@dataclass
class Close:
    pass


tills = app.kind("till", Till)

# [START journal]
sales = tills.journal("sales", Sale)


@tills.command
def sell(c: writ.Context, s: Till, sale: Sale) -> Till:
    s.total_minor += sale.amount_minor
    sales.append(c, sale)
    return s


# [END journal]

# [START schedule]
tills.schedule("main", "close", Close(), cron="0 3 * * *", zone="Europe/Berlin", catch_up="once")


@tills.command_with(private=True)
def close(c: writ.Context, s: Till, cmd: Close) -> Till:
    s.total_minor = 0
    return s


# [END schedule]
