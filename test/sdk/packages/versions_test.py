"""Two versions of a model take turns on one entity, and only what a handler changes may change.

VERSIONS_SEED repeats a run of the generated pairs, and WRIT_LONG generates more.
"""

import copy
import dataclasses
import enum
import json
import os
import pickle
import random
import statistics
import time
import timeit
import unittest
import uuid
from collections.abc import Callable
from datetime import date, datetime, timezone
from typing import Annotated, Any, Literal
from zoneinfo import ZoneInfo

import pydantic
import writ
from pydantic import BaseModel, BeforeValidator, Field, create_model
from typing_extensions import TypedDict
from writ.testing import World


def message(name: str, /, **hints: object) -> type:
    """Returns a dataclass whose fields are numbered in their order. A tuple has a type and its notes."""
    fields = []
    for number, (field, hint) in enumerate(hints.items(), 1):
        hint, *notes = hint if isinstance(hint, tuple) else (hint,)
        zero = type(None) if notes else getattr(hint, "__origin__", hint)
        fields.append((field, Annotated[(hint, number, *notes)], dataclasses.field(default_factory=zero)))
    return dataclasses.make_dataclass(name, fields)


Text = message("Text", data=str)
TextItem = message("TextItem", name=str, data=str)
Texts = message("Texts", data=str, items=list[TextItem], by_name=dict[str, TextItem])


def run(state: type, stored: object, change: Callable[[Any], object]) -> Any:
    """Runs a handler, and returns the texts that are then stored, or the error."""
    app = writ.App("a.v1")

    @app.kind("box", state).command
    def handle(c: writ.Context, s: state, cmd: Text) -> writ.Empty:
        change(s)
        return writ.Empty()

    data, steps = writ.marshal(stored), [{"handler": "command", "message": {"type": "a.v1.Text"}}]
    (result,) = app._run_task(dict(tenant="t", kind="box", id="a", time=0, state=data, steps=steps))
    return result.get("error") or writ.unmarshal(Texts, result.get("state", data))


def state_of(hint: object, mark: object = writ.AsJson) -> tuple[type, type]:
    item = message("Item", name=str, data=(hint | None, mark))
    return message("State", data=(hint | None, mark), items=list[item], by_name=dict[str, item]), item


def changed(hint: object, stored: str, change: Callable[[Any], object], mark: object = writ.AsJson) -> str:
    """Returns the text after a change, which is made in place or returns a new value, or else the error."""

    def apply(s: Any) -> None:
        if (value := change(s.data)) is not None:
            s.data = value

    result = run(state_of(hint, mark)[0], Texts(stored), apply)
    return result if isinstance(result, str) else result.data


