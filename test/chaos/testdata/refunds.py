"""An app for TestProcessUpgrade. It runs with the last release's library and with the current one."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated

import writ


@dataclass
class Refund:
    charge: Annotated[str, 1]
    amount: Annotated[int, 2]
    capture: Annotated[bool, 3]
    price: Annotated[Decimal, 4]


@dataclass
class Order:
    pass


@dataclass
class Emit:
    pass


@dataclass
class Call:
    pass


app = writ.App("refunds.v1")
orders = app.kind("order", Order)
vendor = orders.sink("vendor", Refund, writ.Empty, {"http": {"key_window": "24h"}})


def refund(c: writ.Context) -> Refund:
    """Returns a request with zeros and an exponent, whose JSON depends on the version that has deployed the app."""
    return Refund(c.id, 0, False, Decimal("1.0E+3"))


@orders.command
def emit(c: writ.Context, state: Order, command: Emit) -> writ.Empty:
    vendor.emit(c, c.id, refund(c))
    return writ.Empty()


@orders.saga()
def call(c: writ.Context, state: Order, command: Call) -> writ.Next[writ.Empty]:
    return call.reply_now(writ.Empty(), vendor.call(c.id, refund(c), irreversible=True).then(done))


@call.step
def done(c: writ.Context, state: Order, reply: writ.Empty) -> writ.Next[writ.Empty]:
    return call.finish(reply)


app.run()
