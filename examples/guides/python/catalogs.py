"""Catalogs, which have any number of pages rendered, a few at a time."""

from dataclasses import dataclass
from typing import Annotated

import writ
from store import app


@dataclass
class Catalog:
    pages: Annotated[int, 1]
    sent: Annotated[int, 2]
    answered: Annotated[int, 3]
    declined: Annotated[int, 4]


@dataclass
class Publish:
    pages: Annotated[int, 1]


@dataclass
class Render:
    catalog: Annotated[str, 1]
    page: Annotated[int, 2]


@dataclass
class Rendered:
    pass


catalogs = app.kind("catalog", Catalog)
renderer = catalogs.sink("renderer", Render, Rendered, {"http": {"key_window": "24h", "declined": [422]}})

# [START window]
WINDOW = 20


def refill(c: writ.Context, s: Catalog) -> None:
    while s.sent < min(s.pages, s.answered + WINDOW):
        s.sent += 1
        renderer.emit(c, f"{c.id}/{s.sent}", Render(c.id, s.sent), new_chain=True)


@catalogs.command
def publish(c: writ.Context, s: Catalog, cmd: Publish) -> Catalog:
    s.pages = cmd.pages
    refill(c, s)
    return s


@renderer.on_answer
def rendered(c: writ.Context, s: Catalog, answer: writ.Answer[Render, Rendered]) -> None:
    s.answered += 1
    if answer.declined is not None:
        s.declined += 1
    refill(c, s)
    # [END window]
