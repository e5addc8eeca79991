"""A handler fails instead of acknowledging what it has not done, and the healthy code that resembles it works."""

import asyncio
import decimal
import gc
import json
import multiprocessing
import os
import signal
import time
import unittest
import warnings
from dataclasses import dataclass, make_dataclass, replace
from datetime import timedelta
from decimal import Decimal
from queue import SimpleQueue
from typing import Annotated

import writ
from writ._token import TokenSource
from writ.testing import World


@dataclass
class User:
    name: Annotated[str, 1] = ""
    pin: Annotated[str, 2] = ""


def call(message, body=lambda c, s: s, **options):
    app = writ.App("strict.v1")
    users = app.kind("user", User)

    @users.command_with(**options)
    def handle(c: writ.Context, s: User, cmd: type(message)) -> User:
        return body(c, s)

    @users.event
    def notice(c: writ.Context, s: User, event: User) -> User:
        return replace(s, pin="*")

    world = World(app)
    reply = world.call(handle, "a", message)
    world.quiesce()
    return reply


async def log():
    pass


def payment(card, n=1):
    """Returns a message as an HTTP client sends it. Its validator refuses its own output."""

    def check_then_mask(self):
        if not self.card.isdigit() or self.n < 0:
            raise ValueError("not a payment")
        self.card = "*" + self.card[-2:]

    members = [("card", Annotated[str, 1]), ("n", Annotated[int, 2])]
    pay = make_dataclass("Pay", members, namespace={"__post_init__": check_then_mask})("4242", 1)
    pay.card, pay.n = card, n
    return pay


class Handlers(unittest.TestCase):
    def test_mistakes_fail(self):
        book = writ.App("strict.v1").foreign_command("bank", User, User)
        for text, body in (
            ("returns_view", lambda c, s: replace(s, pin="*")),
            ("returns_view", lambda c, s: User("ann")),
            ("another User, which is not stored", lambda c, s: c.emit("user", "b", User()) or s),
            ("log is async", lambda c, s: bool(log()) and s),
            ("never sent", lambda c, s: book.call("b", User(), harmless=True) and s),
        ):
            self.assertRaisesRegex(AssertionError, text, call, User(), body)

    def test_healthy_replies(self):
        self.assertEqual(call(User(), lambda c, s: User("ann"), returns_view=True), User("ann"))
        self.assertEqual(call(User(), lambda c, s: replace(s)), User())
        self.assertEqual(call(User(), lambda c, s: setattr(s, "pin", "1") or replace(s, pin="*")), User(pin="*"))
        self.assertEqual(call(User(), lambda c, s: c.delete() or User("gone")), User("gone"))

    def test_a_coroutine_of_other_code_fails_no_handler(self):
        cycle = [log()]
        cycle.append(cycle)
        held = [cycle]
        del cycle
        with warnings.catch_warnings(action="ignore"):
            self.assertEqual(call(User(), lambda c, s: (held.clear(), gc.collect()) and s), User())

    def test_a_frozen_state_is_refused(self):
        frozen = make_dataclass("Frozen", [("n", Annotated[int, 1])], frozen=True)
        self.assertRaisesRegex(TypeError, "frozen=True", writ.App("frozen.v1").kind, "frozen", frozen)

    def test_a_validator_that_refuses_its_own_output(self):
        self.assertRaisesRegex(writ.NotExecutedError, "INVALID.*card .*skip_revalidation", call, payment("4242"))
        for pay in payment("*42"), payment("****4444", -100), payment("4242", -1):
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID.*not a payment", call, pay)

    def test_skip_revalidation(self):
        pay = payment("*42")
        writ.skip_revalidation(type(pay))
        self.assertEqual(call(pay), User())
        self.assertEqual(writ.decode(type(pay), {"card": "*42", "n": 1}), pay)
        heir = make_dataclass("Heir", [], bases=(type(pay),))("4242", 1)
        self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, heir)

    def test_a_worker_calculates_as_the_thread_that_starts_it(self):
        app = writ.App("round.v1")
        users = app.kind("user", User)

        def rounded(*_):
            text = str(Decimal("2.665").quantize(Decimal("0.01")))
            decimal.getcontext().rounding = decimal.ROUND_DOWN  # no later call may get this
            return User(text)

        async def rounded_later(*_):
            await asyncio.sleep(0)
            return rounded()

        @users.query
        def look(c: writ.Context, s: User, query: User) -> User:
            return rounded()

        for name, function in ("plain", rounded), ("async", rounded_later):
            users.sink(name, User, User, {"worker": {"key_window": "1h"}}).function(function)
        with decimal.localcontext(rounding=decimal.ROUND_HALF_UP):
            worker = app._worker(["http://127.0.0.1:1"], TokenSource(None, None), None)
        message, source, ended = {"type": "round.v1.User"}, {"kind": "user", "id": "a"}, SimpleQueue()
        results = worker._run_task({**source, "steps": [{"handler": "query", "message": message}] * 2}, lambda: None)
        for sink in "plain", "plain", "async", "async":
            raw = dict(sink=sink, id="a", tenant="t", key="k", source=source, message=message, timeout=60 * 10**6)
            worker._runner.start(raw, ended.put)
            results.append(ended.get(timeout=60))
        self.assertEqual(results, [{"reply": writ.marshal(User("2.67"))}] * 6)


