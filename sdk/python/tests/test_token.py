"""Tests how a client loads and replaces its token, against a server that accepts only some."""

import asyncio
import itertools
import json
import os
import ssl
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from queue import SimpleQueue
from unittest import mock

import writ
from writ import _app, _connections, _retry, _token


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        self.server.seen.append(token)
        refusal = {"reason": "UNAUTHENTICATED", "executed": "no"}
        self.send_response_only(200 if token in self.server.valid else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"count": 1} if token in self.server.valid else refusal).encode())


class TokenTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.file = Path(directory.name, "token")
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.seen, self.server.valid = [], {"first"}
        threading.Thread(target=self.server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.nodes = [f"http://127.0.0.1:{self.server.server_port}"]

    @mock.patch.object(_token, "_INTERVAL", 3600)
    def test_a_refused_token_is_replaced_at_once(self):
        self.file.write_bytes(b"\xef\xbb\xbffirst\r\n")
        blocking = writ.Client(self.nodes, token_file=self.file)
        concurrent = writ.AsyncClient(self.nodes, token=lambda: self.file.read_text("utf-8-sig"))
        for token in ("first", "x" * (16 << 10)):
            self.file.write_text(token)
            self.server.valid = {token}
            self.assertEqual((blocking.count("k"), asyncio.run(concurrent.count("k"))), (1, 1))
        self.assertEqual([len(token) for token in self.server.seen], [5, 5, 5, 16 << 10, 5, 16 << 10])

    def test_new_bad_tokens_are_tried_once(self):
        numbers = itertools.count()
        with self.assertRaises(writ.WritError) as caught:
            writ.Client(self.nodes, token=lambda: f"bad{next(numbers)}").count("k")
        self.assertEqual((caught.exception.reason, len(self.server.seen)), ("UNAUTHENTICATED", 2))

    @mock.patch.object(_token, "_INTERVAL", 0)
    def test_the_last_good_token_is_kept(self):
        self.file.write_text("first")
        client = writ.Client(self.nodes, token_file=self.file)
        with self.assertLogs("writ") as logs:
            for bad in (b"", b"secret\nsecret", "secret".encode("utf-16"), b"secret" * 3000):
                self.file.write_bytes(bad)
                self.assertEqual(client.count("k"), 1)
                with self.assertRaises(ValueError) as caught:
                    writ.Client(self.nodes, token_file=self.file)
                self.assertNotIn("secret", str(caught.exception))
            self.file.unlink()
            self.assertEqual(client.count("k"), 1)
            os.mkfifo(self.file)
            self.assertEqual(client.count("k"), 1)
        self.assertEqual(len(logs.output), 1)

    @mock.patch.object(_token, "_INTERVAL", 0)
    def test_a_function_may_fail_and_hang(self):
        ended, calls = threading.Event(), itertools.count()
        self.addCleanup(ended.set)

        def token():
            call = next(calls)
            if call == 0:
                raise OSError("the provider is down")
            if call > 1:
                ended.wait()
            return "first"

        client = writ.Client(self.nodes, token=token)
        with self.assertLogs("writ"):
            self.assertEqual([client.count("k") for _ in range(3)], [1, 1, 1])
        self.assertEqual(next(calls), 3)

    @mock.patch.object(_token, "_HUNG_AFTER", 0.05)
    def test_a_hung_function_is_called_again(self):
        ended, calls, threads = threading.Event(), itertools.count(), []
        self.addCleanup(ended.set)

        def token():
            threads.append(threading.current_thread())
            if next(calls) == 0:
                ended.wait()
                return "outdated"
            return "first"

        client = writ.Client(self.nodes, token=token)
        with self.assertLogs("writ") as logs:
            self.assertEqual(client.count("k"), 1)
        self.assertIn("is called again", logs.output[0])
        ended.set()
        threads[0].join()
        self.assertEqual(client.count("k"), 1)
        self.assertNotIn("outdated", self.server.seen)

    @mock.patch.object(_token, "_HUNG_AFTER", 0)
    @mock.patch.object(_token, "_INTERVAL", 0)
    def test_hung_calls_are_bounded(self):
        ended, before = threading.Event(), threading.active_count()
        self.addCleanup(ended.set)
        tokens = _token.TokenSource(lambda: ended.wait() and "first", None)
        with self.assertLogs("writ") as logs:
            for _ in range(100):
                tokens.latest()
        self.assertLessEqual(threading.active_count() - before, _token._MAX_HUNG)
        self.assertEqual(len(logs.output), _token._MAX_HUNG)
        ended.set()
        for thread in tokens._hung:
            thread.join()
        self.assertEqual(tokens.value, "first")

    def test_a_client_keeps_its_token_private(self):
        unverified, nameless = ssl._create_unverified_context(), ssl.create_default_context()
        nameless.check_hostname = False
        for client in writ.Client, writ.AsyncClient:  # neither connects before its first call
            for url, tls in [
                *(
                    (f"http://{host}", None)
                    for host in ("n1.invalid", "192.0.2.1", "127.0.0.1.invalid", "[2001:db8::1]")
                ),
                *(("https://n1.invalid", context) for context in (unverified, nameless)),
                ("http://localhost,http://n1.invalid", None),
            ]:
                for token in "secret", lambda: "secret":
                    self.assertRaisesRegex(ValueError, "insecure=True", client, url, token=token, tls=tls)
                client(url, token="secret", tls=tls, insecure=True)
                client(url, tls=tls)
            client("http://LOCALHOST,http://127.8.0.1,http://[::1],http://[::ffff:127.0.0.1]", token="secret")
            client("https://localhost", token="secret", tls=unverified)
            for tls in None, ssl.create_default_context():
                client("https://n1.invalid", token="secret", tls=tls)

    def test_a_worker_keeps_its_token_private(self):
        app, dialed, warnings = writ.App("a.v1"), SimpleQueue(), SimpleQueue()

        def refuse(node, _):
            dialed.put(node.host)
            raise ConnectionRefusedError

        self.enterContext(mock.patch.object(_connections, "_connect", refuse))
        self.enterContext(mock.patch.object(_retry.log, "warning", lambda *args: warnings.put(args[-1])))
        self.enterContext(mock.patch.dict(os.environ, WRIT_URL="http://n1.invalid", WRIT_TOKEN="secret"))
        for variable, options in ("", {}), ("false", {}), ("true", {"insecure": False}):
            os.environ["WRIT_INSECURE"] = variable
            self.assertRaisesRegex(ValueError, "WRIT_INSECURE", app.start, **options)
        with app.start():
            self.assertEqual(dialed.get(timeout=60), "n1.invalid")
        with app.start(self.nodes, insecure=False) as worker:
            worker._connections._dial(_retry.Node("http://n2.invalid", "n2.invalid", 80, "", None), "n2", "")
            while "n2.invalid would get the token" not in warnings.get(timeout=60):
                pass
        self.assertNotIn("n2.invalid", [dialed.get() for _ in range(dialed.qsize())])

    def test_workers_have_a_variable_of_their_own(self):
        self.file.write_text("file")
        with mock.patch.dict(os.environ, WRIT_TOKEN="variable", WRIT_TOKEN_FILE=str(self.file)):
            self.assertEqual(_app._worker_tokens(None, None).value, "variable")
            os.environ["WRIT_WORKER_TOKEN_FILE"] = str(self.file)
            self.assertEqual(_app._worker_tokens(None, None).value, "file")
            self.assertEqual(_app._worker_tokens("argument", None).value, "argument")
