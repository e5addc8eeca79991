"""The dataclasses and models of pydantic keep their values and rules."""

import dataclasses
import json
import unittest
import uuid
import warnings
from datetime import datetime, timezone
from decimal import Decimal
from typing import Annotated, Literal

import pydantic
import writ
from pydantic import AliasChoices, AliasPath, BaseModel, Field, PositiveInt
from pydantic.alias_generators import to_camel
from typing_extensions import TypeAliasType
from writ._classes import build
from writ.testing import World


def plain(name, hints, defaults=None):
    return dataclasses.dataclass(type(name, (), {"__annotations__": hints, **(defaults or {})}))


def dataclass(name, hints, defaults=None, **config):
    return pydantic.dataclasses.dataclass(type(name, (), {"__annotations__": hints, **(defaults or {})}), config=config)


def model(name, hints, defaults=None, **config):
    body = {"__annotations__": hints, "__module__": __name__, "model_config": config, **(defaults or {})}
    return type(name, (BaseModel,), body)


def storing(cls):
    """Returns an app, a kind, and a command that becomes the state and the reply."""
    app = writ.App("types.v1")
    boxes = app.kind("box", cls)

    @boxes.command
    def put(c: writ.Context, s: cls, cmd: cls) -> cls:
        vars(s).update(vars(cmd))
        return s

    return app, boxes, put


class DataclassTest(unittest.TestCase):
    declare = staticmethod(dataclass)

    def check(self, cls, good, bad=None):
        """Sends values as an HTTP client does, which runs no validators, and reads them as a typed client does."""
        app, boxes, put = storing(cls)
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            world = World(app)
        message = build(cls, dict(good))
        sent = {"@type": "M", "value": json.loads(writ._json.encode(writ.marshal(message)))}
        self.assertEqual(vars(world.call(put, "a", message)), good)
        self.assertEqual(vars(world.get(boxes, "a")), good)
        self.assertEqual(vars(writ.decode(cls, sent)), good)
        self.assertEqual(vars(writ.decode(cls, json.loads(writ._json.encode(message)))), good)
        if bad:
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID", world.call, put, "a", build(cls, good | bad))

    def test_aliases(self):
        for options, config in [
            ({"alias": "orderId"}, {}),
            ({"alias": "from"}, {"extra": "forbid"}),
            ({"alias": "orderId"}, {"populate_by_name": True}),
            ({"validation_alias": AliasChoices("a", "b")}, {}),
            ({"validation_alias": AliasPath("order", 1, "id")}, {}),
            ({"serialization_alias": "out"}, {}),
            ({}, {"alias_generator": to_camel}),
            ({}, {"alias_generator": to_camel, "defer_build": True}),
        ]:
            with self.subTest(options=options, config=config):
                hints = {"net_cents": Annotated[PositiveInt, 1], "order_id": Annotated[str, 2, Field(**options)]}
                inner = self.declare("Inner", hints, {"order_id": ""}, **config)
                good, bad = {"net_cents": 5, "order_id": "o"}, {"net_cents": -500, "order_id": "o"}
                self.check(inner, good, bad)
                outer = self.declare("Outer", {"all_items": Annotated[list[inner], 1]}, **config)
                self.check(outer, {"all_items": [build(inner, good)]}, {"all_items": [build(inner, bad)]})

    def test_declarations(self):
        cents, now = TypeAliasType("cents", Annotated[int, Field(gt=0)]), datetime.now(timezone.utc)
        for hint, default, same, good, bad in [
            (int, Field(gt=0), int, 1, 0),
            (list[str], Field(default_factory=list, max_length=1), list[str], ["a"], ["a", "b"]),
            (PositiveInt | None, None, int | None, 1, 0),
            (list[PositiveInt], Field(), list[int], [1], [0]),
            (dict[pydantic.constr(min_length=1), cents], Field(), dict[str, int], {"a": 1}, {"a": 0}),
            (cents, Field(), int, 1, 0),
            (TypeAliasType("limit", PositiveInt | None), None, int | None, 1, 0),
            (pydantic.AwareDatetime | None, Field(), datetime | None, now, None),
            (pydantic.PastDatetime | None, None, datetime | None, now, datetime(9000, 1, 1, tzinfo=timezone.utc)),
        ]:
            with self.subTest(hint=hint):
                cls = self.declare("M", {"v": Annotated[hint, 3]}, {"v": default})
                self.check(cls, {"v": good}, bad is not None and {"v": bad})
                equivalent = plain("M", {"v": Annotated[same, 3]})
                self.assertEqual(writ.marshal(cls(v=good)), writ.marshal(equivalent(good)))
                self.assertEqual(storing(cls)[0].manifest(), storing(equivalent)[0].manifest())

    def test_discriminator(self):
        card, cash = (self.declare(n, {"way": Annotated[Literal[n], 1]}, {"way": n}) for n in ("Card", "Cash"))
        union, tagged = Annotated[card, 1] | Annotated[cash, 2], Field(discriminator="way")
        for hint, default in [
            (Annotated[union | None, tagged], None),
            (Annotated[union, tagged] | None, None),
            (union | None, Field(None, discriminator="way")),
        ]:
            self.check(self.declare("M", {"pay": hint}, {"pay": default}), {"pay": cash(way="Cash")})

    def test_refusals_name_the_alternative(self):
        for hint, default, advice in [(set[int], Field(), "use a list"), (int, Field(1), "use 0")]:
            cls = self.declare("M", {"v": Annotated[hint, 1]}, {"v": default})
            self.assertRaisesRegex(TypeError, advice, storing, cls)

    def test_unknown_fields_survive_a_validated_assignment(self):
        cls = self.declare("M", {"n": Annotated[PositiveInt, 1]}, validate_assignment=True)
        state = writ.unmarshal(cls, b"\x08\x01\x10\x07")
        state.n += 1
        self.assertRaises(ValueError, setattr, state, "n", 0)
        self.assertEqual(state, cls(n=2))
        self.assertEqual(writ.marshal(state), b"\x08\x02\x10\x07")

    def test_none_outside_an_alias_is_refused(self):
        cls = self.declare("M", {"v": TypeAliasType("numbered", Annotated[int, 1]) | None})
        self.assertRaisesRegex(TypeError, "put None inside", storing, cls)

    def test_annotated_default_is_refused(self):
        cls = self.declare("M", {"v": Annotated[uuid.UUID, 1, Field(default_factory=uuid.uuid4)]})
        self.assertRaisesRegex(TypeError, "M.v reads as", storing(cls)[0].manifest)
        self.assertEqual(writ.decode(cls, {"@type": "M", "value": ""}).v.int, 0)

    def test_an_error_names_its_field(self):
        def lowercase(text):
            if text != text.lower():
                raise ValueError("must be in lowercase")
            return text

        hints = {
            "amount": Annotated[int, 1, Field(ge=0, alias="sum")],
            "codes": Annotated[list[Annotated[str, pydantic.AfterValidator(lowercase)]], 2],
        }
        inner = self.declare("TopUp", hints)
        outer = self.declare("Batch", {"first": Annotated[inner | None, 1]})
        for values, field, problem in [
            ({"amount": -1, "codes": []}, "amount", "Input should be greater than or equal to 0"),
            ({"amount": 1, "codes": ["a", "B"]}, "codes", "must be in lowercase"),
        ]:
            for prefix, message in (
                ("", build(inner, values)),
                ("first.", build(outer, {"first": build(inner, values)})),
            ):
                with self.assertRaises(writ.Invalid) as caught:
                    writ._validation.validated(type(message), writ.marshal(message))
                self.assertEqual(caught.exception.args, (prefix + field, problem))


