"""Any type of pydantic can be stored as JSON, and the results of validators reach handlers."""

import dataclasses
import enum
import html
import json
import math
import unittest
import uuid
import warnings
from collections.abc import Callable, Iterable
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, Any, Generic, Literal, TypeVar

import pydantic
import writ
from pydantic import AfterValidator, BaseModel, BeforeValidator, Field, create_model
from typing_extensions import TypedDict
from writ._classes import build
from writ._validation import reapproved, validated
from writ.testing import Runtime, World

T = TypeVar("T")
Percent = Annotated[int, Field(le=50), BeforeValidator(lambda n: min(n, 50))]
Escaped = Annotated[str, AfterValidator(html.escape)]


@dataclasses.dataclass
class Text:
    data: Annotated[str, 1] = ""


def holder(hint: object, mark: object = writ.AsJson) -> type:
    return create_model("Holder", data=(Annotated[hint | None, 1, mark], None))


def wire(text: str) -> bytes:
    return writ.marshal(Text(text))


def text_of(message: object) -> str:
    return writ.unmarshal(Text, writ.marshal(message)).data


class Card(BaseModel):
    way: Literal["card"] = "card"


class Cash(BaseModel, extra="allow"):
    way: Literal["cash"] = "cash"


class Page(BaseModel, Generic[T]):
    items: list[T]


class Turn(TypedDict):
    calls: Iterable[Card]


class Profile(BaseModel):
    city: str | None = None
    tags: list[str] = []
    active: bool = True


class Generated(BaseModel):
    id: uuid.UUID = Field(default_factory=uuid.uuid4)
    day: date = Field(default_factory=date.today)
    tags: list[str] = Field(default_factory=list)


