"""An app whose arguments select its version."""

import enum
import sys
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from typing import Annotated

import writ

Tip = Decimal if "decimal" in sys.argv else str
Status = enum.Enum("Status", {"OPEN": "open", "CANCELLED": "canceled" if "respelled" in sys.argv else "cancelled"})
if "former" in sys.argv:
    writ.FormerNames({"canceled": ["cancelled"]})(Status)


@dataclass
class Order:
    status: Annotated[Status, 1] = Status.OPEN
    total: Annotated[Decimal, 2, writ.Required if "required" in sys.argv else None] = Decimal(0)
    due: Annotated[date, 3] = date.min
    tip: Annotated[Tip, 4] = Tip()


app = writ.App("shop")
orders = app.kind("order", Order)
orders.index("total")
orders.sink("mail", Order, writ.Empty, {"http": {"url": "http://127.0.0.1", "timeout": "5s"}})
copies, log = orders.table("copies", Order), orders.journal("log", Order)


@orders.command
def put(c: writ.Context, order: Order, cmd: Order) -> Order:
    vars(order).update(vars(cmd))
    copies.put(c, "last", cmd)
    log.append(c, cmd)
    c.set_timer("again", cmd, after=timedelta(days=1))
    return order


app.run()
