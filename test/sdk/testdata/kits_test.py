"""Runs the same tests in World and on the real runtime, so that the two cannot differ."""

import enum
import pickle
import unittest
from dataclasses import dataclass, replace
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated
from unittest.mock import patch
from uuid import UUID

import conformance as c
import writ
from writ.testing import Runtime, World


class Color(str, enum.Enum):
    RED = "red"
    BLUE = "blue"


@dataclass(slots=True)
class Thing:
    n: Annotated[int, 1] = 0
    price: Annotated[Decimal, 2] = Decimal(0)
    day: Annotated[date | None, 3] = None
    id: Annotated[UUID | None, 4] = None
    span: Annotated[timedelta, 5] = timedelta()
    color: Annotated[Color, 6] = Color.RED
    either: Annotated[c.Item, 7] | Annotated[str, 8] | None = None

    def __post_init__(self):
        if self.n == 13:
            raise ValueError("unlucky")


async def check():
    raise writ.Reject("CLOSED")


MISTAKES = {
    "in place": lambda ctx, s: replace(s, n=1),
    "returns_view": lambda ctx, s: Thing(7),
    "never ran": lambda ctx, s: bool(check()) and s,
    "the level": lambda ctx, s: ctx.log("since %s", ctx.time),
    "capital": lambda ctx, s: throw(writ.Reject("Not enough")),
    "lowercase": lambda ctx, s: throw(writ.Reject("LOW", details={"leastBid": "5"})),
    "emits_to": lambda ctx, s: ctx.emit("thingz", "a", Thing()) or s,
    "empty id": lambda ctx, s: ctx.emit("thing", "", Thing()) or s,
    "no handler": lambda ctx, s: ctx.set_timer("t", c.Item("", 0)) or s,
    "no date": lambda ctx, s: ctx.set_timer("t", Thing(), cron="0 0 30 2 *", catch_up="all") or s,
    "give it catch_up": lambda ctx, s: ctx.set_timer("t", Thing(), months=1) or s,
    "deadline": lambda ctx, s: ctx.emit("thing", "b", Thing(), deadline=timedelta(hours=1)) or s,
    "24 hours": lambda ctx, s: ctx.reply_later(timedelta(days=2)),
}


def throw(error):
    raise error


app = writ.App("kits.v1")
things = app.kind("thing", Thing)
things.index("n")


@things.command
def put(ctx: writ.Context, s: Thing, cmd: Thing) -> Thing:
    for name in Thing.__slots__:
        setattr(s, name, getattr(cmd, name))
    return s


@things.event
def notice(ctx: writ.Context, s: Thing, event: Thing) -> None:
    pass


@things.command
def err(ctx: writ.Context, s: Thing, cmd: c.Label) -> Thing:
    return MISTAKES[cmd.label](ctx, s)


def conform(t, w):
    t.assertEqual([w.call(c.add, "a", c.Add(2, "a"), key="k").total for _ in range(2)], [2, 2])
    w.quiesce()
    t.assertEqual(w.get(c.box, "a"), c.Box(4, "from box/a"))
    t.assertRaisesRegex(writ.NotExecutedError, "KEY_REUSED", w.call, c.add, "a", c.Add(3, ""), key="k")
    t.assertRaisesRegex(writ.RejectedError, "UNLUCKY", w.call, c.add, "a", c.Add(13, ""))
    t.assertRaisesRegex(writ.NotExecutedError, "INVALID", w.call, c.add, "a", c.Add(-1, ""))
    t.assertRaisesRegex(writ.NotExecutedError, "DENIED", w.call, c.ring, "a", c.Ring())
    w.call(c.put, "a", c.Put([c.Item(f"k{i:04}", 1) for i in range(600)]))
    t.assertEqual(w.ask(c.summed, "a", c.Sum("k0100", "")), c.Total(500, 500))
    t.assertEqual(w.call(c.wait, "a", c.Wait(1000, echo=True)).label, "echo")
    t.assertRaisesRegex(writ.RejectedError, "LATE", w.call, c.wait, "a", c.Wait(1000, echo=False))
    w.answer(c.processor, lambda charge: c.Receipt("r") if charge.n == 1 else throw(writ.Reject("NO")))
    for n in (1, 2):
        w.call(c.charge, "b", c.Charge(n))
    w.call(c.remind, "b", c.Remind("bell", 60_000))
    w.advance(timedelta(minutes=2))
    t.assertEqual(w.get(c.box, "b").notes, ["paid 1 r", "declined 2 402", "timer bell"])
    w.call(c.remove, "b", c.Remove())
    t.assertEqual(w.get(c.box, "b"), c.Box())
    w.call(c.charge, "late", c.Charge(1000))
    w.quiesce()
    t.assertEqual(w.get(c.box, "late").notes, ["too late"])


