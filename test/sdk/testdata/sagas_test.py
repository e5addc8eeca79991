"""Tests that the kits find the mistakes of sagas and sink functions, and that sinks behave as on a node."""

import os
import socket
import threading
import traceback
import unittest
import uuid
from dataclasses import replace
from datetime import timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest.mock import Mock, patch
from urllib.request import Request

import conformance
import order
import writ
from order import Cancel, Charge, Place, Receipt, Stock, app, cancel, charges, orders, place, restock, shipments, stock
from writ.testing import Runtime, World, explore_failures

TEA = Place("tea", 2, "visa", "1 Main St")


def begin(runtime):
    runtime.call(restock, "tea", Stock(5, 450))
    return runtime.start(place, "o1", TEA)


@patch("vendor.post", lambda book, key, *_: key)
class SagasTest(unittest.TestCase):
    def test_world_refers_to_runtime(self):
        with self.assertRaisesRegex(AssertionError, "testing.Runtime"):
            World(app).call(place, "o1", TEA)
        with self.assertRaisesRegex(AssertionError, "testing.Runtime"):
            World(conformance.app).call(conformance.borrow, "a", conformance.Borrow("b", 1, False))

    def test_no_function_runs_by_default(self):
        with patch("vendor.post") as post, Runtime(app) as runtime:
            for sink in (charges, shipments):
                runtime.answer(sink, lambda _: Receipt("r"))
            self.assertEqual(begin(runtime).reply().tracking, "r")
        post.assert_not_called()

    def test_forgotten_key(self):
        with patch("vendor.post", lambda *_: str(uuid.uuid4())), self.assertRaisesRegex(AssertionError, "idempotent"):
            with Runtime(app, sink_functions=True) as runtime:
                begin(runtime)

    def test_broken_invariant(self):
        with self.assertRaisesRegex(AssertionError, "(?s)5 != 3.*Reserve number 1 .* is refused"):
            explore_failures(app, begin, lambda runtime: self.assertEqual(runtime.get(stock, "tea").count, 3))

    def test_call_instead_of_start(self):
        with self.assertRaisesRegex(AssertionError, "(?s)SOLD_OUT.*with runtime.start"):
            explore_failures(app, lambda runtime: runtime.call(place, "o1", TEA), lambda _: None)

    def test_saga_that_never_finishes(self):
        def sold_out(runtime):
            runtime.start(place, "o2", replace(TEA, sku="saffron"))

        with self.assertWarnsRegex(RuntimeWarning, "no run has finished"), self.assertLogs() as logs:
            explore_failures(app, sold_out, lambda _: None)
        self.assertRegex(logs.output[0], "never ran: step done, step pay, step ship, undo orders.v1.Release")
        with self.assertRaisesRegex(AssertionError, "no run has finished"):
            explore_failures(app, sold_out, lambda _: None, setup=lambda r: begin(r).reply(), must_finish=True)

    def test_failed_test_shows_the_failed_handler(self):
        with patch("order.Reserve", side_effect=KeyError("typo")), self.assertRaises(writ.NotExecutedError) as caught:
            with Runtime(app) as runtime:
                begin(runtime)
        report = "".join(traceback.format_exception(caught.exception))
        self.assertIn("KeyError: 'typo'", report)
        self.assertNotIn("goroutine", report)

    def test_child_that_replies_early(self):
        nested = writ.App("nested.v1")

        @nested.kind("child", Stock).saga()
        def child(c: writ.Context, s: Stock, cmd: Cancel) -> writ.Next[Stock]:
            return child.reply_now(s, writ.sleep(timedelta(seconds=1), woken))

        @child.step
        def woken(c: writ.Context, s: Stock, _: writ.Empty) -> writ.Next[Stock]:
            return child.finish(s)

        @nested.kind("parent", Stock).saga()
        def parent(c: writ.Context, s: Stock, cmd: Cancel) -> writ.Next[Stock]:
            return child.call("a", cmd, own_undos=True).then(answered)

        @parent.step
        def answered(c: writ.Context, s: Stock, _: Stock) -> writ.Next[Stock]:
            return parent.finish(s)

        with self.assertWarnsRegex(RuntimeWarning, "replied early"), Runtime(nested) as runtime:
            runtime.call(parent, "a", Cancel())

    def test_sink_as_undo(self):
        with self.assertRaisesRegex(TypeError, "add .call"):
            charges.call("o1", Charge(1, "visa"), undo=charges)

    def test_next_as_request(self):
        with self.assertRaisesRegex(TypeError, "without then"):
            charges.call("o1", Charge(1, "visa"), undo=writ.wait(order.done))
        with self.assertRaisesRegex(TypeError, "without then"):
            writ.gather([writ.wait(order.done)], order.done)

    def test_check_that_does_not_raise(self):
        with self.assertRaisesRegex(AssertionError, "returned False"):
            explore_failures(app, begin, lambda _: False)

    def test_undo_without_return(self):
        forgetful = Mock(call=lambda *args, call=order.refunds.call: call(*args) and None)
        with patch("order.refunds", forgetful), self.assertRaisesRegex(AssertionError, "never sent"):
            with Runtime(app, sink_functions=True) as runtime:
                runtime.answer(shipments, Mock(side_effect=writ.Reject("NO_ROAD")))
                begin(runtime)

    def test_reply_with_a_copy(self):
        def fill_and_reply(**options):
            copying = writ.App("copying.v1")

            @copying.kind("stock", Stock).saga(**options)
            def fill(c: writ.Context, s: Stock, cmd: Cancel) -> writ.Next[Stock]:
                return fill.reply_now(replace(s, count=1), writ.sleep(timedelta(seconds=1), woken))

            @fill.step
            def woken(c: writ.Context, s: Stock, _: writ.Empty) -> writ.Next[Stock]:
                return fill.finish(replace(s, count=2))

            with Runtime(copying) as runtime:
                reply = runtime.call(fill, "a", Cancel())
                runtime.finish_sagas()
                return reply

        self.assertEqual(fill_and_reply(returns_view=True).count, 1)
        with self.assertRaises(writ.NotExecutedError) as caught:
            fill_and_reply()
        self.assertIn("use saga(returns_view=True)", str(caught.exception.__cause__))

    def test_unsent_request(self):
        with self.assertRaises(writ.NotExecutedError) as caught, Runtime(app) as runtime:
            with patch("order.place", Mock(cancel=lambda c: charges.call(c.id, Charge(1, "visa")))):
                runtime.call(cancel, "o1", Cancel())
        self.assertRegex(str(caught.exception.__cause__), "Cancel made a request .*Charge that is never sent")

    def test_retry_and_reason(self):
        with Runtime(app, sink_functions=True) as runtime:
            busy = writ.NotYet(timedelta(minutes=5), "BUSY")
            runtime.answer(charges, Mock(side_effect=[busy, writ.Reject("NO_FUNDS")]))
            with self.assertRaisesRegex(writ.RejectedError, "NO_FUNDS"):
                begin(runtime).reply()
            self.assertEqual(runtime.time.minute, 5)

    def test_failing_function(self):
        with patch("vendor.post", side_effect=KeyError("typo")), self.assertLogs():
            with self.assertRaisesRegex(AssertionError, "(?s)step pay.*typo"):
                explore_failures(app, begin, lambda _: None)

    def test_cancel_while_held(self):
        with Runtime(app, sink_functions=True) as runtime:
            release = runtime.hold(charges)
            placing = begin(runtime)
            runtime.advance(timedelta(minutes=1))
            runtime.call(cancel, "o1", Cancel())
            release()
            runtime.quiesce()
            self.assertEqual((placing.pending(), runtime.get(orders, "o1").failure), (False, "SAGA_CANCELLED"))

    def test_request_waits_for_its_receiver(self):
        with Runtime(conformance.app, sink_functions=True) as runtime:
            runtime.call(conformance.charge, "a", conformance.Charge(1))
            runtime.advance(timedelta(minutes=10))
            self.assertEqual(runtime.get(conformance.box, "a").notes, [])
            runtime.answer(conformance.processor, lambda _: conformance.Receipt("late"))
            runtime.quiesce()
            self.assertEqual(runtime.get(conformance.box, "a").notes, ["paid 1 late"])


