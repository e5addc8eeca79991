"""An app with its own copies of the messages in common.v1. Arguments: the app, its kind, and the fields in order."""

import dataclasses
import sys
from datetime import timedelta
from typing import Annotated

import writ

name, kind, *fields = sys.argv[1:]


def message(short_name: str) -> type:
    numbered = [(field, Annotated[str, n + 1], dataclasses.field(default="")) for n, field in enumerate(fields)]
    return dataclasses.make_dataclass(short_name, numbered, namespace={"proto_name": "common.v1." + short_name})


Payout, Pay, Quote = message("Payout"), message("Pay"), message("Quote")
app = writ.App(name)
entities = app.kind(kind, Payout, window=timedelta(days=4))
payouts, history = entities.table("payouts", Payout), entities.journal("history", Payout)
bank, undefined = entities.sink("bank", Payout, writ.Empty), entities.sink("undefined", Payout, writ.Empty)
paid = writ.Source("hooks", {"webhook": {"retry_horizon": "3d"}}).route(kind, {"id": "/id", "fields": "/data"})


def stamped(given: object) -> Payout:
    """Appends each field's name to its value, so that a wrong encoding and a wrong decoding do not cancel out."""
    return Payout(**{field: f"{getattr(given, field)}-{field}" for field in fields})


@entities.command_with(routes=[paid])
def pay(c: writ.Context, state: Payout, command: Pay) -> Payout:
    vars(state).update(vars(stamped(command)))
    payouts.put(c, "last", state)
    history.append(c, state)
    bank.emit(c, c.id, state)
    if c.id.endswith("http"):
        undefined.emit(c, c.id, state)
    return state


@entities.query
def quote(c: writ.Context, state: Payout, query: Quote) -> Payout:
    return stamped(query)


app.run()
