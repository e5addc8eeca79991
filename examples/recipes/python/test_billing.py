"""Tests the apps and their API in virtual time. A local server plays the vendor and the customer."""

import base64
import hmac
import json
import os
import runpy
import socket
import threading
import unittest
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest.mock import patch

import httpx
import writ
from fastapi.testclient import TestClient
from writ.testing import Runtime

DAY, KEY = timedelta(days=1), b"a key of 16 bytes"
books: dict[str, tuple[int, str]] = {}  # the amount and the result of each charge, by its key
notices: dict[str, str] = {}  # the statuses that the customer has got, by their ids


class Outside(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body, status = self.rfile.read(int(self.headers["Content-Length"])), 204
        fields = json.loads(body)
        if self.path == "/charges":
            status = 402 if fields["card"] == "empty" else 200
            books[self.headers["Idempotency-Key"]] = fields["cents"], "declined" if status == 402 else "paid"
        else:
            signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
            assert (
                self.headers["webhook-signature"]
                == "v1," + base64.b64encode(hmac.digest(KEY, signed, "sha256")).decode()
            )
            notices[self.headers["webhook-id"]] = fields["status"]
        self.send_response_only(status)
        self.end_headers()


outside = ThreadingHTTPServer(("127.0.0.1", 0), Outside)
threading.Thread(target=outside.serve_forever, daemon=True).start()
URL = f"http://127.0.0.1:{outside.server_port}"
os.environ.update(VENDOR_URL=URL, no_proxy="127.0.0.1")

import billing  # noqa: E402  it reads VENDOR_URL
import notify  # noqa: E402
from billing import Charge, Notice, Open, bank, invoices, open_account  # noqa: E402
from web import api, get_client  # noqa: E402


def next_release() -> writ.App:
    """Loads the app a second time, as a version that waits longer before the last charge."""
    release = runpy.run_path(billing.__file__)
    release["PAUSES"][-1] = 10 * DAY
    app: writ.App = release["app"]
    return app


class BillingTest(unittest.TestCase):
    def setUp(self) -> None:
        books.clear()
        notices.clear()

    def test_a_transfer_ends_the_retries(self) -> None:
        for seed in (0, 1):  # the second run has crashes
            with self.subTest(seed=seed):
                self.setUp()
                self.from_usage_to_notice(seed)

    def from_usage_to_notice(self, seed: int) -> None:
        start = datetime(2027, 1, 31, tzinfo=UTC)
        with Runtime(billing.app, notify.app, now=start, sink_functions=True, seed=seed) as runtime:
            api.dependency_overrides[get_client] = runtime.async_client
            runtime.call(open_account, "ann", Open(card="empty"))
            runtime.call(notify.register, "ann", notify.Endpoint(f"{URL}/ann", base64.b64encode(KEY).decode()))

            events = [{"id": id, "at": start.isoformat(), "customer": "ann", "units": 50} for id in "aba"]
            TestClient(api).post("/usage", json=events).raise_for_status()

            runtime.advance(30 * DAY)  # the charges of 28 February and 1 March are declined
            self.assertEqual(
                runtime.journal(billing.customers, "ann", billing.statements), [Charge("ann", "empty", 1200)]
            )

            runtime.deploy(next_release())
            runtime.webhook(bank, {"type": "transfer.received", "invoice": "ann.2027-02", "data": {}})
            runtime.advance(20 * DAY)

            self.assertEqual(runtime.get(invoices, "ann.2027-02").status, "paid")
        self.assertEqual(list(books.values()), [(1200, "declined"), (1200, "declined")])
        self.assertEqual(list(notices.values()), ["overdue", "paid"])

    def test_an_open_saga_follows_the_next_release(self) -> None:
        with Runtime(billing.app, sink_functions=True) as runtime:
            runtime.call(open_account, "ann", Open(card="empty"))
            runtime.call(open_account, "bob", Open(card="visa"))
            runtime.advance(33 * DAY)
            runtime.deploy(next_release())
            runtime.advance(11 * DAY)
            self.assertEqual(runtime.get(invoices, "ann.2000-02").attempts, 3)
            runtime.advance(2 * DAY)
            self.assertEqual(runtime.sent("endpoint", Notice)[-1], Notice("ann.2000-02", "lost"))
        self.assertEqual(sorted(books.values()), [(1000, "declined")] * 4 + [(1000, "paid")])

    def test_a_transfer_during_an_outage_withdraws_the_charge(self) -> None:
        with socket.socket() as closed, Runtime(billing.app, sink_functions=True) as runtime:
            closed.bind(("127.0.0.1", 0))
            runtime.call(open_account, "ann", Open(card="visa"))
            with patch("billing.vendor", httpx.Client(base_url=f"http://127.0.0.1:{closed.getsockname()[1]}")):
                runtime.advance(31 * DAY + timedelta(minutes=1))
                runtime.webhook(bank, {"type": "transfer.received", "invoice": "ann.2000-02", "data": {}})
                runtime.advance(timedelta(minutes=1))
            runtime.advance(DAY)
        self.assertEqual(books, {})

    def test_an_unknown_customer_is_not_found(self) -> None:
        with Runtime(billing.app) as runtime:
            api.dependency_overrides[get_client] = runtime.async_client
            self.assertRaisesRegex(writ.RejectedError, "NO_CUSTOMER", runtime.call, billing.use, "ann", billing.Use(1))
            self.assertEqual(TestClient(api).get("/customers/ann").status_code, 404)
            runtime.call(open_account, "ann", Open(card=""))
            self.assertEqual(TestClient(api).get("/customers/ann").json(), {"card": "", "units": 0})
