"""call_many retries only the commands that need it. A server plays the answers that a node gives only by chance."""

import asyncio
import itertools
import json
import pickle
import threading
import time
import unittest
from dataclasses import dataclass
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Annotated
from unittest import mock

import writ


@dataclass
class Use:
    n: Annotated[int, 1] = 0
    note: Annotated[str, 2] = ""


meters = writ.App("batch.v1").kind("meter", Use)


@meters.command
def use(c: writ.Context, s: Use, cmd: Use) -> Use:
    return cmd


def refusal(reason, executed="no", **more):
    return {"executed": executed, "reason": reason, **more}


EXECUTED, NO_LINE = {"executed": "yes"}, None
OLD_NODE = 404, refusal("INVALID", detail="there is nothing at this path: …; GET /v1/openapi.json lists all calls")


class Node(BaseHTTPRequestHandler):
    """server.answer gets a request's number and lines. It returns their answers, or a status and a body."""

    def do_GET(self):
        self.respond(200, "application/json", [{}])

    def do_POST(self):
        lines = [json.loads(line) for line in self.rfile.read(int(self.headers["Content-Length"])).splitlines()]
        self.server.seen.append(lines)
        self.server.headers.append(self.headers)
        answers = self.server.answer(len(self.server.seen), lines)
        if isinstance(answers, tuple):
            self.respond(answers[0], "application/json", answers[1:])
            return
        bodies = [
            {"line": number, "id": line["id"], "key": line["key"], "reply": line["command"], **answer}
            for number, (line, answer) in enumerate(zip(lines, answers), 1)
            if answer
        ]
        self.respond(200, "application/x-ndjson", reversed(bodies))

    def respond(self, status, content_type, bodies):
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Writ-Tenant", "a")
        self.end_headers()
        self.wfile.write(b"".join(json.dumps(body).encode() + b"\n" for body in bodies))


def uses(count, note=""):
    return ((f"m{i}", Use(i, note)) for i in range(count))


def execute(_, lines):
    return [EXECUTED] * len(lines)


