"""A command is sent to one tenant, whatever becomes of its token. A server plays the node's answers."""

import asyncio
import json
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import writ

EXECUTED = 200, {"executed": "yes", "replayed": False}
LOST, UNAVAILABLE = (0, None), (503, None)


def named(tenant, status=200):
    return status, {"tenant": tenant}, tenant


def moved(expected, tenant):
    metadata = {"tenant": tenant, "expected_tenant": expected}
    return 403, {"reason": "DENIED", "executed": "unknown", "metadata": metadata}, tenant


class Node(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.seen.append("lookup" if self.path == "/v1/" else self.headers.get("Writ-Expected-Tenant"))
        status, body, *tenant = self.server.answers.pop(0)
        if status:
            self.send_response_only(status)
            for name in tenant:
                self.send_header("Writ-Tenant", name)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    do_POST = do_GET


class Blocking(unittest.TestCase):
    client, finish = writ.Client, staticmethod(lambda result: result)

    def send(self, answers, commands=1, token="token", **options):
        """Returns the class of the last command's result, and the tenant that each request has expected."""
        with ThreadingHTTPServer(("127.0.0.1", 0), Node) as server:
            server.seen, server.answers = [], list(answers)
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            client = self.client([f"http://127.0.0.1:{server.server_port}"], token=token, **options)
            try:
                for _ in range(commands):
                    result = self.finish(client.submit("k", "i", "C"))
            except writ.WritError as error:
                result = error
            finally:
                server.shutdown()
        return type(result), server.seen

    def test_the_tenant_is_looked_up_once(self):
        for status in 200, 404:
            self.assertEqual(
                self.send([named("a", status), EXECUTED, EXECUTED], 2), (writ.Outcome, ["lookup", "a", "a"])
            )

    def test_a_first_command_whose_answer_is_lost_stays_in_its_tenant(self):
        self.assertEqual(
            self.send([named("a"), LOST, moved("a", "b")]), (writ.OutcomeUnknownError, ["lookup", "a", "a"])
        )

    def test_a_command_that_is_not_in_doubt_follows_its_token(self):
        self.assertEqual(self.send([named("a"), moved("a", "b"), EXECUTED]), (writ.Outcome, ["lookup", "a", "b"]))

    def test_a_failed_lookup_is_retried_and_leaves_no_doubt(self):
        invalid = 400, {"reason": "INVALID", "executed": "no"}
        seen = ["lookup", "lookup", "lookup", "a"]
        self.assertEqual(self.send([LOST, UNAVAILABLE, named("a"), invalid]), (writ.NotExecutedError, seen))
        self.assertEqual(self.send([LOST, (401, None)]), (writ.NotExecutedError, ["lookup", "lookup"]))

    def test_a_proxy_may_refuse_the_lookup(self):
        answers = [(403, None), (*EXECUTED, "a"), EXECUTED]
        self.assertEqual(self.send(answers, 2), (writ.Outcome, ["lookup", None, "a"]))

    def test_no_lookup_without_a_token_or_with_a_named_tenant(self):
        self.assertEqual(self.send([EXECUTED], token=None), (writ.Outcome, [None]))
        self.assertEqual(self.send([LOST, EXECUTED], tenant="a"), (writ.Outcome, [None, None]))


class Async(Blocking):
    client, finish = writ.AsyncClient, staticmethod(asyncio.run)
