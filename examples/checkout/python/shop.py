"""The shop of examples/checkout as a Python worker, without the sinks for PostgreSQL, Kafka and mail.

An order charges a card, and then takes an item from the stock or gives the money back. PAYMENTS_URL names the
payment service. After the deploy, define the sink: echo '{"payments": {}}' | writ sinks set -f -
"""

import enum
import json
import os
from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Annotated
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import writ


class Status(enum.IntEnum):
    NEW = 0
    CHARGING = 1
    RESERVING = 2
    REFUNDING = 3
    CONFIRMED = 4
    DECLINED = 5
    REFUNDED = 6
    REFUND_REFUSED = 7


@dataclass
class Place:
    item: Annotated[str, 1]
    amount_minor: Annotated[int, 2]
    card: Annotated[str, 3]


@dataclass
class Order:
    status: Annotated[Status, 1]
    item: Annotated[str, 2]
    amount_minor: Annotated[int, 3]


@dataclass
class Payment:
    order: Annotated[str, 1]
    amount_minor: Annotated[int, 2]
    card: Annotated[str, 3] = ""
    refund: Annotated[bool, 4] = False


@dataclass
class Receipt:
    status: Annotated[str, 1]


@dataclass
class Stock:
    count: Annotated[int, 1]


@dataclass
class Restock:
    count: Annotated[int, 1, "uint32"]


@dataclass
class Reserve:
    pass


@dataclass
class Reservation:
    granted: Annotated[bool, 1]


app = writ.App("shop.v1", strict=True)
orders = app.kind("order", Order)
stock = app.kind("stock", Stock)
payments = orders.sink("payments", Payment, Receipt, {"worker": {"key_window": "24h"}})


@payments.function
def pay(call: writ.SinkCall, payment: Payment) -> Receipt:
    headers = {"Content-Type": "application/json", "Idempotency-Key": call.key}
    request = Request(os.environ["PAYMENTS_URL"], json.dumps(asdict(payment)).encode(), headers)
    try:
        with urlopen(request, timeout=call.timeout) as response:
            return Receipt(json.load(response)["status"])
    except HTTPError as error:
        if error.code == 402:
            raise writ.Reject("DECLINED") from error
        raise  # the money may have moved, so Writ repeats the call with the same key


@orders.command
def place(c: writ.Context, order: Order, cmd: Place) -> Order:
    if order.status != Status.NEW:
        raise writ.Reject("PLACED", "this order has been placed", code=writ.Code.ALREADY_EXISTS)
    if cmd.amount_minor <= 0 or not 0 < len(cmd.item.encode()) <= 64:
        raise writ.Reject("INCOMPLETE", "an order needs an item of up to 64 bytes and an amount above 0")
    order.status, order.item, order.amount_minor = Status.CHARGING, cmd.item, cmd.amount_minor
    payments.emit(c, c.id, Payment(c.id, cmd.amount_minor, cmd.card))
    c.reply_later(timedelta(seconds=20))
    return order  # what the customer is told if the processor takes longer


@payments.on_answer
def answered(c: writ.Context, order: Order, answer: writ.Answer[Payment, Receipt]) -> None:
    if answer.declined or answer.reply.status == "failed":
        finish(c, order, Status.REFUND_REFUSED if answer.request.refund else Status.DECLINED)
    elif answer.reply.status != "succeeded":
        c.log("the payment is still open", "warn", status=answer.reply.status)
    elif answer.request.refund:
        finish(c, order, Status.REFUNDED)
    else:
        order.status = Status.RESERVING
        c.emit(stock, order.item, Reserve())


@orders.event
def reserved(c: writ.Context, order: Order, reservation: Reservation) -> None:
    if reservation.granted:
        finish(c, order, Status.CONFIRMED)
    else:
        order.status = Status.REFUNDING
        payments.emit(c, c.id, Payment(c.id, order.amount_minor, refund=True))


def finish(c: writ.Context, order: Order, status: Status) -> None:
    order.status = status
    if pending := place.pending(c):
        pending.reply(order)


@stock.command
def restock(c: writ.Context, s: Stock, cmd: Restock) -> Stock:
    s.count += cmd.count
    return s


@stock.event
def reserve(c: writ.Context, s: Stock, event: Reserve) -> None:
    c.emit(orders, c.source.id, Reservation(granted=s.count > 0))
    s.count = max(0, s.count - 1)


if __name__ == "__main__":
    app.run()
