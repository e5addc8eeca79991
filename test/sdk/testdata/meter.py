"""A worker with a schedule and a handler that never returns. With the argument "client", it calls that worker."""

import asyncio
import enum
import os
import ssl
import sys
import time
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Annotated

import writ


class Unit(enum.IntEnum):
    NONE = 0
    WATT = 1


@dataclass
class Reading:
    large_number: Annotated[int, 1]
    unit: Annotated[Unit, 2]
    raw: Annotated[bytes, 3]
    at: Annotated[datetime | None, 4]
    parts: Annotated[dict[str, int], 5]
    limit: Annotated[int | None, 6]


@dataclass
class Meter:
    last: Annotated[Reading | None, 1]
    ticked: Annotated[str, 2]


@dataclass
class Tick:
    text: Annotated[str, 1]


@dataclass
class Last:
    pass


@dataclass
class Spin:
    pass


app = writ.App("meter.v1")
meter = app.kind("meter", Meter)
readings = meter.journal("readings", Reading)
meter.schedule("clock", "often", Tick("tick"), every=timedelta(seconds=1), tenants=["shop é"], catch_up="once")
meter.schedule("clock", "yearly", Tick("tick"), cron="0 3 1 1 *", zone="Europe/Berlin", catch_up="skip")


@meter.command
def record(c: writ.Context, s: Meter, cmd: Reading) -> Meter:
    s.last = cmd
    readings.append(c, cmd)
    return s


@meter.query
def last(c: writ.Context, s: Meter, query: Last) -> Reading:
    return s.last


@meter.command_with(private=True)
def tick(c: writ.Context, s: Meter, cmd: Tick) -> writ.Empty:
    s.ticked = f"{cmd.text} {c.caller.timer}"
    return writ.Empty()


@meter.command
def spin(c: writ.Context, s: Meter, cmd: Spin) -> writ.Empty:
    while True:
        time.sleep(1000 if c.id == "blocked" else 0.01)


def equal(got, want):
    assert got == want, f"got {got}, want {want}"


async def check():
    nodes, tls = [os.environ["WRIT_URL"]], ssl.create_default_context(cafile=os.environ["WRIT_CA"])
    full = Reading(2**62 + 1, Unit.WATT, b"\xff\xfe", datetime(2030, 1, 2, tzinfo=timezone.utc), {"a": -1}, 0)
    empty = Reading(0, Unit.NONE, b"", None, {}, None)
    async with writ.AsyncClient(nodes, token=os.environ["WRIT_TOKEN"], tls=tls) as client:
        for reading in (full, empty):
            equal(await client.call(record, "async", reading), Meter(reading, ""))
            equal(await client.ask(last, "async", Last()), reading)
            equal(await client.get(meter, "async"), Meter(reading, ""))
        first, second = [entry async for entry in client.journal_entries(meter, "async", readings, page_size=1)]
        equal((first.event, first.sequence, second.event, second.version), (full, 1, empty, 2))
    with writ.Client(nodes, token=os.environ["WRIT_TOKEN"], tls=tls) as client:
        equal(list(client.journal_entries(meter, "async", readings, cursor=first.cursor)), [second])
        equal(list(client.journal_entries(meter, "async", readings, from_sequence=2)), [second])
        equal(client.journal_page(meter, "async", readings, page_size=1).more, True)
        end = client.journal_page(meter, "async", readings, cursor=second.cursor)
        equal((end.entries, end.first, end.last, end.more), ([], 1, 2, False))
        client.call(record, "async", full)
        equal([entry.sequence for entry in client.journal_entries(meter, "async", readings, cursor=end.cursor)], [3])
        equal(client.get(meter, "sync"), Meter(None, ""))
        equal(client.call(record, "sync", full), Meter(full, ""))
        equal(client.ask(last, "sync", Last()), full)
        version = 0
        while not client.get(meter, "clock").ticked:  # storing a schedule makes a version too
            version += 1
            client.read("meter", "clock", min_version=version)
        equal(client.get(meter, "clock"), Meter(None, "tick writ.schedule/often"))
        try:
            client.call(spin, "stuck", Spin())
        except writ.WritError as error:
            equal(error.reason, "HANDLER_PANIC")
        equal(client.call(record, "stuck", full), Meter(full, ""))
        with suppress(writ.WritError):
            client.call(spin, "blocked", Spin(), timeout=3)


if sys.argv[1:] == ["client"]:
    asyncio.run(check())
else:
    app.run()