class JsonFields(unittest.TestCase):
    def test_values_come_back(self) -> None:
        aliased = create_model("Aliased", a=(int, Field(alias="A")))
        written = create_model("Written", a=(int, Field(0, serialization_alias="A")))
        for hint, value in [
            (list[Annotated[Card | Cash, Field(discriminator="way")]], [Cash(tip={"a": 2**70}), Card()]),
            (Page[Decimal], Page[Decimal](items=[Decimal("0.12345678901234567890123")])),
            (dict[int, tuple[date, bytes]], {1: (date.max, b"a")}),
            (datetime, datetime(2026, 1, 5, 9, 30, tzinfo=timezone(timedelta(hours=9)))),
            (pydantic.RootModel[list[int]], pydantic.RootModel[list[int]]([1])),
            (list[Turn], [{"calls": [Card()]}]),
            (aliased, aliased(A=1)),
            (written, written(a=1)),
            (Generated, Generated()),
        ]:
            with self.subTest(hint=hint):
                cls = holder(hint)
                self.assertEqual(validated(cls, writ.marshal(cls(data=value))).data, value)

    def test_changed_values_are_refused(self) -> None:
        special = create_model("Special", __base__=Profile)
        for hint, value in [
            (pydantic.SecretStr, "secret"),
            (Profile, special()),
            (Escaped, "R&D"),
            (Any, date.min),
            (Any, object()),
            (float, float("inf")),
            (Annotated[str, Field(exclude=True)], "digest"),
        ]:
            model = create_model("M", v=(hint, ...))
            self.assertRaisesRegex(ValueError, r"Holder\.data\.v:", writ.marshal, holder(model)(data=model(v=value)))

    def test_bad_input_has_a_path(self) -> None:
        for hint, item in (pydantic.PositiveInt, "0"), (float, "9007199254740993"), (float, '"NaN"'), (float, '"-inf"'):
            with self.assertRaises(writ.Invalid) as caught:
                validated(holder(Page[hint]), wire(f'{{"items":[1,{item}]}}'))
            self.assertIn("data.items.1", str(caught.exception.result))

    def test_infinity_is_valid_if_it_can_be_stored(self) -> None:
        class Limits(BaseModel, ser_json_inf_nan="strings"):
            low: float
            high: float = math.inf

        for low, stored in ('"nan"', '"NaN"'), ("1", "1.0"):
            self.assertEqual(text_of(validated(holder(Limits), wire(f'{{"low":{low}}}'))), f'{{"low":{stored}}}')

    def test_omitted_fields_stay_unset(self) -> None:
        cls = holder(Profile)
        message = validated(cls, writ.marshal(cls(data=Profile(city=None))))
        self.assertEqual(message.data.model_dump(exclude_unset=True), {"city": None})
        message.data.tags.append("vip")
        self.assertEqual(text_of(message), '{"city":null,"tags":["vip"]}')

    def test_sets_have_one_order(self) -> None:
        self.assertEqual(json.loads(text_of(holder(list[set[str]])(data=[set("hgfedcba")]))), [list("abcdefgh")])

    def test_generated_defaults_are_stored(self) -> None:
        message = writ.unmarshal(holder(Generated), wire('{"newer":1.50}'))
        self.assertEqual(text_of(message), f'{{"newer":1.50,"id":"{message.data.id}","day":"{message.data.day}"}}')

        cls = create_model("Box", data=(Annotated[Generated, 1, writ.AsJson], Field(default_factory=Generated)))
        app = writ.App("boxes.v1")

        @app.kind("box", cls).command
        def touch(c: writ.Context, s: cls, cmd: Text) -> cls:
            return s

        world = World(app)
        self.assertEqual(world.call(touch, "a", Text()), world.call(touch, "a", Text()))

    def test_a_key_that_reading_renames_or_moves_is_no_default(self) -> None:
        class Renamed(BaseModel, populate_by_name=True):
            first_name: str = Field(alias="firstName")

        by_city = Annotated[list[Profile], AfterValidator(lambda found: sorted(found, key=lambda p: p.city or ""))]
        for hint, stored in (Renamed, '{"first_name": "a"}'), (by_city, '[{"city": "Ulm"}, {}]'):
            self.assertEqual(text_of(writ.unmarshal(holder(hint), wire(stored))), stored)

    def test_a_constant_default_leaves_the_text_unchanged(self) -> None:
        @dataclasses.dataclass
        class Settings:
            on: bool = True
            id: str = dataclasses.field(default_factory=lambda: "generated")

        for hint, stored in (Card, "{ }"), (list[Settings], '[{"id": "a"}]'):
            self.assertEqual(text_of(writ.unmarshal(holder(hint), wire(stored))), stored)
        self.assertEqual(text_of(writ.unmarshal(holder(Settings), wire("{}"))), '{"id":"generated"}')

    def test_a_renamed_key_is_known(self) -> None:
        class Person(BaseModel):
            name: str = Field(validation_alias=pydantic.AliasChoices("name", "title"))
            way: Literal["card"] = "card"

        cls = holder(list[Person])
        message = writ.unmarshal(cls, wire('[{"title":"a"},{"title":"b"}]'))
        message.data[0].name = "c"
        self.assertEqual(text_of(message), '[{"name":"c"},{"name":"b"}]')
        for value in "a", "card":  # an unknown key whose value is that of a new key
            message = writ.unmarshal(cls, wire(f'[{{"title":"a","newer":"{value}"}}]'))
            message.data[0].name = "c"
            self.assertEqual(text_of(message), f'[{{"name":"c","newer":"{value}"}}]')

    def test_input_is_decoded_once(self) -> None:
        for hint, text, value in [
            (pydantic.Json[list[int]], '"[1]"', [1]),
            (list[pydantic.Base64Bytes], '["YQ=="]', [b"a"]),
            (pydantic.Base64Str, '"WVE9PQ=="', "YQ=="),
        ]:
            with self.subTest(hint=hint), warnings.catch_warnings(), self.assertNoLogs("writ"):
                warnings.simplefilter("error")
                self.assertEqual(validated(holder(hint), wire(text)).data, value)
                self.assertEqual(writ.decode(holder(hint), {"data": json.loads(text)}).data, value)

    def test_unknown_keys_are_kept_unless_removed(self) -> None:
        stored = '[{ "city": "Bonn", "fax": 1 }]'
        for mark in writ.AsJson, writ.AsJson(removed_keys=["*.fax"]):
            message = writ.unmarshal(holder(list[Profile], mark), wire(stored))
            self.assertEqual(text_of(message.model_copy(deep=True)), stored)
            message.data[0].city = "Ulm"
            if mark is writ.AsJson:
                self.assertEqual(text_of(message), '[{"city":"Ulm","fax":1}]')
                message.data[0] = Profile(city="Kiel")
                self.assertRaisesRegex(ValueError, r"data\.0\.fax.*'\*\.fax'", text_of, message)
            else:
                self.assertEqual(text_of(message), '[{"city":"Ulm"}]')
            message.data = None
            self.assertEqual(text_of(message), "")
        self.assertEqual(text_of(validated(holder(list[Profile]), wire(stored))), '[{"city":"Bonn"}]')

    def test_a_state_with_unknown_keys_can_be_read_and_changed(self) -> None:
        cls, app = holder(list[Profile]), writ.App("a.v1")

        @app.kind("box", cls).command_with(returns_view=True)
        def last(c: writ.Context, s: cls, cmd: Text) -> cls:
            s.data[0].city = cmd.data
            return cls(data=s.data[-1:])

        def run(city: str) -> dict:
            steps = [{"handler": "command", "message": {"type": "a.v1.Text", "data": wire(city)}}]
            state = wire('[{"city":"Bonn","fax":1},{}]')
            return app._run_task(dict(tenant="t", kind="box", id="a", time=0, state=state, steps=steps))[0]

        self.assertEqual(run("Bonn"), {"reply": wire("[{}]")})
        self.assertEqual(run("Ulm")["state"], wire('[{"city":"Ulm","fax":1},{}]'))

    def test_a_rebuilt_entry_loses_no_keys(self) -> None:
        cls, stored = holder(Profile), wire('{"fax":1}')

        def rebuild(change: Callable[[Profile], Profile]) -> dict:
            app = writ.App("a.v1")
            kind = app.kind("box", Text)
            table = kind.table("t", cls)

            @kind.command
            def put(c: writ.Context, s: Text, cmd: Text) -> Text:
                table.put(c, "k", cls(data=change(table.get(c, "k").data)))
                return s

            pages = [{"table": "t", "entries": [{"key": b"k", "value": {"data": stored}}]}]
            steps = [{"handler": "command", "message": {"type": "a.v1.Text"}}]
            return app._run_task(dict(tenant="t", kind="box", id="a", time=0, pages=pages, steps=steps))[0]

        self.assertEqual(rebuild(lambda p: p)["entries"][0]["value"]["data"], stored)
        self.assertIn("Holder.data.fax", rebuild(lambda p: Profile(city="Ulm"))["error"])


