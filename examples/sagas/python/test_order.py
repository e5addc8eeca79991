import unittest
from unittest.mock import patch

import writ
from order import Place, Stock, app, orders, place, restock, shipments, stock

# [START explore]
from writ.testing import Runtime, explore_failures

TEA = Place("tea", 2, "visa", "1 Main St")
books: dict[str, str] = {}  # what the fake vendor has booked, by key


def fake_post(book: str, key: str, order: str, fields: object) -> str:
    books[key] = book
    return key


@patch("vendor.post", fake_post)
class OrderTest(unittest.TestCase):
    def test_complete_or_undone(self) -> None:
        def setup(runtime: Runtime) -> None:
            books.clear()
            runtime.call(restock, "tea", Stock(count=5, price=450))

        def begin(runtime: Runtime) -> None:
            runtime.start(place, "o1", TEA)

        def check(runtime: Runtime) -> None:
            booked, left = list(books.values()), runtime.get(stock, "tea").count
            if runtime.get(orders, "o1").status == "shipped":
                self.assertEqual((booked, left), (["charges", "parcels"], 3))
            else:
                self.assertIn((booked, left), [([], 5), (["charges", "refunds"], 5)])

        explore_failures(app, begin, check, setup=setup, must_finish=True)
        # [END explore]

    def test_carrier_is_down(self) -> None:
        books.clear()
        # [START outage]
        with Runtime(app, sink_functions=True) as runtime:
            runtime.call(restock, "tea", Stock(count=5, price=450))
            runtime.hold(shipments)
            with self.assertRaisesRegex(writ.RejectedError, "SAGA_DEADLINE"):
                runtime.call(place, "o1", TEA)
        # [END outage]
        self.assertEqual(list(books.values()), ["charges", "refunds"])
