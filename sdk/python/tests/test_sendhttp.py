"""Checks when send_http reuses a connection, and which certificates it trusts."""

import os
import queue
import shutil
import socket
import ssl
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch
from urllib.request import Request

import writ
from writ._functions import Function
from writ._sendhttp import Attempt

CALL = {"key": "k", "tenant": "t", "id": "i", "source": {"kind": "k", "id": "i"}, "timeout": 60e6, "message": {}}
ANSWERS = {
    "whole": b"200 OK\r\nContent-Length: 2\r\n\r\nok",
    "chunked": b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
    "empty": b"204 OK\r\n\r\n",
    "half": b"200 OK\r\nContent-Length: 9\r\n\r\nhalf",
    "damaged": b"200 OK\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n",
    "closing": b"200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok",
    "hint": b"103 Early Hints\r\n\r\n",
}


class Vendor(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        answer = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.seen.append(self.connection)
        self.wfile.write(b"HTTP/1.1 " + ANSWERS[answer])

    def finish(self):
        super().finish()
        self.server.closed.put(self.connection)


class SendHttpTest(unittest.TestCase):
    def serve(self, tls=None):
        server = ThreadingHTTPServer(("127.0.0.1", 0), Vendor)
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        self.seen = server.seen = []
        self.closed = server.closed = queue.SimpleQueue()
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}/"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)

    def send(self, answer="whole", keyed=True, context=None):
        def function(*_):
            with writ.send_http(Request(self.url, answer.encode()), timeout=60, context=context) as response:
                response.read(3)

        return Function(function, writ.Empty, writ.Empty).run(CALL | {"key_window": 1} if keyed else CALL, quiet=True)

    def reuses(self, **options):
        self.assertIn("reply", self.send(**options))
        return self.seen[-1] is self.seen[-2]

    def test_only_after_a_whole_response(self):
        self.serve()
        for answer in ANSWERS:
            self.send(answer)
            self.assertEqual(self.reuses(), answer in ("whole", "chunked", "empty"), answer)

    def test_only_with_a_key_window(self):
        self.serve()
        self.send()
        self.assertFalse(self.reuses(keyed=False))
        self.assertFalse(self.reuses(keyed=False))

    def test_not_once_it_is_closed(self):
        self.serve()
        self.send()
        self.seen[-1].shutdown(socket.SHUT_RDWR)
        self.assertFalse(self.reuses())

    def test_idle_connection_is_closed(self):
        self.serve()
        for _ in range(2):
            self.send()
            with patch("time.monotonic", return_value=0.25):
                self.assertIs(self.closed.get(timeout=60), self.seen[-1])

    def test_unusable_connection_is_closed_first(self):
        self.serve()
        with patch("os.getpid", return_value=-1):  # like another TLS context
            self.send()
        self.assertFalse(self.reuses())
        self.assertIs(self.closed.get(timeout=60), self.seen[0])

    def test_not_across_a_fork(self):
        self.serve()
        self.send()
        if (child := os.fork()) == 0:
            os._exit("reply" not in self.send())
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.send()
        self.assertEqual([connection is self.seen[0] for connection in self.seen], [True, False, True])

    def test_proxy_that_is_set_later(self):
        self.serve()
        self.send()
        first, url = self.seen, self.url
        self.serve()
        with patch.dict(os.environ, http_proxy=self.url, no_proxy=""):
            self.url = url
            self.send()
        self.assertEqual((len(first), len(self.seen)), (1, 1))

    def serve_tls(self, dir):
        """Writes the certificates "right" and "wrong", and serves with the first."""
        if not shutil.which("openssl"):
            self.skipTest("openssl is not installed")
        for name in ("right", "wrong"):
            command = f"openssl req -x509 -newkey ed25519 -nodes -subj /CN={name} -out {name} -keyout {name}.key"
            command += " -addext subjectAltName=IP:127.0.0.1"
            subprocess.run(command.split(), cwd=dir, check=True, capture_output=True)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(f"{dir}/right", f"{dir}/right.key")
        self.serve(tls)

    def test_tls_connection_is_kept_longer(self):
        with tempfile.TemporaryDirectory() as dir:
            self.serve_tls(dir)
            context = ssl.create_default_context(cafile=f"{dir}/right")
        self.send(context=context)
        with patch("time.monotonic", return_value=1.0):
            self.assertTrue(self.reuses(context=context))
        with patch("time.monotonic", return_value=2.6):
            self.assertIs(self.closed.get(timeout=60), self.seen[-1])

    def test_concurrent_calls_keep_the_connections_of_shared_contexts(self):
        with tempfile.TemporaryDirectory() as dir:
            self.serve_tls(dir)
            first, second, single = (ssl.create_default_context(cafile=f"{dir}/right") for _ in range(3))
        other = Attempt(repeatable=True)
        other.begin()  # another call runs meanwhile
        try:
            for context in (first, first, single, second, first):
                self.send(context=context)
        finally:
            other.end()
        self.assertIs(self.seen[-1], self.seen[0])
        self.assertIs(self.closed.get(timeout=60), self.seen[2])
        self.send(context=single)
        self.assertEqual({self.closed.get(timeout=60) for _ in range(2)}, {self.seen[0], self.seen[3]})

    def test_certificates(self):
        with tempfile.TemporaryDirectory() as dir, patch.dict(os.environ, SSL_CERT_FILE=f"{dir}/trusted"):
            self.serve_tls(dir)
            for name, outcome in [("wrong", "not_yet"), ("right", "reply")] * 2:
                os.replace(shutil.copy(f"{dir}/{name}", f"{dir}/next"), f"{dir}/trusted")
                self.assertIn(outcome, self.send())
            self.assertTrue(self.reuses())
            self.assertIn("not_yet", self.send(context=writ.TlsFiles(f"{dir}/wrong").context()))


def setUpModule():
    patch.dict(os.environ, no_proxy="*").start()
    patch("time.monotonic", return_value=0).start()  # no connection expires


def tearDownModule():
    patch.stopall()
