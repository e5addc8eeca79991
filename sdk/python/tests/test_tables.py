"""Tests what tables, World and oversized messages cost, by counting steps and round trips."""

import io
import random
import unittest
from datetime import timedelta
from unittest import mock

import conformance as c
import writ
from writ import _link, _retry, _spans, testing
from writ._codec import marshal

app = writ.App("tables.v1")
box = app.kind("box", c.Box)
items = box.table("items", c.Item)
scripts = []


@box.command
def scripted(ctx: writ.Context, b: c.Box, cmd: c.Ring) -> c.Box:
    scripts[-1](ctx)
    return b


def page(keys, start=None, end=None):
    entries = [{"key": key.encode(), "value": {"data": marshal(c.Item(key, 1))}} for key in keys]
    bounds = {name: key.encode() for name, key in (("from", start), ("to", end)) if key is not None}
    return {"table": "items", "entries": entries, **bounds}


def run(script, *pages):
    scripts.append(script)
    step = {"handler": "command", "message": {"type": writ._schema.full_name(c.Ring, app.name)}}
    return app._run_task({"kind": "box", "id": "a", "pages": list(pages), "steps": [step]})[0]


class Tables(unittest.TestCase):
    def test_get_many_asks_once(self):
        found = []

        def script(ctx):
            items.put(ctx, "own", c.Item("own", 1))
            found.extend(items.get_many(ctx, iter(["x", "b", "own", "m", "x", "c"])))

        overlapping = page("b", "b", "c"), page("b", "a", "d")  # as a node of 0.13.0 sends them
        self.assertEqual(run(script, *overlapping), {"need": {"table": "items", "from": b"m", "keys": [b"x", b"m"]}})
        run(script, page("x", "m"), *overlapping)
        self.assertEqual(found, ["x", "b", "own"])
        self.assertIn("list of keys", run(lambda ctx: items.get_many(ctx, "ab"))["error"])

    def test_taking_from_either_end_is_linear(self):
        keys = [f"{i:04}" for i in range(500)]
        for reverse, method in ((False, "after"), (True, "before")):
            taken = []

            def script(ctx, reverse=reverse, taken=taken):
                while first := next(items.range(ctx, reverse=reverse), None):
                    taken.append(first[0])
                    items.delete(ctx, first[0])

            with mock.patch.object(
                _spans.Gaps, method, autospec=True, side_effect=getattr(_spans.Gaps, method)
            ) as step:
                run(script, page(keys))
            self.assertEqual(taken, sorted(keys, reverse=reverse))
            self.assertLess(step.call_count, 5 * len(keys))

    def test_ranges_match_a_set(self):
        draw = random.Random(seed := random.getrandbits(32))

        def script(ctx):
            model = set("bdfhj")
            for _ in range(1000):
                key, start, end = draw.choices("abcdefghijk", k=3)
                model.add(key) if draw.random() < 0.3 else model.discard(key)
                items.put(ctx, key, c.Item(key, 1)) if key in model else items.delete(ctx, key)
                reverse = draw.random() < 0.5
                got = [key for key, _ in items.range(ctx, start, end, reverse=reverse)]
                self.assertEqual(got, sorted((key for key in model if start <= key < end), reverse=reverse))

        self.assertIsNone(run(script, page("fhj", "e"), page("bd", "", "e")).get("error"), f"seed {seed}")


class Timers(unittest.TestCase):
    def test_a_firing_looks_at_few_timers(self):
        w, count = testing.World(c.app), 200
        for i in range(count):
            w.call(c.remind, str(i), c.Remind("bell", 9000))
            w.call(c.remind, str(i), c.Remind("bell", 1 + i))
        w.call(c.remind, "0", c.Remind("bell", 0))
        with mock.patch.object(testing, "heappop", side_effect=testing.heappop) as pop:
            w.advance(timedelta(seconds=10))
        self.assertEqual(pop.call_count, 2 * count)
        self.assertEqual([w.get(c.box, str(i)).notes for i in range(count)], [[]] + [["timer bell"]] * (count - 1))


class Limits(unittest.TestCase):
    def sent(self, result):
        return _link.read_frame(io.BytesIO(_link.encode_results([[result]], True)))["results"][0][0]

    def test_an_oversized_result_is_measured(self):
        with self.assertLogs("writ"):
            result = self.sent({"entries": [{"table": "t", "key": b"%d" % i} for i in range(100_000)]})
        self.assertEqual(result["too_large"]["entities.Entries"], 100_000)

    def test_commas_in_a_string_count_for_nothing(self):
        self.assertIn("logs", self.sent({"logs": [{"message": '",' * 300_000}]}))

    def test_a_long_head_is_not_executed(self):
        client = writ.Client(["http://127.0.0.1:1"])  # nothing is sent
        with self.assertRaisesRegex(writ.NotExecutedError, "TOO_LARGE.*65536"):
            client.submit("box", "a" * 100_000, "Add", {})
        cluster = _retry.Cluster(["http://127.0.0.1:1"], None, None, None)
        call = _retry.Call(cluster, _retry.Request("POST", "/", lambda *_: None, key="k"), 60)
        with self.assertRaisesRegex(writ.NotExecutedError, "TOO_LARGE"):
            list(call.refused(_retry.Response(431, None, b"")))
