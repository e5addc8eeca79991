"""Orders that charge a card, with a load and a check for "writ chaos". See docs/guides/chaos.md.

    charges.py [load | check]

With FORGET_KEY=1, the sink function has a bug that only a crash reveals.
"""

import os
import sqlite3
import sys
import uuid
from contextlib import closing
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import writ


@dataclass
class Place:
    amount_minor: Annotated[int, 1]


@dataclass
class Order:
    charge: Annotated[int, 1]


@dataclass
class Charge:
    order: Annotated[str, 1]
    amount_minor: Annotated[int, 2]


@dataclass
class Receipt:
    id: Annotated[int, 1]


def bank() -> sqlite3.Connection:
    """Opens a stand-in for a payment provider. It is a file, so it survives the worker."""
    db = sqlite3.connect(os.environ["WRIT_CHAOS_DIR"] + "/bank.db", timeout=30, isolation_level=None)
    db.execute("CREATE TABLE IF NOT EXISTS charges (key UNIQUE, order_id, amount_minor)")
    return db


app = writ.App("orders.v1", reuse_threads=True)
orders = app.kind("order", Order)
payments = orders.sink("payments", Charge, Receipt, {"worker": {"key_window": "24h"}})


@orders.saga(deadline=timedelta(minutes=15))
def place(c: writ.Context, order: Order, cmd: Place) -> writ.Next[Order]:
    return payments.call(c.id, Charge(c.id, cmd.amount_minor), irreversible=True).then(charged)


@place.step
def charged(c: writ.Context, order: Order, receipt: Receipt) -> writ.Next[Order]:
    order.charge = receipt.id
    return place.finish(order)


@payments.function
def charge(call: writ.SinkCall, request: Charge) -> Receipt:
    key = str(uuid.uuid4()) if os.environ.get("FORGET_KEY") else call.key
    with closing(bank()) as db:
        db.execute("INSERT OR IGNORE INTO charges VALUES (?, ?, ?)", (key, request.order, request.amount_minor))
        return Receipt(db.execute("SELECT rowid FROM charges WHERE key = ?", (key,)).fetchone()[0])


ORDERS = [f"o{n}" for n in range(30)]


def load(client: writ.Client) -> None:
    for order in ORDERS:
        client.call(place, order, Place(500), key="place")


def check(client: writ.Client) -> None:
    with closing(bank()) as db:
        for order in ORDERS:
            charges = db.execute("SELECT rowid FROM charges WHERE order_id = ?", (order,)).fetchall()
            if len(charges) != 1:
                sys.exit(f"order {order} was charged {len(charges)} times")
            if client.get(orders, order).charge != charges[0][0]:
                sys.exit(f"order {order} does not know its charge")


if len(sys.argv) > 1:
    {"load": load, "check": check}[sys.argv[1]](writ.Client(os.environ["WRIT_URL"].split(",")))
else:
    app.run()
