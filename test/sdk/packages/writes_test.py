"""An object that was read keeps what the handler has not changed, and a new one is stored as it was built.

WRITES_SEED repeats a run of the generated writes, and WRIT_LONG generates more.
"""

import copy
import dataclasses
import enum
import json
import os
import random
import unittest
import warnings
from collections.abc import Callable
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import pydantic
import writ
from pydantic import BaseModel, BeforeValidator, PlainSerializer, RootModel, create_model
from pydantic.alias_generators import to_camel
from typing_extensions import TypedDict
from versions_test import TextItem, Texts, changed, message, run, state_of

TABLE = json.loads(Path("writes.json").read_text())
Role = Annotated[str, BeforeValidator(lambda role: role if role == "admin" else "member")]
Pair = message("Pair", data=str, beside=str)


class Outcome(NamedTuple):
    texts: Any
    error: str
    warnings: list[str]


def handle(hint: object, stored: str, sent: object, change: Callable[[Any, Any], object], times: int = 1) -> Outcome:
    """Runs a handler whose state has two JSON fields."""
    field = hint | None, writ.AsJson
    state, command = message("State", data=field, beside=field), message("Put", data=field)
    app = writ.App("a.v1")

    @app.kind("box", state).command
    def put(c: writ.Context, s: state, cmd: command) -> writ.Empty:
        change(s, cmd.data)
        return writ.Empty()

    data = writ.marshal(Pair(stored))
    steps = [{"handler": "command", "message": {"type": "a.v1.Put", "data": writ.marshal(Pair(json.dumps(sent)))}}]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for _ in range(times):
            (result,) = app._run_task(dict(tenant="t", kind="box", id="a", time=0, state=data, steps=steps))
    texts = writ.unmarshal(Pair, result.get("state", data))
    return Outcome(texts, result.get("error", ""), [str(warning.message) for warning in caught])


class Models:
    """The table's models as pydantic's, as frozen dataclasses or as TypedDicts."""

    def __init__(self, sort: str) -> None:
        self.sort, self.hints = sort, dict(string=str, currency=str, integer=int, number=float, role=Role)

    def hint(self, name: str) -> Any:
        if name.endswith(("[]", "{}")):
            return list[self.hint(name[:-2])] if name.endswith("[]") else dict[str, self.hint(name[:-2])]
        if name not in self.hints:
            self.hints[name] = self.declare(name, TABLE["models"][name])
        return self.hints[name]

    def declare(self, name: str, keys: dict[str, str]) -> Any:
        fields = {key: (self.hint(sort), "EUR" if sort == "currency" else ...) for key, sort in keys.items()}
        if self.sort == "model":
            return create_model(name, **fields)
        if self.sort == "dict":
            return TypedDict(name, {key: Annotated[h, pydantic.Field(default)] for key, (h, default) in fields.items()})
        rows = [(key, hint) if default is ... else (key, hint, default) for key, (hint, default) in fields.items()]
        return dataclasses.make_dataclass(name, rows, frozen=True, slots=True)

    def build(self, code: Any, roots: dict[str, Any]) -> Any:
        """Evaluates an expression of the table."""
        if isinstance(code, dict):
            return {key: self.build(item, roots) for key, item in code.items()}
        if not isinstance(code, list):
            return code
        verb, subject, *rest = code
        if verb in roots:
            value = roots[verb]
            for key in filter(None, subject.split(".")):
                value = value[int(key)] if key.isdigit() else value[key] if type(value) is dict else getattr(value, key)
            return value
        if verb == "list":
            return [self.build(item, roots) for item in subject]
        subject, changes = self.build(subject, roots), self.build(rest[0], roots) if rest else {}
        if verb == "new":
            return self.hint(subject)(**changes)
        if verb == "copy":
            return subject.model_copy(update=changes)
        if verb == "replace":
            return writ.replace(subject, changes)
        for key, item in changes.items():
            subject.update({key: item}) if self.sort == "dict" else object.__setattr__(subject, key, item)
        return subject


