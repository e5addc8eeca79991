"""A shared thread may have the context of the call that has started it. Its redirect must count for the caller."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.error import HTTPError
from urllib.request import Request

import writ
from writ._functions import Function

CALL = {"key": "k", "tenant": "t", "id": "i", "source": {"kind": "k", "id": "i"}, "timeout": 60e6, "message": {}}
CALL["sink"] = "vendor"


class Vendor(BaseHTTPRequestHandler):
    def do_POST(self):
        self.wfile.write(b"HTTP/1.0 303 See Other\r\nLocation: /receipt\r\n\r\n")

    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 429 Too Many Requests\r\n\r\n")


def run(function):
    return Function(function, writ.Empty, writ.Empty).run(CALL)


def charge(*_):
    try:
        writ.send_http(Request(f"http://127.0.0.1:{server.server_port}", b""), timeout=60)
    except HTTPError as error:
        error.close()
    busy()


def busy():
    raise writ.NotYet(timedelta(seconds=1), "BUSY")


def start_the_pool_then_charge(*_):
    pool.submit(int).result()
    result = callers.submit(run, lambda *_: pool.submit(charge).result()).result()
    assert "after a redirect" in result.get("error", ""), result


def wait_for_a_direct_charge(*_):
    assert "after a redirect" in callers.submit(run, charge).result()["error"]
    busy()


assert sys.flags.thread_inherit_context
server, pool, callers = HTTPServer(("127.0.0.1", 0), Vendor), ThreadPoolExecutor(1), ThreadPoolExecutor(1)
threading.Thread(target=server.serve_forever, daemon=True).start()
assert (result := run(start_the_pool_then_charge)) == {"reply": b""}, result
assert "not_yet" in (result := run(wait_for_a_direct_charge)), result