@dataclasses.dataclass
class Shape:
    """The keys of an object. Each has a sort, the versions that know it, and a shape if it holds objects."""

    keys: dict[str, tuple[str, set[int], "Shape | None"]]

    @staticmethod
    def draw(r: random.Random, depth: int) -> "Shape":
        keys = {}
        for n in range(r.randint(2, 5)):
            sort = r.choice(["number", "flag", "member", *(["object", "list", "map"] if depth else [])])
            inner = Shape.draw(r, depth - 1) if sort in ("object", "list", "map") else None
            keys[f"{sort}{n}"] = sort, r.choice([{0, 1}, {0, 1}, {0}, {1}]), inner
        return Shape(keys)

    def known(self, version: int) -> list[tuple[str, str, Any]]:
        return [(key, sort, inner) for key, (sort, versions, inner) in self.keys.items() if version in versions]

    def model(self, version: int) -> Any:
        members = ["free", "gold"][: version + 1]
        fields: dict[str, Any] = {"name": (str, ...)}
        for key, sort, inner in self.known(version):
            model = inner.model(version) if inner else int
            fields[key] = {
                "number": (float, 10.0 * version),
                "flag": (bool, bool(version)),
                "member": (Annotated[str, BeforeValidator(lambda m: m if m in members else "unknown")], members[-1]),
                "object": (model | None, None),
                "list": (list[model], []),
                "map": (dict[str, model], {}),
            }[sort]
        return create_model("Model", **fields)

    def sample(self, r: random.Random, version: int) -> dict[str, Any]:
        value: dict[str, Any] = {"name": f"{r.getrandbits(48):x}"}
        for key, sort, inner in self.known(version):
            if r.random() < 0.8:
                value[key] = self.scalar(r, sort, version) if not inner else inner.sample(r, version)
                if sort in ("list", "map"):
                    items = [value[key], *(inner.sample(r, version) for _ in range(r.randint(0, 2)))]
                    value[key] = items if sort == "list" else {item["name"]: item for item in items}
        return value

    @staticmethod
    def scalar(r: random.Random, sort: str, version: int) -> object:
        return {"number": r.random(), "flag": r.random() < 0.5, "member": ["free", "gold"][version]}[sort]

    def change(self, r: random.Random, version: int, value: Any, expected: dict[str, Any], copies: bool) -> Any:
        """Makes one change in a model and in plain JSON. It returns the model, or a changed copy."""
        if not self.known(version):
            return value
        key, sort, inner = r.choice(self.known(version))
        item = copy.copy(getattr(value, key)) if copies else getattr(value, key)
        if not inner:
            item = expected[key] = self.scalar(r, sort, version)
        elif sort == "object" and item and r.random() < 0.9:
            item = inner.change(r, version, item, expected[key], copies)
        elif sort == "object":
            expected[key] = None if item else inner.sample(r, version)
            item = expected[key] and self.validated(value, key, expected[key])
        elif not item or r.random() < 0.2:
            new = inner.sample(r, version)
            if sort == "list":
                index = r.randint(0, len(item))
                item[index:index] = self.validated(value, key, [new])
                expected.setdefault(key, []).insert(index, new)
            else:
                item |= self.validated(value, key, {new["name"]: new})
                expected.setdefault(key, {})[new["name"]] = new
        else:
            at, action = r.choice(list(item) if sort == "map" else range(len(item))), r.random()
            if action < 0.7:
                item[at] = inner.change(r, version, item[at], expected[key][at], copies)
            elif action < 0.85 or sort == "map":
                del item[at], expected[key][at]
            else:
                item.reverse(), expected[key].reverse()
        if copies:
            return value.model_copy(update={key: item})
        setattr(value, key, item)
        return value

    @staticmethod
    def validated(owner: BaseModel, key: str, item: object) -> Any:
        return getattr(type(owner).model_validate({"name": "", key: item}), key)


class GeneratedPairs(unittest.TestCase):
    def test_only_what_a_handler_changes_is_changed(self) -> None:
        first = int(os.environ.get("VERSIONS_SEED") or random.getrandbits(32))
        print("VERSIONS_SEED", first)
        for seed in range(first, first + (200 if os.environ.get("WRIT_LONG") else 12)):
            with self.subTest(seed=seed):
                self.take_turns(random.Random(seed))

    def take_turns(self, r: random.Random) -> None:
        shape = Shape.draw(r, 3)
        versions = [state_of(shape.model(version)) for version in (0, 1)]
        expected = [shape.sample(r, r.randint(0, 1)) for _ in range(4)]
        stored = Texts(json.dumps(expected[0]), [TextItem("", json.dumps(item)) for item in expected[1:]])
        for turn in range(20):
            version, at, copies = r.randint(0, 1), r.randint(0, 3), r.random() < 0.5
            state, item = versions[version]

            def change(s: Any) -> None:
                values = [s.data, *(old.data for old in s.items)]
                values[at] = shape.change(r, version, values[at], expected[at], copies)
                s.data, s.items = values[0], [item(data=value) for value in values[1:]]

            stored = run(state, stored, change)
            self.assertIsInstance(stored, Texts, f"in turn {turn}")
            texts = [stored.data, *(old.data for old in stored.items)]
            self.assertEqual(list(map(json.loads, texts)), expected, f"in turn {turn}")


class Plan(str, enum.Enum):
    FREE, UNKNOWN = "free", "unknown"

    @classmethod
    def _missing_(cls, value: object) -> "Plan":
        return cls.UNKNOWN


class Account(BaseModel):
    name: str
    plan: Plan = Plan.FREE


class Card(TypedDict):
    way: Literal["card"]
    owner: str


class Cash(TypedDict):
    way: Literal["cash"]
    owner: str


class Price(BaseModel):
    v: int = 1
    price: int
    name: str = ""

    @pydantic.model_validator(mode="before")
    @classmethod
    def migrate(cls, data: dict[str, Any]) -> dict[str, Any]:
        return data if data.get("v") == 2 else data | {"v": 2, "price": data["price"] * 100}


def setting(name: str, value: object) -> Callable[[object], None]:
    return lambda model: setattr(model, name, value)