class Side(enum.Enum):
    BUY, SELL = "buy", "sell"


def mask(card: str) -> str:
    assert len(card) == 8
    return card[-4:]


class Line(BaseModel, use_enum_values=True):
    percent: Annotated[Percent, 1] = 0
    title: Annotated[Escaped, 2] = ""
    side: Annotated[Side, 3] = Side.BUY
    card: Annotated[str | None, 4, AfterValidator(mask)] = None
    count: Annotated[int, 5, AfterValidator(str)] = 0
    _double: int = 0

    def model_post_init(self, _: object) -> None:
        self._double = 2 * self.percent


class Order(BaseModel):
    lines: Annotated[list[Line], 1, AfterValidator(lambda lines: sorted(lines, key=lambda line: line.percent))] = []


def line(**values: object) -> Line:
    return build(Line, vars(writ.unmarshal(Line, b"")) | values)


class Validators(unittest.TestCase):
    def test_a_running_command_is_corrected_field_by_field(self) -> None:
        sent = build(Order, {"lines": [line(percent=900, title="R&D", card="12345678", count=2), line(percent=1)]})
        self.assertRaisesRegex(writ.Invalid, "lines.title", validated, Order, writ.marshal(sent))
        with self.assertWarnsRegex(RuntimeWarning, "title stays as it was sent"):
            first, second = reapproved(sent).lines
        self.assertEqual(vars(second), dict(percent=50, title="R&D", side="buy", card="12345678", count=2))
        self.assertEqual((first._double, second._double), (2, 100))
        self.assertEqual(first.model_fields_set, {"percent", "title", "side", "count"})

    def test_a_result_may_have_a_simpler_type(self) -> None:
        for hint, sent, result in (float, 900.0, 50), (Decimal, Decimal(900), 50), (Side, Side.BUY, "sell"):
            correct = AfterValidator(lambda value: result if value == sent else value)
            cls = create_model("Limited", v=(Annotated[hint, 1, correct], ...))
            self.assertEqual(validated(cls, writ.marshal(build(cls, {"v": sent}))).v, result)

    def test_a_client_reads_what_is_stored(self) -> None:
        for stored, derived in (line(percent=900, title="R&amp;D"), 100), (line(percent=1, card="5678"), 0):
            data = writ.marshal(stored) + b"\x78\x01"
            read = writ.decode(Line, {"@type": "Line", "value": json.loads(writ._json.encode(data))})
            self.assertEqual((writ.marshal(read), read._double), (data, derived))

    def test_steps_get_the_approved_command_and_an_undo_its_own_values(self) -> None:
        add, place = (create_model(name, n=(Annotated[Percent, 1], 0)) for name in ("Add", "Place"))
        app = writ.App("a.v1")
        logs = app.kind("log", Text)

        @logs.command
        def note(c: writ.Context, s: Text, cmd: add) -> Text:
            s.data += f" {cmd.n}"
            return s

        @logs.saga()
        def saga(c: writ.Context, s: Text, cmd: place) -> writ.Next[Text]:
            return note.call("b", build(add, {"n": 700}), undo=note.call("b", build(add, {"n": 800}))).then(fail)

        @saga.step
        def fail(c: writ.Context, s: Text, reply: Text) -> writ.Next[Text]:
            raise writ.Reject(f"SAW_{saga.command(c).n}")

        with Runtime(app) as runtime:
            self.assertRaisesRegex(writ.RejectedError, "SAW_50", runtime.call, saga, "a", build(place, {"n": 900}))
            self.assertEqual(runtime.get(logs, "b").data, " 50 800")

    def test_an_excluded_field_is_refused(self) -> None:
        app = writ.App("a.v1")
        app.message(create_model("Login", digest=(Annotated[str, 1, Field(exclude=True)], "")))
        self.assertRaisesRegex(TypeError, "Login.digest has exclude=True", app.manifest)


if __name__ == "__main__":
    unittest.main()