class SendHttpTest(unittest.TestCase):
    def setUp(self):
        unused = socket.socket()
        self.addCleanup(unused.close)
        unused.bind(("127.0.0.1", 0))
        self.down = f"http://127.0.0.1:{unused.getsockname()[1]}"

    def test_order_expires_while_connections_are_refused(self):
        with patch.dict(os.environ, VENDOR_URL=self.down), Runtime(app, sink_functions=True) as runtime:
            self.assertRaisesRegex(writ.RejectedError, "SAGA_DEADLINE", begin(runtime).reply)

    def test_request_that_has_arrived_is_in_doubt(self):
        class Vendor(BaseHTTPRequestHandler):
            def do_POST(handler):
                if handler.path == "/redirect":
                    handler.wfile.write(f"HTTP/1.0 303 See Other\r\nLocation: {self.down}\r\n\r\n".encode())

        with HTTPServer(("127.0.0.1", 0), Vendor) as server:
            for path in ("redirect", "lost"):
                threading.Thread(target=server.handle_request).start()
                with self.assertRaises(OSError):
                    writ.send_http(Request(f"http://127.0.0.1:{server.server_port}/{path}", b""), timeout=60)

    def test_handshake_that_hangs(self):
        with socket.create_server(("127.0.0.1", 0)) as silent, self.assertRaises(writ.NotYet):
            writ.send_http(Request(f"https://127.0.0.1:{silent.getsockname()[1]}", b""), timeout=0.2)


unittest.main()
