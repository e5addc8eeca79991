"""Tests JSON fields and validators without pydantic."""

import html
import itertools
import json
import unittest
import warnings
from collections.abc import Callable
from dataclasses import dataclass, field, make_dataclass
from datetime import date, timedelta
from typing import Annotated, Any
from unittest import mock

import writ
from writ import _jsonpairs
from writ._jsonmerge import Merger, Write
from writ._jsonparts import aligned, differing_objects
from writ._jsontext import Path, parse, render
from writ._validation import reapproved, validated
from writ.testing import World


@dataclass
class Text:
    data: Annotated[str, 1] = ""


@dataclass(slots=True)
class Doc:
    data: Annotated[dict[str, Any], 1, writ.AsJson] = field(default_factory=dict)


def holder(hint: object, *notes: object) -> type:
    return make_dataclass("Holder", [("data", Annotated[(hint, 1, *notes)])])


def wire(text: str) -> bytes:
    return writ.marshal(Text(text))


class JsonFields(unittest.TestCase):
    def test_values_come_back(self) -> None:
        cls = holder(writ.Json, writ.AsJson)
        for value in None, False, 0, "", [], {"b": 2**70, "a": [0.1, None, "é\0"]}:
            self.assertEqual(repr(writ.unmarshal(cls, writ.marshal(cls(value))).data), repr(value))
            self.assertEqual(writ.decode(cls, json.loads(writ._json.encode(cls(value)))).data, value)

    def test_only_what_has_changed_is_rewritten(self) -> None:
        stored = wire('{ "b": 1.50, "a": [] }')
        doc = writ.unmarshal(Doc, stored)
        self.assertEqual(writ.marshal(doc), stored)
        doc.data["a"].append(1)
        self.assertEqual(writ.marshal(doc), wire('{"b":1.50,"a":[1]}'))

    def test_changed_values_are_refused(self) -> None:
        for value in (1, 2), {1: 2}, {3}, date.min, float("nan"):
            self.assertRaisesRegex(ValueError, r"Doc\.data\.a\.0", writ.marshal, Doc({"a": [value]}))

    def test_limits(self) -> None:
        deepest = json.loads("[" * 63 + "]" * 63)
        writ.marshal(Doc({"a": deepest}))
        self.assertRaisesRegex(ValueError, "64 deep", writ.marshal, Doc({"a": [deepest]}))
        self.assertRaisesRegex(ValueError, "bytes of JSON", writ.marshal, Doc({"a": "é" * 2**21}))

    def test_numbers_are_not_rounded(self) -> None:
        for digits in "0.12345678901234567890123", "9007199254740993.0", "1e400", "1e-400":
            stored = wire(f'{{"n":{digits}}}')
            self.assertRaises(writ.Invalid, validated, Doc, stored)
            doc = writ.unmarshal(Doc, stored)
            self.assertEqual(writ.marshal(doc), stored)
            doc.data["other"] = 1
            self.assertEqual(writ.marshal(doc), wire(f'{{"n":{digits},"other":1}}'))
            doc.data["copy"] = doc.data["n"]
            self.assertRaisesRegex(ValueError, r"data\.copy:", writ.marshal, doc)
            doc.data["copy"] = digits
            writ.marshal(doc)
        self.assertEqual(validated(Doc, wire('{"n":0.10000000000000001}')).data, {"n": 0.1})

    def test_bad_input_has_a_path(self) -> None:
        cls = holder(dict[str, list[int]] | None, writ.AsJson, writ.Required)
        for text, path in ('{"a":[1,true]}', "data.a.1"), ("5", "data"), ("{", "data"), ("", "data"):
            with self.assertRaises(writ.Invalid) as caught:
                validated(cls, wire(text))
            self.assertIn(repr(path), str(caught.exception.result))
        self.assertEqual(validated(Doc, wire("null")), Doc())

    def test_an_unreadable_timer_or_undo_fails_so_that_the_node_parks_it(self) -> None:
        app = writ.App("a.v1")

        @app.kind("box", Text).command
        def put(c: writ.Context, s: Text, cmd: Doc) -> Text:
            return s

        steps = [{"handler": "command", "message": {"type": "a.v1.Doc", "data": wire("5")}, "due": 1}]
        (result,) = app._run_task(dict(tenant="t", kind="box", id="a", time=0, steps=steps))
        self.assertIn("data: must be", result["error"])

    def test_a_list_names_the_entity_that_cannot_be_read(self) -> None:
        entities = [writ.Entity(id, 1, {"data": data}, False, None) for id, data in (("a", {}), ("b", 5))]
        self.assertRaisesRegex(ValueError, "box/b cannot", writ.App("a.v1").kind("box", Doc)._decode_states, entities)

    def test_refusals_name_the_way_out(self) -> None:
        for hint in set[int], Any, int | str, list[int] | None, list[Annotated[dict, writ.AsJson]]:
            self.assertRaisesRegex(TypeError, "writ.AsJson", writ.unmarshal, holder(hint), b"")

    def test_a_put_does_not_load_an_unread_entry(self) -> None:
        app = writ.App("a.v1")
        box = app.kind("box", Text)
        docs = box.table("docs", Doc)

        @box.command
        def fill(c: writ.Context, s: Text, cmd: Text) -> Text:
            docs.get(c, "a")
            for key in "aaz":  # a loaded entry, a pending change, and an entry on another page
                docs.put(c, key, Doc({"n": 1.5}))
            return s

        page = {"table": "docs", "to": b"b", "entries": [{"key": b"a", "value": {"data": wire('{"n":1.50}')}}]}
        steps = [{"handler": "command", "message": {"type": "a.v1.Text"}}]
        (result,) = app._run_task(dict(tenant="t", kind="box", id="a", time=0, pages=[page], steps=steps))
        self.assertNotIn("need", result)
        texts = [writ.unmarshal(Text, entry["value"]["data"]).data for entry in result["entries"]]
        self.assertEqual(texts, ['{"n":1.50}', '{"n":1.50}', '{"n":1.5}'])


