"""Tests declared types without a node."""

import enum
import json
import unittest
from dataclasses import dataclass, field, make_dataclass
from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Literal
from uuid import UUID

import writ
from writ._validation import validated


def holder(hint):
    return make_dataclass("Holder", [("value", hint)])


@dataclass
class Price:
    amount: Annotated[Decimal, 1, writ.Required]


class Types(unittest.TestCase):
    def test_messages_share_no_zeros(self):
        inner = holder(Annotated[list[int], 1])
        for hint in Annotated[list[int], 1], Annotated[dict[str, int], 1], Annotated[inner, 1, writ.Required]:
            cls = holder(hint)
            (first,), (second,) = (vars(writ.unmarshal(cls, b"")).values() for _ in range(2))
            self.assertIsNot(first, second)

    def test_spellings_are_read_as_on_a_node(self):
        spellings = json.loads((Path(__file__).parents[2] / "testdata/spellings.json").read_bytes())
        for cls in Decimal, UUID, date:
            for text, wanted in spellings[cls.__name__.upper()].items():
                data = writ.marshal(holder(Annotated[str, 1])(text))
                try:
                    read = str(writ.unmarshal(holder(Annotated[cls, 1]), data).value)
                except ValueError:
                    read = None
                self.assertEqual(read, wanted, text)

    def test_json_must_give_what_has_no_default(self) -> None:
        size, unset = enum.IntEnum("Size", "SMALL LARGE", start=0), enum.IntEnum("Unset", "X_UNSPECIFIED A", start=0)
        side, as_json = Literal["buy", "sell"], writ.AsJson
        for hint, default, given in [
            *((Annotated[of, 1], [], True) for of in (int, str, bool, Decimal, timedelta, side, size)),
            *((Annotated[of, 1], [], False) for of in (int | None, list[int], dict[str, int], unset)),
            *((Annotated[of, 1], [zero], False) for of, zero in ((int, 0), (side, "sell"), (size, size.SMALL))),
            (Annotated[int, 1], [field(init=False)], False),
            (Annotated[int, 1, writ.Required], [], False),
            (Annotated[int, 1] | Annotated[str, 2] | None, [], False),
            (Annotated[int, 1, as_json], [], True),
            (Annotated[int, 1, as_json], [5], False),
            *((Annotated[of, 1, as_json], [], False) for of in (int | None, list[int], dict[str, int])),
        ]:
            app = writ.App("a.v1")
            app.message(make_dataclass("M", [("v", hint, *default)]))
            self.assertEqual("given: true" in app.manifest(), given, (hint, default))

    def test_json_has_the_zeros_that_it_must_give(self) -> None:
        hints = [("price", Annotated[Decimal, 1]), ("span", Annotated[timedelta, 2]), ("tip", Annotated[Decimal, 3], 0)]
        sent = json.loads(writ._json.encode(make_dataclass("M", hints)(Decimal(0), timedelta())))
        self.assertEqual(sent, {"price": "0", "span": "0.000000s"})

    def test_only_an_app_that_may_call_sinks_asks_for_full_requests(self) -> None:
        plain, calling = writ.App("a.v1"), writ.App("a.v1")
        calling.kind("k", Price).sink("s", Price, Price)
        found = ["full_requests" in app.manifest() for app in (plain, calling, writ.App("a.v1", emits_to=["s"]))]
        self.assertEqual(found, [False, True, True])

    def test_required(self):
        self.assertEqual(validated(Price, writ.marshal(Price(Decimal(0)))).amount, 0)
        self.assertEqual(writ.unmarshal(Price, b"").amount, 0)
        for cls, data in (
            (Price, b""),
            (Price, b"\n\0"),
            (holder(Annotated[list[Price], 1]), b"\n\0"),
            (holder(Annotated[dict[str, Price], 1]), b"\n\0"),
            (holder(Annotated[Price, 1, writ.Required] | Annotated[int, 2] | None), b""),
        ):
            self.assertRaises(writ.Invalid, validated, cls, data)

    def test_wrong_former_names(self):
        for hint, names in (int, {"a": ["c"]}), (Literal["a"], {"c": ["a"]}), (Literal["a", "b"], {"a": ["b"]}):
            self.assertRaises(TypeError, writ.unmarshal, holder(Annotated[hint, 1, writ.FormerNames(names)]), b"")

    def test_former_names_of_fields_and_numbered_members(self):
        tier = writ.FormerNames({"GOLD": ["PREMIUM"]})(enum.IntEnum("Tier", "FREE GOLD", start=0))
        hints = [
            ("debt", Annotated[tier, 1, writ.FormerNames("bonus")]),
            ("data", Annotated[dict[str, int], 2, writ.AsJson, writ.FormerNames(["b", "a"])]),
            ("pay", Annotated[int, 3, writ.FormerNames("by_int")] | Annotated[str, 4] | None),
        ]
        app = writ.App("a.v1")
        app.message(make_dataclass("M", hints))
        for line in [
            r'GOLD = 1.*\.value.*\{former_names: "PREMIUM"\}',
            r'debt = 1.*former_names: "bonus"',
            r'data = 2.*former_names: "a", former_names: "b"',
            r'pay_int = 3.*former_names: "by_int".*\n *string pay_str = 4;',
        ]:
            self.assertRegex(json.loads(app.manifest())["protos"]["a/v1/app.proto"], line)
        misplaced = holder(Annotated[tier, 1, writ.FormerNames({"GOLD": ["BEST"]})])
        self.assertRaisesRegex(TypeError, "decorate that class", writ.unmarshal, misplaced, b"")

    def test_order_does_not_change_the_manifest(self):
        def manifest(step):
            def handler(c: writ.Context, s: Price, cmd: Price) -> Price:
                return s

            names = ["a", "b"][::step]
            settings, app = {"custom": dict.fromkeys(names, 1)}, writ.App("a.v1", emits_to=names)
            app.message(make_dataclass("M", [("value", Annotated[Literal[tuple(names)], 1, object()], "a")]))
            for kind in (app.kind(name, Price) for name in names):
                routes = [writ.Source("s", settings).route(name, settings) for name in names]
                kind.command_with(sources=names, routes=routes)(handler)
                for name in names:
                    kind.sink(name, Price, Price, settings)
                    kind.schedule("id", name, Price(1), cron="* * * * *", tenants=names, catch_up="once")
            return app.manifest()

        self.assertEqual(manifest(1), manifest(-1))