class Merging(unittest.TestCase):
    def test_a_migration_is_not_applied_twice(self) -> None:
        for stored, change, text in [
            ('{"v":1,"price":12,"x":1}', setting("name", "a"), '{"v":1,"price":12,"x":1,"name":"a"}'),
            ('{"price":12,"x":1}', lambda _: None, '{"price":12,"x":1}'),
            ('{"v":1,"price":12}', setting("price", 1300), '{"v":2,"price":1300}'),
        ]:
            self.assertEqual(changed(Price, stored, change), text)
        self.assertIn("data.x: is stored", changed(Price, '{"v":1,"price":12,"x":1}', setting("price", 1300)))

    def test_an_unrelated_object_inherits_nothing(self) -> None:
        bob = Account(name="bob", plan=Plan.FREE)
        self.assertIn("data.x: is stored", changed(Account, '{"name":"ann","plan":"gold","x":1}', lambda _: bob))
        self.assertEqual(changed(Account, '{"name":"ann","plan":"gold"}', lambda _: bob), bob.model_dump_json())
        card = '{"way":"card","owner":"ann","x":1}'
        for change in (lambda _: {"way": "cash", "owner": "ann"}), (lambda old: old.update(way="cash")):
            self.assertIn("data.x: is stored", changed(Card | Cash, card, change))
        self.assertIn("data.x: is stored", changed(Card | Cash, card, lambda _: {"way": "card", "owner": "bob"}))

    def test_elements_keep_their_text(self) -> None:
        ann, bob, cy = (f'{{"name":"{name}","plan":"gold","x":{n}}}' for n, name in enumerate(["ann", "bob", "cy"]))
        new, stored = Account(name="dan", plan=Plan.UNKNOWN), f"[{ann},{bob},{cy}]"
        for change, text in [
            (lambda old: copy.deepcopy(old[::-1]), f"[{cy},{bob},{ann}]"),
            (lambda old: [*old[1:], new], f"[{bob},{cy},{new.model_dump_json()}]"),
            (
                lambda old: [a.model_copy(update={"plan": "free"}) for a in old[:0:-1]],
                f"[{cy},{bob}]".replace("gold", "free"),
            ),
        ]:
            self.assertEqual(changed(list[Account], stored, change), text)
        self.assertIn("data.1.x:", changed(list[Account], stored, lambda old: [old[0], Account(name="dan"), old[2]]))

    def test_a_moved_object_keeps_its_text(self) -> None:
        moved = changed(dict[str, list[Account]], '{"a":[{"name":"n","x":1}]}', lambda d: d.update(b=[d["a"].pop()]))
        self.assertEqual(moved, '{"a":[],"b":[{"name":"n","x":1}]}')

    def test_a_list_that_reading_sorts_or_filters(self) -> None:
        known = Annotated[list[str], BeforeValidator(lambda items: [item for item in items if item != "new"])]
        self.assertEqual(changed(known, '["a","new","b"]', lambda old: old.append("c")), '["a","b","c"]')
        named = Annotated[list[Account], BeforeValidator(lambda items: [item for item in items if "name" in item])]
        self.assertIn("data.0.x: is stored", changed(named, '[{"x":1},{"name":"a"}]', lambda old: old * 2))
        self.assertEqual(changed(set[Plan], '["gold","free"]', lambda old: old.discard(Plan.FREE)), '["gold"]')

    def test_only_a_handler_masks_a_stored_value(self) -> None:
        def mask(card: str) -> str:
            return "**" + card[-2:]

        for hint, card in (Annotated[str, BeforeValidator(mask)], "4242"), (str, "**42"):
            model = create_model("M", card=(hint, ...))
            text = changed(model, '{"card":"4242","x":1}', lambda old: setattr(old, "card", mask(old.card)))
            self.assertEqual(text, f'{{"card":"{card}","x":1}}')

    def test_a_dict_keeps_the_handlers_order_and_removals(self) -> None:
        stored = '{"a":1.50,"b":2,"c":3}'
        self.assertEqual(changed(dict[str, Any], stored, lambda d: {"b": 2, "a": d["a"]}), '{"b":2,"a":1.50}')
        stored = json.dumps({key: {"name": key, "x": 1} for key in "abc"})
        self.assertEqual(changed(dict[str, Account], stored, lambda d: {"b": d["b"]}), '{"b":{"name":"b","x":1}}')

    def test_an_untouched_field_costs_little(self) -> None:
        def cost(work: Callable[[], object]) -> float:
            return timeit.timeit(work, timer=time.process_time, number=1)

        model = list[create_model("Turn", at=(datetime, ...), accounts=(list[Account], ...))]
        adapter, turn = pydantic.TypeAdapter(model), {"at": "2027-01-01T00:00:00", "accounts": [{"name": "a" * 99}]}
        state, stored = state_of(model)[0], Texts(json.dumps([turn] * 1000, separators=(",", ":")))
        # The two take turns, so that a change in the machine's speed affects both alike.
        ratios = []
        for _ in range(15):
            ours = cost(lambda: run(state, stored, lambda _: None))
            control = cost(lambda: adapter.dump_json(adapter.validate_json(stored.data)))
            ratios.append(ours / control)
        self.assertLess(statistics.median(ratios), 8)

    def test_renames_and_removals_apply_to_untouched_parts(self) -> None:
        owner = Field(validation_alias=pydantic.AliasChoices("owner", "user"))
        model, mark = create_model("M", owner=(Account, owner), n=(int, 0)), writ.AsJson(removed_keys=["owner.fax"])
        text = changed(model, '{"user":{"name":"a","fax":1,"x":2}}', setting("n", 1), mark)
        self.assertEqual(text, '{"owner":{"name":"a","x":2},"n":1}')

    def test_two_renamed_objects_are_not_mixed(self) -> None:
        renamed = {new: (Account, Field(validation_alias=pydantic.AliasChoices(new, new.upper()))) for new in "ab"}
        stored = '{"B":{"name":"b","x":2},"A":{"name":"a","x":1}}'
        text = changed(create_model("M", n=(int, 0), **renamed), stored, setting("n", 1))
        self.assertEqual(text, stored.lower()[:-1] + ',"n":1}')

    def test_a_secret_is_refused_unless_it_stays(self) -> None:
        model, stored = create_model("M", key=(pydantic.SecretStr, ...), n=(int, 0)), '{"key":"a"}'
        self.assertEqual(changed(model, stored, setting("n", 1)), '{"key":"a","n":1}')
        self.assertIn("data.key: would come back", changed(model, stored, setting("key", pydantic.SecretStr("b"))))

    def test_rebuilt_messages_keep_their_texts(self) -> None:
        state, item = state_of(Account)
        items = [TextItem(name, f'{{"name":"n","plan":"gold","x":"{name}"}}') for name in "abc"]

        def rebuild(s: Any) -> None:
            s.items = [item(old.name, old.data.model_copy(update={"name": "m"})) for old in s.items[:0:-1]]
            s.by_name = {key: item(data=writ.replace(old.data, {"name": "m"})) for key, old in s.by_name.items()}

        def renew(s: Any) -> None:
            s.items = [item(old.name, Account(name="m", plan=old.data.plan)) for old in s.items]

        stored = run(state, Texts("", items, {"k": items[0]}), rebuild)
        texts = [old.data for old in (*stored.items, stored.by_name["k"])]
        self.assertEqual(texts, [f'{{"name":"m","plan":"gold","x":"{name}"}}' for name in "cba"])
        self.assertIn("items.data.x: is stored", run(state, Texts("", items), renew))

    def test_a_put_loads_an_unread_entry_only_after_reading_unknown_keys(self) -> None:
        app, item = writ.App("a.v1"), message("Item", data=(Account | None, writ.AsJson(removed_keys=["fax"])))
        box = app.kind("box", Text)
        items = box.table("items", item)

        @box.command
        def fill(c: writ.Context, s: Text, cmd: Text) -> Text:
            items.get(c, "a")
            items.put(c, "z", item(Account(name="z")))
            return s

        for key, need in ("plan", None), ("fax", None), ("x", {"table": "items", "from": b"z", "keys": [b"z"]}):
            entry = {"key": b"a", "value": {"data": writ.marshal(Text(f'{{"name":"a","{key}":"gold"}}'))}}
            pages = [{"table": "items", "to": b"b", "entries": [entry]}]
            steps = [{"handler": "command", "message": {"type": "a.v1.Text"}}]
            (result,) = app._run_task(dict(tenant="t", kind="box", id="a", time=0, pages=pages, steps=steps))
            self.assertEqual((result.get("need"), result.get("error")), (need, None))

    def test_a_read_model_is_an_ordinary_one(self) -> None:
        def check(read: Account) -> None:
            self.assertEqual((read, repr(read.model_fields_set)), (Account(name="a"), "{'name'}"))
            self.assertIs(type(pickle.loads(pickle.dumps(read)).model_fields_set), set)

        self.assertEqual(changed(Account, '{"name":"a","x":1}', check), '{"name":"a","x":1}')

    def test_generated_zeros_are_stored(self) -> None:
        model = create_model("M", on=(bool, Field(default_factory=bool)), n=(int, Field(default_factory=int)))
        self.assertEqual(changed(model, '{"x":false}', lambda _: None), '{"x":false,"on":false,"n":0}')

    def test_the_repeated_hour(self) -> None:
        for hour, offset in (0, "+02:00"), (1, "+01:00"):
            at = datetime(2027, 10, 31, hour, 30, tzinfo=timezone.utc).astimezone(ZoneInfo("Europe/Berlin"))
            self.assertEqual(changed(datetime, "", lambda _: at), f'"2027-10-31T02:30:00{offset}"')


