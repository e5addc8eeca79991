"""Usage-based billing: a customer gets an invoice each month, whose charge is retried until it is paid or lost."""

import os
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Literal

import httpx
import writ
from writ import Context, Next

type Status = Literal["open", "overdue", "paid", "lost"]


@dataclass
class Customer:
    card: Annotated[str, 1] = ""
    units: Annotated[int, 2] = 0


@dataclass
class Open:
    card: Annotated[str, 1]


@dataclass
class Use:
    units: Annotated[int, 1]


@dataclass
class CloseMonth:
    pass


@dataclass
class Charge:
    customer: Annotated[str, 1]
    card: Annotated[str, 2]
    cents: Annotated[int, 3]


@dataclass
class Invoice:
    status: Annotated[Status, 1] = "open"
    customer: Annotated[str, 2] = ""
    attempts: Annotated[int, 3] = 0


@dataclass
class Transferred:
    pass


@dataclass
class Notice:
    proto_name = "billing.v1.Notice"  # the app notify.v1 uses it too
    invoice: Annotated[str, 1]
    status: Annotated[Status, 2]


app = writ.App("billing.v1", emits_to=["endpoint"])
app.message(Notice)
# [START stream]
customers = app.kind("customer", Customer, window=timedelta(days=7))
# [END stream]
statements = customers.journal("statements", Charge)
invoices = app.kind("invoice", Invoice, window=timedelta(days=4))
bank = writ.Source("bank", {"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}})

# [START httpx]
payments = invoices.sink("payments", Charge, writ.Empty, {"worker": {"key_window": "24h"}})
vendor = httpx.Client(base_url=os.environ["VENDOR_URL"], timeout=20)


@payments.function
def send_charge(call: writ.SinkCall, charge: Charge) -> None:
    body = {"card": charge.card, "cents": charge.cents}
    try:
        response = vendor.post("/charges", json=body, headers={"Idempotency-Key": call.key})
    except httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout:  # nothing was sent
        raise writ.NoConnection("the vendor") from None
    if response.status_code == 402:
        raise writ.Reject("CARD_DECLINED")
    if response.status_code == 429:
        raise writ.NotYet(timedelta(seconds=2), "RATE_LIMIT")
    response.raise_for_status()
    # [END httpx]


def mark(c: Context, invoice: Invoice, status: Status) -> None:
    if status != invoice.status:
        invoice.status = status
        c.emit("endpoint", invoice.customer, Notice(c.id, status))


# [START retry]
PAUSES = [timedelta(days=days) for days in (1, 3, 5)]


def attempt(c: Context, invoice: Invoice) -> Next[None]:
    invoice.attempts += 1
    return payments.call(c.id, collect.command(c), irreversible=True).then(charged).otherwise(declined)


@invoices.saga(requested_by=["customer"])
def collect(c: Context, invoice: Invoice, charge: Charge) -> Next[None]:
    invoice.customer = charge.customer
    return attempt(c, invoice)


@collect.step
def charged(c: Context, invoice: Invoice, _: writ.Empty) -> Next[None]:
    mark(c, invoice, "paid")
    return collect.finish(None)


@collect.recovery
def declined(c: Context, invoice: Invoice, why: writ.Rejection) -> Next[None]:
    if invoice.attempts > len(PAUSES):
        mark(c, invoice, "lost")
        return collect.finish(None)
    mark(c, invoice, "overdue")
    return writ.sleep(PAUSES[invoice.attempts - 1], again)


@collect.step
def again(c: Context, invoice: Invoice, _: writ.Empty) -> Next[None]:
    return attempt(c, invoice)


@invoices.command_with(private=True, routes=[bank.route("transfer.received", {"id": "/invoice", "fields": "/data"})])
def transferred(c: Context, invoice: Invoice, cmd: Transferred) -> None:
    if not c.exists:
        raise writ.Reject("NO_INVOICE", code=writ.Code.NOT_FOUND)
    if collect.running(c):
        collect.cancel(c)  # this also withdraws a charge that has not been sent yet
    mark(c, invoice, "paid")
    # [END retry]


collections = customers.requester(collect)


@collections.on_answer
def collected(c: Context, customer: Customer, answer: writ.Answer[Charge, None]) -> None:
    """The invoice itself tells the customer how it has ended."""


# [START create]
@customers.command
def open_account(c: Context, customer: Customer, cmd: Open) -> None:
    if c.exists:
        raise writ.Reject("EXISTS", code=writ.Code.ALREADY_EXISTS)
    customer.card = cmd.card
    c.set_timer("month", CloseMonth(), months=1, catch_up="all")


@customers.command
def use(c: Context, customer: Customer, cmd: Use) -> None:
    if not c.exists:
        raise writ.Reject("NO_CUSTOMER", code=writ.Code.NOT_FOUND)
    customer.units += cmd.units
    # [END create]


@customers.command_with(private=True)
def close_month(c: Context, customer: Customer, cmd: CloseMonth) -> None:
    charge = Charge(c.id, customer.card, cents=1000 + 2 * customer.units)
    customer.units = 0
    statements.append(c, charge)
    collections.emit(c, f"{c.id}.{c.due:%Y-%m}", charge)


if __name__ == "__main__":
    app.run()
