"""Deliveries, whose fields have declared types."""

import enum
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Annotated

import writ
from store import app


# [START types]
class Status(enum.Enum):
    OPEN = "open"
    CANCELLED = "cancelled"


@dataclass
class Delivery:
    fee: Annotated[Decimal, 1, writ.Required]
    deliver_on: Annotated[date | None, 2] = None
    status: Annotated[Status, 3] = Status.OPEN
    label: Annotated[writ.Json, 4, writ.AsJson] = None


# [END types]

deliveries = app.kind("delivery", Delivery)


# [START rename]
@deliveries.command_with(former_names=["store.v1.Shipment"])
def arrange(c: writ.Context, s: Delivery, cmd: Delivery) -> Delivery:
    s.fee, s.deliver_on, s.status, s.label = cmd.fee, cmd.deliver_on, cmd.status, cmd.label
    return s


# [END rename]
