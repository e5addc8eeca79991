"""Subscriptions, which get their price from a plan, and are charged by the calendar."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import writ
from store import app


@dataclass
class Plan:
    price_minor: Annotated[int, 1]


@dataclass
class QuoteWanted:
    pass


@dataclass
class Quote:
    price_minor: Annotated[int, 1]


@dataclass
class Subscription:
    price_minor: Annotated[int, 1]
    invoices: Annotated[int, 2]
    paid_minor: Annotated[int, 3]
    past_due: Annotated[bool, 4]


@dataclass
class Subscribe:
    plan: Annotated[str, 1]


@dataclass
class BillMonthly:
    pass


@dataclass
class BillAt:
    cron: Annotated[str, 1, writ.Required]
    zone: Annotated[str, 2] = ""


@dataclass
class Renew:
    pass


@dataclass
class Refund:
    amount_minor: Annotated[int, 1]


plans = app.kind("plan", Plan)
# [START window]
subscriptions = app.kind("subscription", Subscription, window=timedelta(days=4))
# [END window]


@plans.command
def set_price(c: writ.Context, s: Plan, cmd: Plan) -> Plan:
    s.price_minor = cmd.price_minor
    return s


# [START ask]
@plans.command
def quote_wanted(c: writ.Context, s: Plan, cmd: QuoteWanted) -> Quote:
    if not s.price_minor:
        raise writ.Reject("NO_PLAN", "there is no such plan")
    return Quote(s.price_minor)


quotes = subscriptions.requester(quote_wanted)


@subscriptions.command
def subscribe(c: writ.Context, s: Subscription, cmd: Subscribe) -> Subscription | None:
    quotes.emit(c, cmd.plan, QuoteWanted())
    c.reply_later(timedelta(seconds=10))
    return None


@quotes.on_answer
def quoted(c: writ.Context, s: Subscription, answer: writ.Answer[QuoteWanted, Quote]) -> None:
    pending = subscribe.pending(c)
    if pending is None:  # the deadline has passed
        raise writ.Ignore()
    if answer.declined:
        pending.reject(writ.Reject("NO_PRICE", f"{pending.command.plan} has no price"))
    elif s.price_minor:
        pending.reject(writ.Reject("SUBSCRIBED", "there is a subscription already"))
    else:
        s.price_minor = answer.reply.price_minor
        pending.reply(s)


# [END ask]


# [START deadline]
@subscribe.on_deadline
def no_quote(c: writ.Context, s: Subscription, pending: writ.Pending[Subscribe, Subscription]) -> None:
    pending.reject(writ.Reject("NO_QUOTE", "the plan has not answered"))


# [END deadline]


@subscriptions.command
def bill_monthly(c: writ.Context, s: Subscription, cmd: BillMonthly) -> Subscription:
    # [START months]
    c.set_timer("renew", Renew(), months=1, catch_up="all")
    # [END months]
    return s


@subscriptions.command
def bill_at(c: writ.Context, s: Subscription, cmd: BillAt) -> Subscription:
    # [START cron]
    try:
        writ.check_calendar(cmd.cron, cmd.zone)
    except ValueError as error:
        raise writ.Invalid("cron", str(error))
    c.set_timer("renew", Renew(), cron=cmd.cron, zone=cmd.zone, catch_up="all")
    # [END cron]
    return s


# [START sink]
@dataclass
class Charge:
    customer: Annotated[str, 1]
    amount_minor: Annotated[int, 2]


@dataclass
class ChargeResult:
    status: Annotated[str, 1]


charges = subscriptions.sink("processor", Charge, ChargeResult, {"http": {"key_window": "24h", "declined": [402]}})


@subscriptions.command_with(private=True)
def renew(c: writ.Context, s: Subscription, cmd: Renew) -> Subscription:
    s.invoices += 1
    charges.emit(c, c.id, Charge(c.id, s.price_minor), key=f"invoice/{c.id}/{s.invoices}")
    return s


@charges.on_answer
def charged(c: writ.Context, s: Subscription, answer: writ.Answer[Charge, ChargeResult]) -> None:
    if answer.declined is not None or answer.reply.status == "failed":
        s.past_due = True
    elif answer.reply.status == "succeeded":
        s.paid_minor += answer.request.amount_minor


# [END sink]

# [START source]
hooks = writ.Source("processor-hooks", {"webhook": {"retry_horizon": "3d"}, "routes": {"*": "ignore"}})
refunded = hooks.route("charge.refunded", {"id": "/customer", "fields": "/data"})


@subscriptions.command_with(private=True, routes=[refunded])
def refund(c: writ.Context, s: Subscription, cmd: Refund) -> Subscription:
    s.paid_minor -= cmd.amount_minor
    return s


# [END source]
