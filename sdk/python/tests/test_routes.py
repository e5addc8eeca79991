"""Calls go to their entity's leader. Servers play the nodes, and test/sdk repeats this with real ones."""

import asyncio
import json
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

import writ
from writ import _routes
from writ._xxhash import entity_hash, xxhash64

from .test_batch import Use, refusal, use, uses
from .test_threads import until

OUTCOME = {"executed": "yes", "replayed": False, "reply": {}}
NAMES = ["n0", "n1", "n2"]


def leader_of(id: str) -> int:
    return entity_hash("shop", "meter", id) * len(NAMES) >> 64


IDS = [next(id for id, _ in uses(100) if leader_of(id) == node) for node in range(3)]
"""An entity of each node."""


class HashTest(unittest.TestCase):
    def test_values_of_go(self) -> None:
        values = json.loads((Path(__file__).parents[2] / "testdata/hashes.json").read_bytes())
        for size, want in enumerate(values["prefixes"]):
            self.assertEqual(f"{xxhash64(bytes(range(255, 255 - size, -1))):x}", want, size)
        for *names, want in values["entities"]:
            self.assertEqual(f"{entity_hash(*names):x}", want, names)


class Node(BaseHTTPRequestHandler):
    """The first segment of the path is the number of the address."""

    server: Any

    def do_GET(self) -> None:
        test, address = self.server.test, int(self.path[1])
        if not self.path.endswith(":routes"):
            test.arrivals.append(("", address))
            return self.respond(200, {"state": {}, "version": 1})
        test.lookups.append(address)
        self.respond(*test.routes(address))

    def do_POST(self) -> None:
        test, address = self.server.test, int(self.path[1])
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path.endswith(":batch"):
            ids = [json.loads(line)["id"] for line in body.splitlines()]
            test.arrivals += [(id, address) for id in ids]
            lines = [{"line": n, **test.answer(address)} for n, _ in enumerate(ids, 1)]
            return self.respond(200, *lines, content_type="application/x-ndjson")
        test.arrivals.append((self.path.split("/")[4], address))
        if answer := test.answer(address):
            self.respond(200 if answer is OUTCOME else 503, answer)

    def respond(self, status: int, *bodies: object, content_type: str = "application/json") -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()
        self.wfile.write(b"".join(json.dumps(body).encode() + b"\n" for body in bodies))