class Table(unittest.TestCase):
    def test_cases(self) -> None:
        for models in map(Models, ("model", "dataclass", "dict")):
            for case in TABLE["cases"]:
                if models.sort == "model" or '["copy"' not in json.dumps(case):  # only models have marked copies
                    with self.subTest(case["name"], sort=models.sort):
                        self.check(models, case)

    def check(self, models: Models, case: dict[str, Any]) -> None:
        def change(s: Any, sent: object) -> None:
            s.data, s.beside = (
                models.build(case.get(key), dict(read=s.data, sent=sent)) for key in ("write", "beside")
            )

        texts, error, warned = handle(models.hint(case["type"]), case["stored"], case.get("sent"), change, times=2)
        if "refused" in case:
            return self.assertRegex(error, rf"State\.data\.{case['refused']}: .*writ\.replace")
        self.assertEqual((error, texts.data, texts.beside), ("", case["result"], case.get("resultBeside", "")))
        self.assertEqual(["writ.replace" in text for text in warned], [True] * case.get("warns", 0))


class Member(BaseModel):
    user: int
    role: Role


OWNER = '{"user":7,"role":"owner","x":1}'


class Python(unittest.TestCase):
    def setUp(self) -> None:
        self.addCleanup(warnings.resetwarnings)
        warnings.simplefilter("ignore")

    def test_each_copy_of_pydantic_is_marked(self) -> None:
        for clone in copy.copy, copy.deepcopy, lambda m: m.model_copy(deep=True), lambda m: m.copy(update={"user": 8}):
            text = changed(Member, OWNER, lambda old: setattr(new := clone(old), "user", 9) or new)
            self.assertEqual(text, OWNER.replace("7", "9"))

    def test_the_copy_of_a_dataclass_is_new(self) -> None:
        cls = Models("dataclass").hint("Member")
        self.assertIn("data.x: is stored", changed(cls, OWNER, lambda old: dataclasses.replace(old, user=8)))

    def test_a_named_tuple_is_an_object(self) -> None:
        seat = NamedTuple("Seat", [("user", int), ("role", Role)])
        self.assertEqual(changed(seat, '[7,"owner"]', lambda _: seat(9, "member")), '[9,"member"]')
        self.assertEqual(changed(seat, '[7,"owner"]', lambda old: writ.replace(old, {"user": 9})), '[9,"owner"]')

    def test_replace_takes_the_names_of_fields(self) -> None:
        model = create_model("M", own_role=(Role, pydantic.Field(alias="ownRole")))
        text = changed(model, '{"ownRole":"owner"}', lambda old: writ.replace(old, {"own_role": "member"}))
        self.assertEqual(text, '{"ownRole":"member"}')
        self.assertRaisesRegex(TypeError, "no field 'rol'", writ.replace, Member(user=1, role=""), {"rol": ""})
        self.assertRaisesRegex(TypeError, "not a list", writ.replace, [], {})

    def test_replace_finds_keys_that_are_written_otherwise(self) -> None:
        seat, area = NamedTuple("Seat", [("user", int), ("role", Role)]), enum.Enum("Area", {"DOCS": "docs"})
        aliased = TypedDict("Aliased", {"own_role": Annotated[Role, pydantic.Field(alias="ownRole")]})
        for hint, stored, changes in [
            (seat, '[7,"owner"]', {"role": "member"}),
            (aliased, '{"ownRole":"owner"}', {"own_role": "member"}),
            (dict[area, Role], '{"docs":"owner"}', {area.DOCS: "member"}),
            (RootModel[list[Role]], '["owner"]', {"root": ["member"]}),
        ]:
            with self.subTest(stored):
                text = changed(hint, stored, lambda old: writ.replace(old, changes))
                self.assertEqual(text, stored.replace("owner", "member"))

    def test_a_root_model_stands_for_the_model_in_it(self) -> None:
        root, new = RootModel[Member], Member(user=9, role="member")
        self.assertIn("data.x: is stored", changed(root, OWNER, lambda old: setattr(old, "root", new)))
        self.assertEqual(changed(list[root], f"[{OWNER}]", lambda old: [root(old[0].root)]), f"[{OWNER}]")
        text = changed(root, OWNER, lambda old: root(writ.replace(old.root, {"role": "member"})))
        self.assertEqual(text, OWNER.replace("owner", "member"))

    def test_the_objects_of_a_set_are_judged_singly(self) -> None:
        frozen = create_model("Frozen", __base__=Member, __cls_kwargs__={"frozen": True})
        for stored, change, expected in [
            (OWNER, lambda old: old.model_copy(update={"user": 8}), OWNER.replace("7", "8")),
            (OWNER, lambda old: writ.replace(old, {"role": "member"}), OWNER.replace("owner", "member")),
            ('{"user":7,"role":"owner"}', lambda _: frozen(user=7, role="member"), '{"user":7,"role":"member"}'),
        ]:
            with self.subTest(expected):
                self.assertEqual(changed(set[frozen], f"[{stored}]", lambda old: {*map(change, old)}), f"[{expected}]")

    def test_a_sorted_set_gives_no_object_the_text_of_another(self) -> None:
        frozen = create_model("Frozen", __base__=Member, __cls_kwargs__={"frozen": True})
        hint = Annotated[set[frozen], PlainSerializer(lambda found: sorted(found, key=lambda member: member.user))]
        stored = [{"user": n, "role": "owner", "x": n} for n in range(20)]
        text = changed(hint, json.dumps(stored), lambda old: {member for member in old if member.user % 2})
        self.assertEqual(json.loads(text), stored[1::2])

    def test_a_sorting_validator_gives_no_object_the_text_of_another(self) -> None:
        ordered = pydantic.AfterValidator(lambda members: sorted(members, key=lambda member: member.user))
        stored = [{"user": user, "role": "admin" if user == 2 else "owner", "x": user} for user in (3, 2, 1)]
        text = changed(Annotated[list[Member], ordered], json.dumps(stored), lambda old: old[:2])
        self.assertEqual(json.loads(text), [stored[2], stored[1]])

    def test_a_change_in_place_is_found_under_other_keys(self) -> None:
        config = {"__pydantic_config__": pydantic.ConfigDict(alias_generator=to_camel)}
        desk = dataclasses.make_dataclass("Desk", [("own_member", Member)], namespace=config)
        by_user = BeforeValidator(lambda items: {str(item["user"]): item for item in items})
        listed = Annotated[dict[str, Member], by_user, PlainSerializer(lambda found: list(found.values()))]
        for hint, stored, find in [
            (desk, f'{{"ownMember":{OWNER}}}', lambda old: old.own_member),
            (listed, f"[{OWNER}]", lambda old: old["7"]),
        ]:
            with self.subTest(stored):
                text = changed(hint, stored, lambda old: setattr(find(old), "role", "admin"))
                self.assertEqual(text, stored.replace("owner", "admin"))

    def test_replace_works_outside_handlers(self) -> None:
        item = state_of(Models("dataclass").hint("Member"))[1]
        read = writ.unmarshal(item, writ.marshal(TextItem("", OWNER)))
        read.data = writ.replace(read.data, {"user": 8})
        self.assertEqual(writ.unmarshal(TextItem, writ.marshal(read)).data, OWNER.replace("7", "8"))

    def test_replace_stores_the_json_field_of_a_message(self) -> None:
        def change(s: Any) -> None:
            s.items = [writ.replace(s.items[0], {"data": "member"}), writ.replace(s.items[1], {"name": "b"})]

        stored = run(state_of(Role)[0], Texts(items=[TextItem("a", '"owner"')] * 2), change)
        self.assertEqual([item.data for item in stored.items], ['"member"', '"owner"'])

    def test_objects_that_cannot_be_told_apart_keep_their_text(self) -> None:
        frozen, nobody = (
            create_model("Frozen", __base__=Member, __cls_kwargs__={"frozen": True}),
            Member(user=0, role=""),
        )
        shared = Annotated[Member, pydantic.AfterValidator(lambda member: member if member.user < 7 else nobody)]
        for hint, items in (frozenset[frozen], OWNER), (list[shared], f"{OWNER},{OWNER.replace('7', '8')}"):
            model, stored = create_model("M", n=(int, ...), items=(hint, ...)), f'{{"n":0,"items":[{items}]}}'
            self.assertEqual(changed(model, stored, lambda old: setattr(old, "n", 1)), stored.replace(":0", ":1"))

    def test_an_object_keeps_its_text_in_a_field_of_another_type(self) -> None:
        state = message("State", data=(list[Member] | None, writ.AsJson), items=list[state_of(Member)[1]])
        item = state.__annotations__["items"].__origin__.__args__[0]
        stored = run(state, Texts(f"[{OWNER}]"), lambda s: s.items.append(item(data=s.data.pop())))
        self.assertEqual((stored.data, stored.items[0].data), ("[]", OWNER))

    def test_a_rebuilt_message_in_a_list_or_map_loses_no_key(self) -> None:
        state, item = state_of(Member)
        first, second, new = (
            TextItem("a", OWNER),
            TextItem("b", '{"user":1,"role":"admin"}'),
            Member(user=9, role="admin"),
        )
        for change in [
            lambda s: s.items.__setitem__(0, item("a", new)),
            lambda s: s.items.__setitem__(0, item("z", new)),
            lambda s: setattr(s, "items", [item("z", Member(user=9, role="member"))]),
            lambda s: s.by_name.update(a=item("a", new)),
        ]:
            self.assertIn("data.x: is stored", run(state, Texts(items=[first, second], by_name={"a": first}), change))

    def test_messages_can_be_removed_moved_and_copied(self) -> None:
        state, item = state_of(Member)
        admin, new = '{"user":1,"role":"admin"}', Member(user=1, role="admin")

        def change_the_rest(s: Any) -> None:
            del s.items[0]
            s.items[0].name, s.items[0].data = "z", Member(user=2, role="admin")

        def move_out(s: Any) -> None:
            s.data, s.items[0] = s.items[0].data, item("z", new)

        for change, expected in [
            (lambda s: setattr(s, "items", [*s.items[1:], item("c", new)]), ["", admin, admin]),
            (lambda s: setattr(s, "items", [item(i.name * 2, i.data) for i in s.items[::-1]]), ["", admin, OWNER]),
            (change_the_rest, ["", '{"user":2,"role":"admin"}']),
            (move_out, [OWNER, admin, admin]),
        ]:
            stored = run(state, Texts(items=[TextItem("a", OWNER), TextItem("b", admin)]), change)
            self.assertIsInstance(stored, Texts)
            self.assertEqual([stored.data, *(i.data for i in stored.items)], expected)

    def test_a_list_loses_no_member_that_reads_as_another(self) -> None:
        stored = '["gold","platinum","admin"]'
        self.assertIn("State.data: has stored members", changed(list[Role], stored, lambda old: old.remove("member")))
        self.assertEqual(changed(list[Role], stored, lambda old: old[:2]), '["gold","platinum"]')
        self.assertEqual(changed(list[Role], stored, lambda old: old[2:]), '["admin"]')
        self.assertEqual(changed(list[Role], '["gold","gold"]', lambda old: old[1:]), '["gold"]')
        team = create_model("Team", roles=(list[Role], ...))
        text = changed(team, f'{{"roles":{stored}}}', lambda old: writ.replace(old, {"roles": old.roles[1:]}))
        self.assertEqual(text, '{"roles":["member","admin"]}')

    def test_a_copy_in_a_table_is_new_while_its_original_stays(self) -> None:
        state, item = state_of(Member)
        app, kept, new = writ.App("a.v1"), OWNER.replace("7", "8"), '{"user":8,"role":"member"}'
        box = app.kind("box", state)
        table = box.table("t", item)

        @box.command
        def fill(c: writ.Context, s: state, cmd: Pair) -> writ.Empty:
            of_entry, of_state = (old.model_copy(update={"user": 8}) for old in (table.get(c, "a").data, s.data))
            for keys in "bc", "de":
                table.put(c, keys[0], item(data=of_entry))
                table.put(c, keys[1], item(data=of_state))
                table.delete(c, "a")
                s.data = None
            return writ.Empty()

        pages = [{"table": "t", "entries": [{"key": b"a", "value": {"data": writ.marshal(TextItem("", OWNER))}}]}]
        task = dict(tenant="t", kind="box", id="a", time=0, state=writ.marshal(Texts(OWNER)), pages=pages)
        (result,) = app._run_task(task | {"steps": [{"handler": "command", "message": {"type": "a.v1.Pair"}}]})
        texts = [
            writ.unmarshal(TextItem, entry["value"]["data"]).data for entry in result["entries"] if "value" in entry
        ]
        self.assertEqual(texts, [new, new, kept, kept])