def merged(stored: object, read: object, new: object) -> tuple[object, Path | None]:
    """Returns what to store after a model has read a value and a handler has changed it, and a key that is lost."""
    stored_tree, read_tree, tree = (parse(json.dumps(value)) for value in (stored, read, new))
    merger = Merger(Write(new, tree, None, (), (), (), lambda keys: "s" in keys, lambda: False))
    root = aligned(stored_tree, read_tree, lambda kept, *_: kept)
    merger.add(root, 0, differing_objects(stored_tree, read_tree, read))
    return json.loads(render(merger.merged(root))), merger.lost_key()


class Lists(unittest.TestCase):
    def test_dropped_elements_are_not_compared_with_every_new_one(self) -> None:
        read = [{"sku": f"old{n}", "price": n + 0.0} for n in range(200)]
        batch = [{"sku": f"new{n}", "price": n + 0.5} for n in range(100)]
        for unknown in {}, {"x": 1}:
            stored = [{"sku": f"old{n}", "price": n} | unknown for n in range(200)]
            with mock.patch.object(_jsonpairs, "is_related", wraps=_jsonpairs.is_related) as compare:
                self.assertEqual(merged(stored, read, read[100:] + batch), (stored[100:] + batch, None))
            self.assertLessEqual(compare.call_count, len(read))
        copy = read[7] | {"price": -1}
        self.assertEqual(merged(stored, read, [*read[100:], *batch, copy])[1], (7, "x"))

    def test_filtered_elements_stay_until_their_list_changes(self) -> None:
        stored, read = {"s": ["expired", "a"], "n": 0}, {"s": ["a"], "n": 0}
        self.assertEqual(merged(stored, read, read | {"n": 1}), (stored | {"n": 1}, None))
        self.assertEqual(merged(stored, read, read | {"s": ["a", "b"]}), ({"s": ["a", "b"], "n": 0}, None))
        a, b = {"t": "a"}, {"t": "b"}
        self.assertEqual(merged([{"t": "expired"}, a | {"x": 1}], [a], [a, b]), ([a | {"x": 1}, b], None))
        self.assertEqual(merged([{"t": "newer", "x": 1}, a], [a], [a, b])[1], (0, "x"))

    def test_it_is_not_guessed_which_of_two_equal_scalars_was_removed(self) -> None:
        for stored, new, result in [
            (["gold", "plat", "a"], ["?", "a"], ["?", "a"]),
            (["gold", "plat", "a"], ["?", "?"], ["gold", "plat"]),
            (["gold", "gold", "a"], ["?", "a"], ["gold", "a"]),
        ]:
            self.assertEqual(merged(stored, ["?", "?", "a"], new), (result, None))


