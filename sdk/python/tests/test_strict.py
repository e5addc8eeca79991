"""Code that may be a mistake works with a warning, and fails only in a strict app."""

import hashlib
import importlib.util
import json
import multiprocessing
import os
import signal
import time
import unittest
from dataclasses import dataclass, make_dataclass, replace
from typing import Annotated

import writ
from writ.testing import World


@dataclass
class User:
    name: Annotated[str, 1] = ""
    pin: Annotated[str, 2] = ""


def call(message, body=lambda c, s: s, *, strict):
    app = writ.App("strict.v1", strict=strict)
    users = app.kind("user", User)

    @users.command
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


def masked(card):
    if not card.isdigit():
        raise ValueError("not a card")
    return "*" + card[-2:]


def mask(pay):
    pay.card = "*"


def check_then_mask(self):
    digits = self.card.replace(" ", "")
    assert digits
    if not digits.isdigit():
        raise ValueError("not a card")
    if self.n < 0:
        raise ValueError("negative")
    self.card = "*" + digits[-2:]


def mask_in_one_step(self):
    assert self.n >= 0
    self.card = masked(self.card)


def mask_frozen(self):
    assert self.n >= 0
    object.__setattr__(self, "card", masked(self.card))


def mask_elsewhere(self):
    assert self.n >= 0
    try:
        int(self.card)
    except ValueError:
        raise writ.Invalid("card", "not a card")
    mask(self)


def trim_then_check(self):
    self.card = self.card.strip()
    masked(self.card)


def check_then_normalize(self):
    assert self.n >= 0
    assert self.card.isdigit()
    self.card, self.n = self.card.strip().lower()[:19], round(self.n, -1)


def mask_and_round(self):
    assert self.n >= 0
    assert self.card.isdigit() and len(self.card) > 2
    self.card, self.n = self.card[-2:], round(self.n)


def mask_another_field(self):
    if len(self.card) < 4 or "*" in self.card:
        raise ValueError("not a card")
    self.card = self.card.upper()
    self.last4 = self.card[-2:]
    self.shown = "****"
    self.avatar = hashlib.md5(self.card.encode()).hexdigest()


def mask_another_field_at_once(self):
    assert len(self.card) >= 4
    self.card, self.last4 = self.card.upper(), self.card[-2:]


def one_check_for_both(self):
    if not self.card.isdigit() or self.n < 0:
        raise ValueError("not a payment")
    shown = "*" + self.card[-2:]
    self.card = shown


def check_then_hash(self):
    assert self.card.isdigit()
    assert self.n >= 0
    self.card = "sha256:" + hashlib.sha256(self.card.encode()).hexdigest()


def accept_one_card(self):
    assert self.n >= 0
    assert self.card == "4242"
    self.card = "ending in " + self.card[-2:]


MASKING = (
    *(check_then_mask, mask_in_one_step, mask_frozen, mask_elsewhere, mask_and_round),
    *(one_check_for_both, check_then_hash, accept_one_card),
)


def payment(validator):
    members = [("card", Annotated[str, 1]), ("n", Annotated[int, 2])]
    return make_dataclass("Pay", members, namespace={"__post_init__": validator})("4242", 1)


class Strict(unittest.TestCase):
    def test_handlers(self):
        for text, body, reply in (
            ("returns_view", lambda c, s: replace(s, pin="*"), User(pin="*")),
            ("changed copy", lambda c, s: c.emit("user", "b", User()) or s, User()),
            ("never ran", lambda c, s: bool(log()) and s, User()),
        ):
            with self.assertWarnsRegex(RuntimeWarning, text):
                self.assertEqual(call(User(), body, strict=False), reply)
            self.assertRaisesRegex(AssertionError, text, call, User(), body, strict=True)

    def test_validators_that_refuse_their_own_output(self):
        for validator in MASKING:
            with self.subTest(validator.__name__):
                pay = payment(validator)
                self.assertWarnsRegex(RuntimeWarning, "own output", call, pay, strict=False)
                self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, pay, strict=True)
                for pay.card, pay.n in ((pay.card, -1), ("4242", -1), ("junk", 1), ("", 1)):
                    self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, pay, strict=False)

    def test_skip_revalidation(self):
        pay = payment(check_then_mask)
        self.assertWarnsRegex(RuntimeWarning, "skip_revalidation", call, pay, strict=False)
        pay = payment(check_then_mask)
        writ.skip_revalidation(type(pay))
        self.assertEqual(call(pay, strict=True), User())
        self.assertEqual(writ.decode(type(pay), {"card": "*42", "n": 1}), pay)
        heir = make_dataclass("Heir", [], bases=(type(pay),))("4242", 1)
        self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, heir, strict=True)

    def test_other_validators_are_enforced(self):
        for validator, card, n in (
            (trim_then_check, "x", 1),
            (check_then_normalize, "x", 1),
            (check_then_normalize, "4242", -500),
            *((mask_another_field, card, 1) for card in ("", "42", "****")),
            (mask_another_field_at_once, "42", 1),
        ):
            pay = payment(validator)
            pay.card, pay.n = card, n
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, pay, strict=False)

    @unittest.skipUnless(importlib.util.find_spec("pydantic_core"), "pydantic 2 is not installed")
    def test_pydantic(self):
        import pydantic

        @pydantic.dataclasses.dataclass
        class Pay:
            card: Annotated[str, 1]
            n: Annotated[int, 2]

            @pydantic.field_validator("card")
            def mask(cls, card):
                return masked(card)

            @pydantic.field_validator("n")
            def positive(cls, n):
                assert n > 0
                return round(n)

        pay = Pay("4242", 1)
        self.assertWarnsRegex(RuntimeWarning, "own output", call, pay, strict=False)
        for pay.card, pay.n in ((pay.card, -1), ("junk", 1)):
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID", call, pay, strict=False)


class Options(unittest.TestCase):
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
