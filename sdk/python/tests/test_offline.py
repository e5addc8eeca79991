"""Tests that need no node: the test kit, and the asyncio client's HTTP reader on damaged responses."""

import asyncio
import pickle
import random
import socket
import unittest
from datetime import timedelta

import conformance as c
import writ
from writ import _requests, _retry, _streams
from writ.testing import World


class WorldTest(unittest.TestCase):
    def test_features(self):
        w = World(c.app)
        w.call(c.put, "a", c.Put([c.Item("z", 1), c.Item("b", 2), c.Item("c", 4)]))
        w.call(c.put, "a", c.Put([c.Item("c", -4)]))
        self.assertEqual(w.ask(c.summed, "a", c.Sum("", "")), c.Total(2, 3))
        self.assertEqual(w.call(c.wait, "a", c.Wait(1000, echo=True)).label, "echo")
        with self.assertRaisesRegex(writ.RejectedError, "LATE"):
            w.call(c.wait, "a", c.Wait(1000, echo=False))
        w.answer(c.processor, lambda charge: c.Receipt("r"))
        w.call(c.charge, "b", c.Charge(1))
        w.call(c.remind, "b", c.Remind("bell", 2000))
        w.advance(timedelta(seconds=1))
        self.assertEqual(w.get(c.box, "b").notes, ["paid 1 r"])
        w.advance(timedelta(seconds=1))
        self.assertEqual(w.get(c.box, "b").notes, ["paid 1 r", "timer bell"])

    def test_tables_match_a_dict(self):
        app, r = writ.App("model.v1"), random.Random(1)
        box = app.kind("box", c.Box)
        table = box.table("items", c.Item)

        @box.command
        def change(ctx: writ.Context, b: c.Box, cmd: c.Put) -> c.Box:
            model = {key: item.n for key, item in table.range(ctx)}
            self.assertEqual(sum(model.values()), b.total)
            for item in cmd.items:
                model[item.key] = item.n
                table.put(ctx, item.key, item) if item.n else table.delete(ctx, item.key)
                want = sorted(e for e in model.items() if e[1])
                self.assertEqual([(k, v.n) for k, v in table.range(ctx)], want)
                self.assertEqual([(k, v.n) for k, v in table.range(ctx, reverse=True)], want[::-1])
            b.total = sum(model.values())
            return b

        w = World(app)
        for _ in range(20):
            w.call(change, "a", c.Put([c.Item("k" * r.randrange(12), r.randrange(3)) for _ in range(6)]))

    def test_side_effects_are_found(self):
        app, calls = writ.App("impure.v1"), []

        @app.kind("box", c.Box).command
        def count(_: writ.Context, b: c.Box, cmd: c.Ring) -> c.Added:
            calls.append(1)
            return c.Added(len(calls))

        with self.assertRaisesRegex(AssertionError, "depends on more"):
            World(app).call(count, "a", c.Ring())


class ReaderTest(unittest.IsolatedAsyncioTestCase):
    async def exchange(self, response):
        cluster = _retry.Cluster(["http://localhost:1"], None, None, None)
        call = _retry.Call(cluster, _requests.read("k", "i", None, False), 60)
        ours, theirs = socket.socketpair()
        with theirs:
            theirs.sendall(response)
            theirs.shutdown(socket.SHUT_WR)
            connection = _streams.Connection(cluster.nodes[0], *await asyncio.open_connection(sock=ours))
            try:
                return (await connection.exchange(call, 60)).body
            except _retry.TransportError as error:
                self.assertNotIsInstance(error.__cause__, asyncio.TimeoutError, response)
            finally:
                connection.close()

    async def test_damaged_responses(self):
        asyncio.get_running_loop().set_debug(False)
        r = random.Random(1)
        for whole in (
            b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n",
        ):
            self.assertEqual(await self.exchange(whole), b"hello")
            for size in range(len(whole)):
                self.assertIn(await self.exchange(whole[:size]), (None, b"hello"), whole[:size])
            for _ in range(200):
                damaged = bytearray(whole)
                damaged[r.randrange(len(whole))] = r.choice(b"-0f9\r\n :;\xff\0")
                await self.exchange(damaged)


class SinkCallTest(unittest.TestCase):
    def test_the_notice_is_not_part_of_the_data(self):
        call = writ.SinkCall("key", attempt=2)
        call.unwanted.set()
        for copy in (writ.SinkCall(**vars(call)), pickle.loads(pickle.dumps(call))):
            self.assertEqual((copy, copy.unwanted.is_set(), call.unwanted.is_set()), (call, False, True))
