"""An order reserves stock, charges a card and ships. If it cannot ship, Writ undoes the rest. Amounts are in cents."""

from dataclasses import asdict, dataclass
from datetime import timedelta
from typing import Annotated, Literal

import vendor
import writ
from writ import Context, Next


@dataclass
class Place:
    sku: Annotated[str, 1]
    quantity: Annotated[int, 2]
    card: Annotated[str, 3]
    address: Annotated[str, 4]

    def __post_init__(self) -> None:
        if not self.sku or self.quantity < 1:
            raise ValueError("an order needs at least one item of a sku")


@dataclass
class Cancel:
    pass


@dataclass
class Order:
    status: Annotated[Literal["new", "open", "shipped", "failed"], 1]
    tracking: Annotated[str, 2]
    failure: Annotated[str, 3]


@dataclass
class Stock:
    count: Annotated[int, 1]
    price: Annotated[int, 2]


@dataclass
class Reserve:
    quantity: Annotated[int, 1]


@dataclass
class Reserved:
    total: Annotated[int, 1]


@dataclass
class Release:
    quantity: Annotated[int, 1]


@dataclass
class Charge:
    cents: Annotated[int, 1]
    card: Annotated[str, 2]


@dataclass
class Refund:
    charge: Annotated[str, 1]


@dataclass
class Ship:
    address: Annotated[str, 1]


@dataclass
class Receipt:
    id: Annotated[str, 1]


app = writ.App("orders.v1", reuse_threads=True)
orders, stock = app.kind("order", Order), app.kind("stock", Stock)
orders.index("status")
# [START parts]
charges = orders.sink("payments", Charge, Receipt, {"worker": {"key_window": "24h"}})
refunds = orders.sink("payments", Refund, Receipt)
shipments = orders.sink("carrier", Ship, Receipt, {"worker": {"key_window": "24h"}})


@stock.command_with(requested_by=["order"])
def reserve(c: Context, s: Stock, cmd: Reserve) -> Reserved:
    if s.count < cmd.quantity:
        raise writ.Reject("SOLD_OUT", f"only {s.count} are left")
    s.count -= cmd.quantity
    return Reserved(s.price * cmd.quantity)
    # [END parts]


@stock.command_with(requested_by=["order"])
def release(c: Context, s: Stock, cmd: Release) -> Stock:
    s.count += cmd.quantity
    return s


@stock.command
def restock(c: Context, s: Stock, cmd: Stock) -> Stock:
    s.count, s.price = s.count + cmd.count, cmd.price
    return s


# [START flow]
@orders.saga(deadline=timedelta(minutes=15))
def place(c: Context, order: Order, cmd: Place) -> Next[Order]:
    if c.exists:
        raise writ.Reject("PLACED", "this order has been placed")
    order.status = "open"
    return reserve.call(cmd.sku, Reserve(cmd.quantity), undo=release.call(cmd.sku, Release(cmd.quantity))).then(pay)


@place.step
def pay(c: Context, order: Order, reserved: Reserved) -> Next[Order]:
    return charges.call(c.id, Charge(reserved.total, place.command(c).card), undo=refund).then(ship)


@place.undo
def refund(c: Context, order: Order, charge: Receipt) -> writ.Request[Receipt]:
    return refunds.call(c.id, Refund(charge.id))


@place.step
def ship(c: Context, order: Order, charge: Receipt) -> Next[Order]:
    return shipments.call(c.id, Ship(place.command(c).address), irreversible=True).then(done)


@place.step
def done(c: Context, order: Order, parcel: Receipt) -> Next[Order]:
    order.status, order.tracking = "shipped", parcel.id
    return place.finish(order)


@place.on_undone
def failed(c: Context, order: Order, why: writ.Rejection) -> None:
    order.status, order.failure = "failed", why.reason
    # [END flow]


# [START cancel]
@orders.command
def cancel(c: Context, order: Order, cmd: Cancel) -> Order:
    place.cancel(c)
    return order
    # [END cancel]


@charges.function
def post_charge(call: writ.SinkCall, request: Charge) -> Receipt:
    return Receipt(vendor.post("charges", call.key, call.id, asdict(request)))


@refunds.function
def post_refund(call: writ.SinkCall, request: Refund) -> Receipt:
    return Receipt(vendor.post("refunds", call.key, call.id, asdict(request)))


@shipments.function
def post_parcel(call: writ.SinkCall, request: Ship) -> Receipt:
    return Receipt(vendor.post("parcels", call.key, call.id, asdict(request)))


if __name__ == "__main__":
    app.run()
