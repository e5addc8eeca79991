import unittest

import writ
from tickets import Book, Offer, app, book, guests, offer
from writ.testing import Runtime, explore_failures


class TicketsTest(unittest.TestCase):
    def test_no_seat_is_sold_twice(self) -> None:
        # Sink functions really run, so replace the external system with a fake when you add one.
        with Runtime(app, sink_functions=True) as runtime:
            runtime.call(offer, "hamlet", Offer(seats=3))
            for _ in range(2):  # a retry has no effect
                runtime.call(book, "hamlet", Book("alice", seats=2), key="order-1")
            with self.assertRaisesRegex(writ.RejectedError, "SOLD_OUT"):
                runtime.call(book, "hamlet", Book("bob", seats=2))
            runtime.quiesce()  # all events have arrived
            self.assertEqual(runtime.get(guests, "alice").tickets, 2)

    def test_tickets_arrive_through_failures(self) -> None:
        # This crashes the node at each commit. When booking becomes a saga, it also fails each request.
        explore_failures(
            app,
            setup=lambda runtime: runtime.call(offer, "hamlet", Offer(seats=3)),
            begin=lambda runtime: runtime.start(book, "hamlet", Book("alice", seats=2)),
            check=lambda runtime: self.assertEqual(runtime.get(guests, "alice").tickets, 2),
            must_finish=True,
        )