class Options(unittest.TestCase):
    def test_what_every_app_does_cannot_be_turned_off(self):
        for option in "strict", "apply_validators", "plain_decimals":
            self.assertEqual(writ.App("a.v1", **{option: True}).manifest(), writ.App("a.v1").manifest())
            self.assertRaisesRegex(ValueError, f"{option} .*remove the option", writ.App, "a.v1", **{option: False})
        users = writ.App("a.v1").kind("user", User)
        self.assertRaisesRegex(ValueError, "remove the option", users.sink, "s", User, User, {"plain_decimals": False})

    def test_what_repeats_must_name_catch_up(self):
        hour, users = timedelta(hours=1), writ.App("a.v1").kind("user", User)
        for repeat in {"every": hour}, {"cron": "@daily"}, {"months": 1}:
            with self.assertRaisesRegex(AssertionError, "'bill' repeats, so give it catch_up"):
                call(User(), lambda c, s: c.set_timer("bill", s, **repeat) or s)
            call(User(), lambda c, s: c.set_timer("bill", s, **repeat, catch_up="all") or s)
        call(User(), lambda c, s: c.set_timer("single", s, after=hour) or s)
        self.assertRaisesRegex(TypeError, "give it catch_up", users.schedule, "a", "bill", User(), every=hour)

    def test_plain_decimals(self):
        app = writ.App("plain.v1", plain_decimals=True)
        app.kind("user", User).sink("vendor", User, User)
        self.assertEqual(
            json.loads(json.loads(app.manifest())["kinds"][0]["sinks"][0]["settings"]), {"plain_decimals": True}
        )

    def test_plain_decimals_with_one_sink_in_several_declarations(self):
        app = writ.App("plain.v1", plain_decimals=True)
        for kind, settings in ("a", None), ("b", {"http": {}}), ("c", None):
            app.kind(kind, User).sink("vendor", User, User, settings)
        found = [kind["sinks"][0]["settings"] for kind in json.loads(app.manifest())["kinds"]]
        self.assertEqual(found, ["", '{"http": {}, "plain_decimals": true}', ""])

    @unittest.skipUnless(hasattr(os, "fork"), "there is no fork")
    def test_forks_of_a_worker_can_be_terminated(self):
        former = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}
        for number, handler in former.items():
            self.addCleanup(signal.signal, number, handler)
        writ._worker._on_stop_signals(lambda *_: None)
        child = multiprocessing.get_context("fork").Process(target=time.sleep, args=[30])
        child.start()
        child.terminate()
        child.join()
        self.assertEqual(child.exitcode, -signal.SIGTERM)
