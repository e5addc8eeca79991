"""Orders, which have a timer, an index and a sink function."""

from dataclasses import dataclass
from typing import Annotated

# [START timer]
from datetime import timedelta

# [END timer]
# [START function]
import json
from urllib.error import HTTPError
from urllib.request import Request

# [END function]
import writ
from store import app


# [START timer]
@dataclass
class Order:
    status: Annotated[str, 1]
    amount_minor: Annotated[int, 2]
    receipt: Annotated[str, 3]


@dataclass
class Place:
    amount_minor: Annotated[int, 1]


@dataclass
class Cancel:
    pass


@dataclass
class Expire:
    pass


orders = app.kind("order", Order)


@orders.command
def place(c: writ.Context, s: Order, cmd: Place) -> Order:
    if c.exists:
        raise writ.Reject("ORDER_EXISTS", "the order was placed before", code=writ.Code.ALREADY_EXISTS)
    s.status, s.amount_minor = "open", cmd.amount_minor
    c.set_timer("expiry", Expire(), after=timedelta(minutes=15))
    return s


@orders.command
def cancel(c: writ.Context, s: Order, cmd: Cancel) -> Order:
    if s.status != "open":
        raise writ.Reject("NOT_OPEN", "the order is not open")
    s.status = "cancelled"
    c.cancel_timer("expiry")
    return s


@orders.command_with(private=True)
def expire(c: writ.Context, s: Order, cmd: Expire) -> Order:
    s.status = "expired"
    return s


# [END timer]

# [START index]
orders.index("by_status", "status")
# [END index]


# [START sink]
@dataclass
class Payment:
    card: Annotated[str, 1]
    amount_minor: Annotated[int, 2]


@dataclass
class Receipt:
    id: Annotated[str, 1]


payments = orders.sink("payments", Payment, Receipt, {"worker": {"key_window": "24h"}})
# [END sink]


# [START function]
@payments.function  # it can also be an "async def"
def charge(call: writ.SinkCall, payment: Payment) -> Receipt:
    body = json.dumps({"card": payment.card, "amount_minor": payment.amount_minor}).encode()
    headers = {"Content-Type": "application/json", "Idempotency-Key": call.key}
    request = Request("http://localhost:8090/charges", body, headers)
    try:
        with writ.send_http(request, timeout=call.timeout) as response:
            return Receipt(json.load(response)["id"])
    except HTTPError as error:
        if error.code == 402:
            raise writ.Reject("CARD_DECLINED")
        raise  # Writ repeats the call with the same key


# [END function]


# [START pay]
@dataclass
class Pay:
    card: Annotated[str, 1]


@orders.command
def pay(c: writ.Context, s: Order, cmd: Pay) -> Order:
    if s.status != "open":
        raise writ.Reject("NOT_OPEN", "the order is not open")
    s.status = "charging"
    c.cancel_timer("expiry")
    payment = Payment(cmd.card, s.amount_minor)
    payments.emit(c, c.id, payment, key=f"charge/{c.id}", deadline=timedelta(hours=1))
    c.reply_later(timedelta(seconds=20))
    return s  # the reply if the answer takes longer


@payments.on_answer
def answered(c: writ.Context, s: Order, answer: writ.Answer[Payment, Receipt]) -> None:
    if answer.declined is None:
        s.status, s.receipt = "paid", answer.reply.id
    else:
        s.status = "declined"
    if pending := pay.pending(c):
        pending.reply(s)


# [END pay]
