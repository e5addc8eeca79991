"""Tests that the library takes what Python programs usually write, and names the fix if it cannot."""

import os
import unittest
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated
from unittest import mock

import writ
from writ.testing import World


@dataclass
class Count:
    n: Annotated[int, 1] = 0


@dataclass
class Maps:
    plain: Annotated[dict[str, int], 1]
    frozen: Annotated[frozendict[str, Count], 2] = frozendict()
    free: Annotated[dict[str, writ.Json] | None, 3, writ.AsJson] = None

    def __post_init__(self):
        pass  # makes the validators run


class Case(unittest.TestCase):
    def setUp(self):
        self.app = writ.App("fit.v1")
        self.kind = self.app.kind("count", Count)


class Replies(Case):
    def test_none_is_an_empty_reply(self):
        sink = self.kind.sink("log", Count, writ.Empty)

        @self.kind.command
        def add(c: writ.Context, s: Count, cmd: Count) -> None:
            sink.emit(c, c.id, cmd)
            return cmd.n if cmd.n > 5 else None

        @self.kind.command_with(at_least_once=True)
        def touch(c: writ.Context, s: Count, cmd: Maps) -> writ.Empty:
            pass

        @sink.on_answer
        def logged(c: writ.Context, s: Count, answer: writ.Answer[Count, writ.Empty]) -> None:
            s.n += answer.request.n

        world = World(self.app)
        world.answer(sink, lambda _: None)
        self.assertEqual([world.call(add, "a", Count(2)), world.call(touch, "a", Maps({}))], [writ.Empty()] * 2)
        world.quiesce()
        self.assertEqual(world.get(self.kind, "a"), Count(2))
        self.assertRaisesRegex(AssertionError, "add returned a int: annotate", world.call, add, "a", Count(6))

    def test_none_is_no_other_reply(self):
        @self.kind.command
        def forget(c: writ.Context, s: Count, cmd: Count) -> Count:
            pass

        self.assertRaisesRegex(AssertionError, "expected a Count", World(self.app).call, forget, "a", Count())

    def test_world_runs_no_saga(self):
        @self.kind.saga()
        def flow(c: writ.Context, s: Count, cmd: Maps) -> writ.Next[None]:
            return flow.finish(None)

        @self.kind.command
        def ask(c: writ.Context, s: Count, cmd: Count) -> Count:
            s.n = 1 + flow.running(c)
            return s

        self.assertEqual(World(self.app).call(ask, "a", Count()).n, 1)


class FrozenDicts(Case):
    def test_fields(self):
        maps = self.app.kind("maps", Maps)

        @maps.command
        def merge(c: writ.Context, s: Maps, cmd: Maps) -> Maps:
            s.plain, s.frozen, s.free = frozendict(cmd.plain), s.frozen | cmd.frozen, frozendict(cmd.free)
            return s

        world = World(self.app)
        self.assertIs(type(world.get(maps, "a").frozen), frozendict)
        for key in "ab":
            sent = Maps(frozendict(x=1), frozendict({key: Count(2)}), frozendict(deep=frozendict(n=[1])))
            state = world.call(merge, "a", sent)
        self.assertEqual(state, Maps({"x": 1}, {"a": Count(2), "b": Count(2)}, {"deep": {"n": [1]}}))
        self.assertEqual((type(state.plain), type(state.frozen)), (dict, frozendict))
        self.assertEqual(writ.marshal(sent), writ.marshal(Maps({"x": 1}, {"b": Count(2)}, {"deep": {"n": [1]}})))
        self.assertIs(type(writ.decode(Maps, {"frozen": {"a": {"n": "2"}}}).frozen), frozendict)

    def test_settings(self):
        self.kind.sink("log", Count, Count, frozendict(worker=frozendict(key_window="1h")))
        self.assertIn(r"{\"worker\": {\"key_window\": \"1h\"}}", self.app.manifest())


class Address(unittest.TestCase):
    def test_writ_url(self):
        for cls in (writ.Client, writ.AsyncClient):
            with mock.patch.dict(os.environ, WRIT_URL="http://a.test:1, http://b.test:2"):
                self.assertEqual([node.port for node in cls()._cluster.nodes], [1, 2])
                self.assertEqual([node.port for node in cls(["http://c.test:3"])._cluster.nodes], [3])
                self.assertRaises(ValueError, cls, [])
            with mock.patch.dict(os.environ, clear=True):
                self.assertRaisesRegex(ValueError, "WRIT_URL", cls)


class Messages(Case):
    def test_settings(self):
        for settings, advice in [
            ({"worker": {"keywindow": "24h"}}, "worker.keywindow: write key_window"),
            ({"http": {"colour": 1}}, "use one of url, "),
            ({"wroker": {}}, "write worker"),
            ({"concurency": 4}, "write concurrency"),
            ({"key_window": "24h"}, '{"worker": {"key_window"'),
            ({"worker": {"key_window": timedelta(days=1)}}, 'key_window is a timedelta: write it as "24h"'),
        ]:
            with self.subTest(advice), self.assertRaisesRegex((TypeError, ValueError), advice):
                self.kind.sink("log", Count, Count, settings)
        self.kind.sink("own", Count, Count, {"pubsub": {"anything": 1}, "rate": 5})
        with self.assertRaisesRegex(TypeError, 'write it as "90s"'):
            writ.Source("bank", {"webhook": {"retry_horizon": timedelta(seconds=90)}}).route("paid")

    def test_handlers(self):
        def total(c: writ.Context, s: Count, cmd: Count) -> int:
            return s.n

        def add(c: writ.Context, s: Count, cmd: Count) -> None:
            pass

        self.assertRaisesRegex(TypeError, r"command_with\(private=True\)", self.kind.command, private=True)
        for declare in (self.kind.command, self.kind.query):
            self.assertRaisesRegex(TypeError, "the handler total returns int, .*: return None, or", declare, total)
        self.kind.command(add)
        self.assertRaisesRegex(ValueError, "declare a second class", self.kind.command, add)

    def test_default(self):
        @dataclass
        class Zone:
            name: Annotated[str, 1] = "UTC"

        advice = r"Zone.name: .*'UTC': declare str \| None = None, .* apply the default in the handler$"
        self.assertRaisesRegex(TypeError, advice, self.app.kind, "zone", Zone)