class Profile(BaseModel):
    id: uuid.UUID = Field(default_factory=uuid.uuid4)
    way: Literal["card"] = "card"
    name: str = ""
    roles: list[str] = Field(default_factory=lambda: ["member"])
    boss: "Profile | None" = None


class Patches(unittest.TestCase):
    def test_only_what_was_set_is_sent(self) -> None:
        patch = message("Patch", data=(Profile | None, writ.AsJson(partial=True)))
        value = Profile(boss=Profile(name="a"))
        self.assertEqual(writ.unmarshal(Text, writ.marshal(patch(value))).data, '{"boss":{"name":"a"}}')
        value.roles.append("admin")
        self.assertIn('"roles":["member","admin"]', writ.unmarshal(Text, writ.marshal(patch(value))).data)

    def test_a_union_gets_its_tag(self) -> None:
        other = create_model("Other", way=(Literal["cash"], "cash"))
        hint = Annotated[Profile | other, Field(discriminator="way")] | None
        patch = message("Patch", data=(hint, writ.AsJson(partial=True)))
        self.assertEqual(writ.unmarshal(Text, writ.marshal(patch(other()))).data, '{"way":"cash"}')

    def test_an_event_passes_it_on_and_a_state_gets_the_defaults(self) -> None:
        for mark in writ.AsJson, writ.AsJson(partial=True):
            patch = message("Patch", data=(Profile | None, writ.AsJson(partial=True)))
            event, state = message("Patched", data=(Profile | None, mark)), state_of(Profile)[0]
            app = writ.App("a.v1")
            users, logs = app.kind("user", state), app.kind("log", Text)

            @users.command
            def update(c: writ.Context, s: state, cmd: patch) -> writ.Empty:
                s.data = cmd.data
                c.emit(logs, "a", event(cmd.data))
                return writ.Empty()

            @logs.event
            def note(c: writ.Context, s: Text, e: event) -> None:
                s.data = e.data.model_dump_json(exclude_unset=True)

            world = World(app)
            world.call(update, "a", patch(Profile(boss=Profile(name="b"))))
            world.quiesce()
            self.assertEqual(world.get(logs, "a").data, '{"boss":{"name":"b"}}')
            self.assertEqual(world.get(users, "a"), world.get(users, "a"))