def offers() -> tuple[writ.App, writ.Command, type]:
    @dataclass
    class Offer:
        percent: Annotated[int, 1] = 0
        title: Annotated[str, 2] = ""
        later: Annotated[bool, 3] = False

        def __post_init__(self) -> None:
            self.percent, self.title = min(self.percent, 50), html.escape(self.title)

    app = writ.App("offers.v1")

    @app.kind("offer", Text).command
    def put(c: writ.Context, s: Text, cmd: Offer) -> Text:
        s.data = f"{cmd.percent} {cmd.title}"
        if cmd.later:
            c.set_timer("again", unchecked(Offer, percent=800), after=timedelta(seconds=1))
        return s

    return app, put, Offer


def unchecked(cls: type, **values: object) -> object:
    message = writ.unmarshal(cls, b"")
    vars(message).update(values)
    return message


class Validators(unittest.TestCase):
    def test_results_apply(self) -> None:
        app, put, cls = offers()
        self.assertEqual(World(app).call(put, "a", unchecked(cls, percent=900, title="tea")).data, "50 tea")

    def test_a_result_that_would_change_again_is_invalid(self) -> None:
        app, put, cls = offers()
        for sent in unchecked(cls, percent=900, title="R&D"), cls(title="R&D"):
            self.assertRaisesRegex(writ.NotExecutedError, "INVALID.* title gets", World(app).call, put, "a", sent)

    def test_a_list_that_passes_through_a_set_is_accepted_in_any_order(self) -> None:
        def apply(hint: object, correct: Callable[[Any], object], value: object) -> Any:
            namespace = {"__post_init__": lambda self: setattr(self, "v", correct(self.v))}
            cls = make_dataclass("Tags", [("v", hint)], namespace=namespace)
            return validated(cls, writ.marshal(unchecked(cls, v=value))).v

        numbers, lists = Annotated[list[int], 1], Annotated[dict[str, list[int]], 1, writ.AsJson]
        unstable = 0
        for sent in map(list, itertools.product(range(0, 32, 4), repeat=3)):  # their hashes collide
            unstable += list(set(sent)) != list(set(list(set(sent))))
            self.assertCountEqual(apply(numbers, lambda v: list(set(v)), sent), set(sent))
            self.assertCountEqual(apply(lists, lambda v: {"k": list(set(v["k"]))}, {"k": sent})["k"], set(sent))
        self.assertGreater(unstable, 0)
        for correct in lambda v: v[::-1], lambda v: v[1:], lambda v: [n + 1 for n in set(v)]:
            self.assertRaises(writ.Invalid, apply, numbers, correct, [1, 2, 3])

    def test_a_running_command_is_never_refused(self) -> None:
        cls = offers()[2]
        with warnings.catch_warnings(action="error"), self.assertLogs("writ") as logs:
            for _ in range(2):
                self.assertEqual(
                    reapproved(unchecked(cls, percent=900, title="&")), unchecked(cls, percent=50, title="&")
                )
        self.assertEqual(["title stays as it was sent" in line for line in logs.output], [True])

    def test_a_timer_keeps_its_values(self) -> None:
        app, put, cls = offers()
        world = World(app)
        world.call(put, "a", cls(later=True))
        world.advance(timedelta(seconds=2))
        self.assertEqual(world.get(put.kind, "a").data, "800 ")

    def test_reading(self) -> None:
        for stored in {"percent": "900"}, {"@type": "Offer", "value": "CIQH"}:
            self.assertEqual(writ.decode(offers()[2], stored).percent, 900)