class Blocking(unittest.TestCase):
    client, finish = writ.Client, staticmethod(lambda result: result)

    def send(self, items, *rounds, answer=execute, nodes=1, **options):
        """Returns the results. rounds answer the first requests, and answer does the rest."""
        with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
            self.seen, self.headers = server.seen, server.headers = [], []
            server.answer = lambda n, lines: rounds[n - 1] if n <= len(rounds) else answer(n, lines)
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            client = self.client([f"http://127.0.0.1:{server.server_port}/{n}" for n in range(nodes)], **options)
            try:
                return self.finish(client.call_many(use, items))
            except writ.BatchError as error:
                self.error = error
                return error.results
            finally:
                server.shutdown()

    def assertResults(self, results, *expected):
        names = [f"{type(r).__name__} {r.reason}".strip() if isinstance(r, Exception) else r.n for r in results]
        self.assertEqual(names, list(expected))

    def sizes(self):
        return [len(lines) for lines in self.seen]

    def test_a_long_input_is_split_and_keeps_its_order(self):
        self.assertResults(self.send(uses(2500)), *range(2500))
        self.assertEqual(self.sizes(), [1000, 1000, 500])
        self.assertResults(self.send(uses(3, "x" * 200_000)), 0, 1, 2)
        self.assertEqual(self.sizes(), [1, 1, 1])
        self.assertEqual((self.send([]), self.seen), ([], []))

    def test_items_have_the_arguments_of_call(self):
        at = datetime(2027, 1, 5, tzinfo=UTC)
        self.send([writ.BatchItem('"é', Use(1), "k", at, 0), ("b", Use("5"), "l", at)])
        shared = {"kind": "meter", "issued_at": "2027-01-05T00:00:00Z"}
        binary = {"encoding": "protobuf", "command": {"@type": "Use", "value": "CAE="}}
        text = {"command": {"@type": "Use", "n": "5", "note": ""}}
        expected = [
            shared | binary | {"id": '"é', "key": "k", "if_version": 0},
            shared | text | {"id": "b", "key": "l"},
        ]
        self.assertEqual(self.seen, [expected])

    def test_bad_input_sends_nothing(self):
        for bad in "ab", ("", Use()), ("a", Use(), 5), ("a", Use(), "k", datetime(2027, 1, 5)), ("\ud800", Use()):
            with self.assertRaisesRegex((TypeError, ValueError), "") as raised:
                self.send([*uses(1500), bad])
            self.assertIn("item 1500", f"{raised.exception} {getattr(raised.exception, '__notes__', '')}")
            self.assertEqual(self.seen, [])
        with self.assertRaisesRegex(ValueError, "itertools.batched"):
            self.send(itertools.repeat(("a", Use())))

    def test_only_commands_without_an_outcome_are_repeated_unchanged(self):
        first = [EXECUTED, NO_LINE, refusal("NOT_EXECUTED"), refusal("FULL", rejected=True), refusal("INVALID")]
        results = self.send(uses(5), first)
        self.assertResults(results, 0, 1, 2, "RejectedError FULL", "NotExecutedError INVALID")
        self.assertEqual(self.seen[1:], [self.seen[0][1:3]])
        self.assertEqual((list(self.error.errors), results[4].key), ([3, 4], self.seen[0][4]["key"]))
        self.assertEqual(results[4].issued_at, datetime.fromisoformat(self.seen[0][4]["issued_at"]))
        self.assertEqual(list(pickle.loads(pickle.dumps(self.error)).errors), [3, 4])

    def test_doubt_is_each_commands_own(self):
        first = [NO_LINE, refusal("OUTCOME_UNKNOWN", "unknown"), refusal("NOT_EXECUTED")]
        expected = "OutcomeUnknownError DENIED", "OutcomeUnknownError DENIED", "NotExecutedError DENIED"
        for second in [refusal("DENIED")] * 3, (403, refusal("DENIED")):
            self.assertResults(self.send(uses(3), first, second), *expected)

    def test_an_answer_that_is_not_the_commands_is_not_believed(self):
        for wrong in [EXECUTED | {"key": "other"}], [EXECUTED | {"line": 2}], [{"executed": "no"}], (200, EXECUTED):
            results = self.send(uses(1), wrong, [refusal("INVALID")])
            self.assertIsInstance(results[0], writ.OutcomeUnknownError)
        results = self.send(uses(2), [EXECUTED | {"reply": {"n": "x"}}, EXECUTED])
        self.assertResults(results, "OutcomeUnknownError UNREADABLE_REPLY", 1)

    def test_each_command_waits_for_its_own_delay(self):
        began = time.monotonic()
        first = [refusal("NOT_YET", retry_after=2), refusal("NOT_YET"), refusal("NOT_YET", retry_after=100)]
        self.assertResults(self.send(uses(3), first), 0, 1, "NotExecutedError NOT_YET")
        self.assertGreaterEqual(time.monotonic() - began, 2)
        self.assertEqual([[line["id"] for line in lines] for lines in self.seen[1:]], [["m1"], ["m0"]])

    @mock.patch("writ._budget.PER_SECOND", 0)
    def test_each_retry_after_overload_takes_a_token(self):
        self.assertResults(self.send(uses(350), [refusal("OVERLOADED")] * 350), *range(350))
        self.assertEqual(self.sizes(), [350, 100, 100, 100, 50])
        results = self.send(uses(1500), answer=lambda _, lines: [refusal("OVERLOADED")] * len(lines), timeout=2)
        self.assertResults(results, *["NotExecutedError OVERLOADED"] * 1500)
        self.assertEqual((self.sizes(), results[-1].attempts), ([1000, 100], 0))

    def test_a_request_that_is_too_large_is_halved(self):
        def answer(n, lines):
            return (413, "a proxy's page") if len(json.dumps(lines)) > 2000 else execute(n, lines)

        results = self.send([("big", Use(0, "x" * 2000)), *uses(30)], answer=answer)
        self.assertResults(results, "NotExecutedError TOO_LARGE", *range(30))

    def test_a_node_without_the_route_is_passed_over(self):
        self.assertResults(self.send(uses(1), OLD_NODE, nodes=2), 0)
        self.assertResults(self.send(uses(1), OLD_NODE, OLD_NODE, nodes=2), "NotExecutedError NOT_EXECUTED")
        self.assertIn("upgrade all nodes", str(self.error))

    def test_a_token_that_ends_within_a_request_is_renewed(self):
        ended = refusal("UNAUTHENTICATED")
        results = self.send(uses(2), [EXECUTED, ended], (401, ended), token=lambda: f"token-{len(self.seen)}")
        self.assertResults(results, 0, 1)
        self.assertEqual(self.headers[-1]["Authorization"], "Bearer token-2")

    def test_only_commands_that_are_not_in_doubt_follow_their_token(self):
        moved = refusal("DENIED", "unknown", metadata={"tenant": "b", "expected_tenant": "a"})
        self.assertResults(self.send(uses(1), [moved], (403, moved), token="t"), 0)
        self.assertEqual([h["Writ-Expected-Tenant"] for h in self.headers], ["a", "a", "b"])
        results = self.send(uses(2), [NO_LINE, moved], (403, moved), token="t")
        self.assertResults(results, "OutcomeUnknownError DENIED", "NotExecutedError DENIED")


class Async(Blocking):
    client, finish = writ.AsyncClient, staticmethod(asyncio.run)
