"""Tests the app on a real server. Use this for code that needs a Client. Runtime is faster for handlers."""

import json
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import writ
from tickets import Book, Offer, book, offer
from writ.testing import find_binary


@contextmanager
def server() -> Iterator[str]:
    """Runs a node and the worker, and yields the node's URL. Each has its own ports and data, so tests can overlap."""
    with tempfile.TemporaryDirectory() as data:
        ready = Path(data, "ready.json")
        command = [find_binary(), "dev", "--no-examples", "--nodes=1", "--shards=1", "--base-port=0"]
        command += [f"--dir={data}", f"--ready-file={ready}", "--", sys.executable, "worker.py"]
        with subprocess.Popen(command, cwd=Path(__file__).parent, stdout=subprocess.DEVNULL) as dev:
            try:
                deadline = time.monotonic() + 120
                while not ready.exists():
                    if dev.poll() is not None or time.monotonic() > deadline:
                        raise RuntimeError("writ dev did not start: see its output above")
                    time.sleep(0.05)
                yield "http://" + json.loads(ready.read_text())["nodes"][0]["http"]
            finally:
                dev.terminate()  # this stops the worker too


class ServerTest(unittest.TestCase):
    def test_a_retry_books_no_further_seat(self) -> None:
        with server() as url, writ.Client([url]) as client:
            client.call(offer, "hamlet", Offer(seats=3), key="stalls")
            for _ in range(2):
                show = client.call(book, "hamlet", Book("alice", seats=1), key="order-1")
                self.assertEqual(show.free, 2)