class Functions(unittest.TestCase):
    def call(self, hint: object, reply: object, request: str = "") -> dict[str, Any]:
        app, cls = writ.App("a.v1"), message("M", data=(hint | None, writ.AsJson))
        sink = app.kind("box", Text).sink("vendor", cls, cls, {"worker": {"unknown": "park"}})
        sink.function(lambda call, request: cls(reply))
        packed = {"type": "a.v1.M", "data": writ.marshal(Text(request))}
        call = dict(sink="vendor", key="k", tenant="t", source=dict(kind="box", id="a"), id="a", timeout=1e6)
        return app._run_call(call | {"message": packed}, quiet=True)

    def test_an_unexpected_reply_is_kept_unless_it_would_change(self) -> None:
        for hint, value, kept in [
            (list[Account], [Account(name="a")], True),
            (date, date.min, True),
            (float, 1, True),
            (pydantic.SecretStr, pydantic.SecretStr("secret"), False),
            (Annotated[str, Field(exclude=True)], "digest", False),
            (Account, create_model("Special", __base__=Account, more=(int, ...))(name="a", more=1), False),
            (dict[str, Any], {"day": date.min}, False),
            (float, float("nan"), False),
        ]:
            model = create_model("Reply", tier=(Literal["default"], ...), v=(hint, ...))
            result = self.call(model, model.model_construct(tier="new", v=value))
            self.assertEqual((b'"tier":"new"' in result.get("reply", b""), "unencodable" in result), (kept, not kept))

    def test_an_unreadable_request_is_not_sent(self) -> None:
        result = self.call(Account, None, "{}")["not_yet"]
        self.assertEqual((result["reason"], result["unreachable"]), ("UNREADABLE_REQUEST", True))
        self.assertIn("data.name", result["message"])


if __name__ == "__main__":
    unittest.main()
