"""Tests the guides' kinds in virtual time."""

from decimal import Decimal

# [START unit]
import unittest
from datetime import timedelta

import writ
from writ.testing import Runtime

# [END unit]
from carts import Add, CheckOut, Join, add, check_out, join, members
from catalogs import Publish, Rendered, catalogs, publish, renderer
from deliveries import Delivery, Status, arrange
from orders import Cancel, Pay, Payment, Place, Receipt, cancel, orders, pay, payments, place
from store import app
from subscriptions import BillAt, BillMonthly, ChargeResult, Plan, Subscribe
from subscriptions import bill_at, bill_monthly, charges, set_price, subscribe, subscriptions
from tills import Sale, sell, tills


# [START unit]
class StoreTest(unittest.TestCase):
    def test_unpaid_order_expires(self) -> None:
        with Runtime(app) as runtime:
            runtime.call(place, "o1", Place(500))
            runtime.advance(timedelta(minutes=15))
            with self.assertRaisesRegex(writ.RejectedError, "NOT_OPEN"):
                runtime.call(pay, "o1", Pay("visa"))
        # [END unit]

    def test_declined_card(self) -> None:
        # [START sink]
        def processor(payment: Payment) -> Receipt:
            if payment.card == "expired":
                raise writ.Reject("CARD_DECLINED")
            return Receipt("r1")

        with Runtime(app) as runtime:
            runtime.answer(payments, processor)
            runtime.call(place, "o1", Place(500))
            order = runtime.call(pay, "o1", Pay("expired"))
            self.assertEqual(order.status, "declined")
        # [END sink]

    def test_points_survive_crashes(self) -> None:
        # [START crashes]
        for seed in (1, 2, 3):
            with self.subTest(seed=seed), Runtime(app, seed=seed) as runtime:
                runtime.call(join, "ann", Join())
                runtime.call(add, "c1", Add(3))
                runtime.call(check_out, "c1", CheckOut("ann"))
                runtime.quiesce()
                self.assertEqual(runtime.get(members, "ann").points, 3)
        # [END crashes]

    def test_cancelled_order_does_not_expire(self) -> None:
        # [START index]
        with Runtime(app) as runtime:
            runtime.call(place, "o1", Place(500))
            runtime.call(place, "o2", Place(700))
            runtime.call(cancel, "o1", Cancel())
            runtime.advance(timedelta(hours=1))
            self.assertEqual(runtime.ids(orders, writ.Selection(index="by_status", value="expired")), ["o2"])
        # [END index]

    def test_subscription(self) -> None:
        with Runtime(app) as runtime:
            # [START reply]
            with self.assertRaisesRegex(writ.RejectedError, "NO_PRICE"):
                runtime.call(subscribe, "ann", Subscribe("basic"))
            runtime.call(set_price, "basic", Plan(900))
            self.assertEqual(runtime.call(subscribe, "ann", Subscribe("basic")).price_minor, 900)
            # [END reply]
            runtime.answer(charges, lambda _: ChargeResult("succeeded"))
            runtime.call(bill_monthly, "ann", BillMonthly())
            runtime.advance(timedelta(days=32))
            with self.assertRaisesRegex(writ.NotExecutedError, "INVALID"):
                runtime.call(bill_at, "ann", BillAt("often", ""))
            runtime.call(bill_at, "ann", BillAt("0 9 * * MON", "Europe/Berlin"))
            runtime.advance(timedelta(days=7))
            self.assertEqual(runtime.get(subscriptions, "ann").paid_minor, 1800)

    def test_refund_arrives_by_webhook(self) -> None:
        with Runtime(app) as runtime:
            # [START webhook]
            body = {"type": "charge.refunded", "customer": "ann", "data": {"amount_minor": 500}}
            runtime.webhook("processor-hooks", body, id="evt_1")
            # [END webhook]
            self.assertEqual(runtime.get(subscriptions, "ann").paid_minor, -500)

    def test_till_closes_at_night(self) -> None:
        with Runtime(app) as runtime:
            runtime.call(sell, "main", Sale(800))
            runtime.advance(timedelta(days=1))
            self.assertEqual(runtime.get(tills, "main").total_minor, 0)

    def test_delivery(self) -> None:
        fee = Decimal("4.90")
        with Runtime(app) as runtime:
            self.assertEqual(runtime.call(arrange, "d1", Delivery(fee)), Delivery(fee, None, Status.OPEN))

    def test_catalog_outlasts_the_hop_limit(self) -> None:
        with Runtime(app) as runtime:
            runtime.answer(renderer, lambda _: Rendered())
            self.assertEqual(runtime.call(publish, "spring", Publish(700)).sent, 20)
            runtime.quiesce()
            self.assertEqual(runtime.get(catalogs, "spring").answered, 700)