class Node(BaseModel):
    id: str
    n: int
    role: Role
    roles: list[Role]
    child: "Node | None"
    items: list["Node"]
    named: dict[str, "Node"]


class Writer:
    """Changes a value at random, and the JSON that must then be stored. Its few values make objects resemble."""

    def __init__(self, r: random.Random) -> None:
        self.r, self.serial = r, 0
        self.has_built = False
        self.must_refuse = False

    def sample(self, depth: int, hides: bool) -> dict[str, Any]:
        r, self.serial = self.r, self.serial + 1
        role = [f"owner{self.serial}" if hides else "member", "member", "admin"]
        inner = [self.sample(depth - 1, hides) for _ in range(r.randint(0, 4) if depth else 0)]
        node = dict(
            id=r.choice(["", f"id{self.serial}"]), n=r.randint(0, 1), role=r.choice(role), roles=[r.choice(role)]
        )
        node |= dict(child=inner.pop() if inner else None, named={"k": inner.pop()} if inner else {}, items=inner)
        return node | ({"x": self.serial} if hides and r.random() < 0.3 else {})

    def fresh(self) -> tuple[Node, dict[str, Any]]:
        self.has_built = True
        return Node.model_validate(tree := self.sample(1, False)), tree

    def change(self, node: Node, stored: dict[str, Any], has_place: bool) -> tuple[Node, dict[str, Any]]:
        way = self.r.choices(["leave", "set", "copy", "replace", "rebuild", "exchange"], [3, 4, 4, 3, 2, 1])[0]
        if way == "leave":
            return node, stored
        is_twin = way == "rebuild" and stored["id"] != ""
        self.must_refuse |= has_place and way in ("rebuild", "exchange") and "x" in stored and not is_twin
        if way == "exchange":
            new, tree = self.fresh()
            new.n = tree["n"] = 2  # so that the whole value is not equal
            return new, tree
        values, trees = self.change_parts(node, stored, has_place)
        if way == "rebuild":
            self.has_built = True
            given = dict(id=node.id, role=node.role, roles=list(node.roles))
            may_keep = {"x?": stored["x"]} if is_twin and "x" in stored else {}
            return Node(**given, **values), given | trees | may_keep
        if way == "replace":
            named = {"role": node.role} if self.r.random() < 0.5 else {}
            return writ.replace(node, values | named), stored | trees | named
        values["roles"], trees["roles"] = [*node.roles, "admin"], [*stored["roles"], "admin"]
        if way == "copy":
            return node.model_copy(update=values), stored | trees
        for key, item in values.items():
            setattr(node, key, item)
        return node, stored | trees

    def change_parts(self, node: Node, stored: dict[str, Any], has_place: bool) -> list[dict[str, Any]]:
        """Returns new values for a node's number and its inner nodes, and their JSON."""
        r = self.r
        child = self.change(node.child, stored["child"], has_place) if node.child else (None, None)
        named = {key: self.change(item, stored["named"][key], has_place) for key, item in node.named.items()}
        items = [self.change(item, tree, False) for item, tree in zip(node.items, stored["items"]) if r.random() < 0.9]
        if r.random() < 0.3:
            items.insert(r.randint(0, len(items)), self.fresh())
        if r.random() < 0.3:
            r.shuffle(items)
        return [
            dict(n=node.n + 2, child=child[i], named={k: p[i] for k, p in named.items()}, items=[p[i] for p in items])
            for i in (0, 1)
        ]