class Tree(BaseModel):
    leaves: Annotated[list["Leaf"], 1, Field(alias="l")] = []
    next: Annotated["Tree | None", 2] = None


class Leaf(BaseModel):
    n: Annotated[PositiveInt, 1]
    _seen: list[int] = []


class ModelTest(DataclassTest):
    declare = staticmethod(model)

    def test_recursive(self):
        self.check(Tree, {"leaves": [Leaf(n=1)], "next": Tree(l=[Leaf(n=2)])}, {"leaves": [build(Leaf, {"n": 0})]})

    def test_unknown_fields_survive(self):
        leaf = writ.unmarshal(Leaf, b"\x08\x01\x10\x07")
        leaf.n += 1
        self.assertEqual((leaf.model_dump_json(), leaf._seen), ('{"n":2}', []))
        self.assertEqual(writ.marshal(leaf.model_copy(deep=True)), b"\x08\x02\x10\x07")

    def test_extra_fields_are_refused(self):
        self.assertRaisesRegex(TypeError, "a dict", storing, model("M", {}, extra="allow"))

    def test_changed_copy(self):
        app = writ.App("types.v1")

        @app.kind("leaf", Leaf).command
        def put(c: writ.Context, s: Leaf, cmd: Leaf) -> Leaf:
            return s.model_copy(update={"n": cmd.n})

        self.assertRaisesRegex(Exception, "not stored", World(app).call, put, "a", Leaf(n=1))


class Page[T](BaseModel):
    items: list[T]


type Stored[T] = Annotated[T | None, 1, writ.AsJson]
type Pages[Item] = list[Page[Item]]
type Many[T] = list[T]


class AliasTest(unittest.TestCase):
    def test_a_json_field_uses_the_arguments(self):
        text = plain("Text", {"v": Annotated[str, 1]})
        for hint, sent, value in [
            (Stored[Leaf], '{"n":1}', Leaf(n=1)),
            (Stored[Decimal], '"1.5"', Decimal("1.5")),
            (Stored[Pages[Leaf]], '[{"items":[{"n":1}]}]', [Page[Leaf](items=[Leaf(n=1)])]),
        ]:
            for declare in plain, model:
                cls = declare("Site", {"v": hint}, {"v": None})
                self.assertEqual(writ._validation.validated(cls, writ.marshal(text(sent))).v, value)
                self.assertRaises(writ.Invalid, writ._validation.validated, cls, writ.marshal(text("[17]")))


class SkippedTest(unittest.TestCase):
    def test_validators_that_cannot_run_are_refused(self):
        def checked(declare):
            return declare("M", {"n": Annotated[int, 1]}, {"check": pydantic.field_validator("n")(lambda n: n)})

        for cls in [
            model("Outer", {"m": Annotated[checked(plain) | None, 1]}),
            dataclasses.dataclass(type("M", (checked(dataclass),), {})),
            dataclass("M", {"n": Annotated[int, 1], "secret": dataclasses.InitVar[str]}),
            plain("M", {"n": Annotated[PositiveInt | None, 1]}),
            plain("M", {"n": Annotated[Many[PositiveInt], 1]}),
            model("M", {"a": Annotated[int, 1, Field(alias="b")], "b": Annotated[int, 2]}),
        ]:
            self.assertRaisesRegex(TypeError, "validators of M cannot run", storing(cls)[0].manifest)


if __name__ == "__main__":
    unittest.main()