class SyncRoutesTest(unittest.TestCase):
    client_class: Any = writ.Client

    def setUp(self) -> None:
        server: Any = ThreadingHTTPServer(("127.0.0.1", 0), Node)
        server.test = self
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.urls = [f"http://127.0.0.1:{server.server_port}/{address}" for address in range(4)]
        self.lookups: list[int] = []
        self.arrivals: list[tuple[str, int]] = []
        self.answer: Any = lambda _: OUTCOME
        self.routes: Any = lambda address: (200, {"node": NAMES[address], "tenant": "shop", "leaders": NAMES})
        self.thaw = threading.Event()
        self.addCleanup(self.thaw.set)
        self.client = self.client_class(self.urls[:3])

    def finish(self, result: Any) -> Any:
        return result

    def path_of(self, id: str) -> list[int]:
        """Makes a call, and returns the addresses that its attempts have reached."""
        self.arrivals = []
        self.finish(self.client.submit("meter", id, "Use"))
        return [address for _, address in self.arrivals]

    def is_direct(self) -> bool:
        return [self.path_of(id) for id in IDS] == [[0], [1], [2]]

    def learn(self) -> None:
        """Returns once the first lookups have ended."""
        with patch.object(_routes, "_LOOKUP_CALLS", 0):
            self.path_of(IDS[0])
        until(lambda: all(address.name for address in self.client._cluster.routes._addresses))

    def ask_often(self) -> None:
        self.enterContext(patch.multiple(_routes, _LOOKUP_PAUSE=0, _LOOKUP_CALLS=0))

    def test_calls_and_batches_go_to_the_leaders(self) -> None:
        self.learn()
        self.arrivals, everyone = [], threading.Barrier(3)
        self.answer = lambda _: everyone.wait(60) >= 0 and OUTCOME  # the three batches must run at the same time
        self.finish(self.client.call_many(use, [(id, Use()) for id in IDS]))
        self.assertCountEqual(self.arrivals, zip(IDS, range(3)))

    def test_a_part_with_some_outcomes_lets_the_next_one_follow(self) -> None:
        self.learn()
        self.answer = lambda address: refusal("INVALID") if address == leader_of("m0") else OUTCOME
        with self.assertRaises(writ.BatchError) as raised:
            self.finish(self.client.call_many(use, uses(1100)))
        self.assertEqual([*raised.exception.errors], [i for i in range(1100) if leader_of(f"m{i}") == leader_of("m0")])

    def test_one_address_is_not_asked(self) -> None:
        self.client = self.client_class(self.urls[:1])
        self.ask_often()
        for _ in range(10):
            self.is_direct()
        self.assertEqual(self.lookups, [])

    def test_a_client_with_few_calls_opens_no_further_connection(self) -> None:
        for _ in range(_routes._LOOKUP_CALLS - 1):
            self.path_of(IDS[0])
        self.assertEqual(self.lookups, [])
        until(self.is_direct)

    def test_stale_reads_stay_with_one_replica(self) -> None:
        self.learn()
        replica = self.client._cluster.preferred
        for id in IDS:
            self.path_of(id)
            self.finish(self.client.read("meter", id, stale=True))
            self.assertEqual([address for _, address in self.arrivals], [leader_of(id), replica])

    def test_no_call_waits_for_a_lookup(self) -> None:
        self.ask_often()
        self.routes = lambda _: self.thaw.wait() and (503, {})
        self.assertEqual(len(self.path_of(IDS[0])), 1)
        until(lambda: len(self.lookups) == 3)

    def test_an_old_node_is_asked_once(self) -> None:
        self.ask_often()
        routes = self.routes
        self.routes = lambda address: (404, refusal("INVALID")) if address == 0 else routes(address)
        until(lambda: self.path_of(IDS[0]) and len(self.lookups) > 10)
        self.assertEqual(self.lookups.count(0), 1)
        self.assertEqual([self.path_of(id) for id in IDS[1:]], [[1], [2]])

    def test_only_overload_and_a_deferred_reply_stay_with_the_leader(self) -> None:
        pending = refusal("OUTCOME_UNKNOWN", "unknown", metadata={"pending_until": "later"})
        self.learn()
        for first, path in (refusal("OVERLOADED"), [1, 1]), (pending, [1, 1]), (refusal("NOT_YET"), [1, 2]):
            self.answer = lambda _: first if len(self.arrivals) == 1 else OUTCOME
            self.assertEqual(self.path_of(IDS[1]), path, first)
            self.answer = lambda _: OUTCOME
            self.assertTrue(self.is_direct(), first)

    def test_a_failure_drops_the_routes(self) -> None:
        for failure in refusal("NOT_EXECUTED"), None:
            self.client, self.answer = self.client_class(self.urls[:3]), lambda _: OUTCOME
            with patch.object(_routes, "_LOOKUP_PAUSE", 3600):
                self.learn()
                self.answer = lambda address: failure if address == 1 else OUTCOME
                self.assertEqual([self.path_of(id) for id in (IDS[1], *IDS)], [[1, 2], [2], [2], [2]], failure)

    def test_a_failed_leader_is_used_again_once_it_answers(self) -> None:
        self.ask_often()
        self.learn()
        self.answer = lambda address: None if address == 1 else OUTCOME
        self.path_of(IDS[1])
        self.answer = lambda _: OUTCOME
        until(self.is_direct)

    def test_a_silent_leader_is_avoided(self) -> None:
        self.enterContext(patch.multiple(_routes, _LOOKUP_PAUSE=3600, _SILENCE=0))
        self.learn()
        self.arrivals, self.answer = [], lambda address: (address != 1 or self.thaw.wait()) and OUTCOME
        with ThreadPoolExecutor() as pool:
            pool.submit(lambda: self.finish(self.client.submit("meter", IDS[1], "Use")))
            until(lambda: self.arrivals)
            path = self.path_of(IDS[1])
            self.thaw.set()
        self.assertEqual(path, [2])
        self.assertTrue(self.is_direct())

    def test_a_balancer_leads_nothing(self) -> None:
        self.ask_often()
        routes = self.routes
        self.routes = lambda address: routes(self.lookups.count(3) % 3 if address == 3 else address)
        self.client = self.client_class(self.urls)
        until(lambda: self.path_of(IDS[0]) and self.lookups.count(3) > 2)
        until(lambda: self.assertTrue(self.is_direct()) or self.lookups.count(3) > 6)


class AsyncRoutesTest(SyncRoutesTest):
    client_class = writ.AsyncClient

    def finish(self, result: Any) -> Any:
        return asyncio.run(result)