def settled(expected: Any, got: Any) -> Any:
    """Decides the keys that an object with an equal id keeps, if its place is known."""
    if isinstance(expected, list) and isinstance(got, list) and len(expected) == len(got):
        return list(map(settled, expected, got))
    if not (isinstance(expected, dict) and isinstance(got, dict)):
        return expected
    kept = {key: item for key, item in expected.items() if key != "x?" or "x" in got}
    return {key.rstrip("?"): settled(item, got.get(key)) for key, item in kept.items()}


class Generated(unittest.TestCase):
    def test_nothing_is_inherited_and_nothing_vanishes(self) -> None:
        first = int(os.environ.get("WRITES_SEED") or random.getrandbits(32))
        print("WRITES_SEED", first)
        seeds, state, accepted = (
            range(first, first + (5000 if os.environ.get("WRIT_LONG") else 200)),
            state_of(Node)[0],
            0,
        )
        for seed in seeds:
            with self.subTest(seed=seed), warnings.catch_warnings():
                warnings.simplefilter("ignore")
                accepted += self.write(state, Writer(random.Random(seed)))
        self.assertGreater(accepted, len(seeds) / 2)

    def write(self, state: type, writer: Writer) -> bool:
        """Reports whether a write was accepted."""
        stored = expected = writer.sample(3, True)

        def change(s: Any) -> None:
            nonlocal expected
            s.data, expected = writer.change(s.data, stored, True)

        result = run(state, Texts(json.dumps(stored)), change)
        if isinstance(result, str):
            self.assertRegex(result, r"\.x: is stored")
            self.assertTrue(writer.has_built, result)
            return False
        self.assertEqual(got := json.loads(result.data), settled(expected, got))
        self.assertFalse(writer.must_refuse)
        return True


if __name__ == "__main__":
    unittest.main()