class Kits(unittest.TestCase):
    def test_conformance(self):
        conform(self, World(c.app))
        for seed in (0, 1):
            with self.subTest(seed=seed), Runtime(c.app, seed=seed) as runtime:
                conform(self, runtime)

    def test_a_request_without_a_receiver_expires(self):
        w = World(c.app, datetime.fromtimestamp(1000, timezone.utc))
        w.call(c.charge, "a", c.Charge(1060))
        for notes in [], ["too late"]:
            w.advance(timedelta(seconds=30))
            self.assertEqual(w.get(c.box, "a").notes, notes)

    def test_mistakes(self):
        runtime = Runtime(app)
        for i, text in enumerate(MISTAKES):
            self.assertRaisesRegex(AssertionError, text, World(app).call, err, "a", c.Label(text))
            self.assertRaisesRegex(writ.NotExecutedError, "HANDLER_PANIC", runtime.call, err, str(i), c.Label(text))
        self.assertRaisesRegex(AssertionError, "in place", runtime.close)

    def test_types_indexes_and_validators(self):
        full = Thing(10, Decimal("0.10"), date(2030, 1, 2), UUID(int=7), -timedelta(seconds=1.5), Color.BLUE, "")
        with Runtime(app) as runtime:
            for id, thing in (("a", full), ("b", Thing(9, either=c.Item("k", 1))), ("c", Thing(-1))):
                runtime.call(put, id, thing)
                runtime.crash()
                self.assertEqual(runtime.get(things, id), thing)
            self.assertEqual(runtime.ids(things, writ.Selection(index="n", start="-5")), ["c", "b", "a"])
            full.n = 13
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID.*unlucky", runtime.call, put, "a", full)

    def test_a_handler_can_check_a_calendar(self):
        writ.check_calendar("0 0 * * MON-FRI")
        self.assertRaisesRegex(ValueError, "FRI-MON", writ.check_calendar, "0 0 * * FRI-MON")

    def test_zones_are_those_of_the_nodes(self):
        with patch("zoneinfo.ZoneInfo", side_effect=KeyError):
            writ.check_calendar("@daily", "Asia/Calcutta")
        for zone in "PST", "europe/berlin", "localtime", "posixrules":
            self.assertRaisesRegex(ValueError, "time zone", writ.check_calendar, "@daily", zone)

    def test_a_reply_that_does_not_fit_reaches_no_handler(self):
        for kit in World, Runtime:
            paints = writ.App("paints.v1")
            cans = paints.kind("can", Thing)
            mixer = cans.sink("mixer", writ.Empty, Thing)
            mixer.on_answer(lambda ctx, s, answer: setattr(s, "n", 1))

            @cans.command
            def mix(ctx: writ.Context, s: Thing, cmd: writ.Empty) -> Thing:
                return mixer.emit(ctx, "a", cmd) or s

            with self.subTest(kit), self.assertRaisesRegex(AssertionError, "color"):
                w = kit(paints)
                w.answer(mixer, lambda _: Thing(color="green"))
                w.call(mix, "a", writ.Empty())
                w.close()

    def test_an_unknown_outcome_has_its_own_handler(self):
        def ask(handles_unknown):
            asking = writ.App("asking.v1")
            boxes = asking.kind("box", c.Label)

            @boxes.command
            def slow(ctx: writ.Context, s: c.Label, cmd: c.Take) -> c.Label | None:
                return ctx.reply_later(timedelta(seconds=1))

            @boxes.command
            def begin(ctx: writ.Context, s: c.Label, cmd: writ.Empty) -> c.Label:
                return requests.emit(ctx, "b", c.Take(7)) or s

            requests = boxes.requester(slow)
            if handles_unknown:
                requests.on_unknown(lambda ctx, s, a: setattr(s, "label", f"{a.reason} {a.request.n} {ctx.source.id}"))
            requests.on_answer(lambda ctx, s, a: setattr(s, "label", "answered"))
            with Runtime(asking) as runtime:
                runtime.call(begin, "a", writ.Empty())
                runtime.advance(timedelta(minutes=1))
                return runtime.get(boxes, "a").label

        self.assertEqual(ask(True), "REPLY_TIMEOUT 7 b")
        self.assertRaisesRegex(AssertionError, "UNHANDLED_UNKNOWN", ask, False)
        answer = writ.Answer(None, None, None, False, "", 0, {}, b"")
        self.assertRaisesRegex(AttributeError, "on_unknown", getattr, answer, "unknown")

    def test_slots_keep_unknown_fields(self):
        thing = writ.unmarshal(Thing, b"\x78\x01")
        self.assertEqual(thing, Thing())
        self.assertIn(b"\x78\x01", writ.marshal(pickle.loads(pickle.dumps(thing))))


class LargeTables(unittest.TestCase):
    def test_lookups_and_limits(self):
        large, runs = writ.App("large.v1"), []
        boxes = large.kind("box", c.Box)
        items = boxes.table("items", c.Item)
        keys = [f"{i:06}" for i in range(30_000)]

        @boxes.command
        def fill(ctx: writ.Context, b: c.Box, cmd: c.Add) -> c.Box:
            for i in range(b.total, b.total + cmd.n):
                items.put(ctx, f"{i:06}", c.Item("", 1))
            b.total += cmd.n
            return b

        @boxes.command
        def read(ctx: writ.Context, b: c.Box, cmd: c.Label) -> c.Total:
            runs.append(cmd.label)
            if cmd.label == "many":
                return c.Total(len(items.get_many(ctx, keys[::30])), 0)
            return c.Total(sum(items.get(ctx, key).n for key in keys[::-1000]), 0)

        with Runtime(large) as runtime:
            for _ in range(3):
                runtime.call(fill, "a", c.Add(10_000, ""))
            self.assertEqual(runtime.call(read, "a", c.Label("each")).count, 30)
            self.assertEqual(runtime.call(read, "a", c.Label("many")).count, 1000)
            self.assertEqual(runs.count("many"), 2)
        runtime = Runtime(large)
        with self.assertLogs("writ"), self.assertRaisesRegex(writ.NotExecutedError, "TOO_LARGE.*entities.Entries"):
            runtime.call(fill, "b", c.Add(60_000, ""))
        runtime.close()


unittest.main()
