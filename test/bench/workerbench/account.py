"""The account of "writ bench" in Python, with only the command that the benchmark sends."""

from dataclasses import dataclass
from typing import Annotated

from writ import App, Context, Reject

app = App("writ.account.v1", emits_to=["statement"])


@dataclass
class Balance:
    amount_minor: Annotated[int, 1]
    currency: Annotated[str, 2]


@dataclass
class Deposit:
    amount_minor: Annotated[int, 1]
    currency: Annotated[str, 2]
    reference: Annotated[str, 3]


@app.message
@dataclass
class Posted:
    amount_minor: Annotated[int, 1]
    currency: Annotated[str, 2]
    day: Annotated[str, 3]
    reference: Annotated[str, 4]


account = app.kind("account", Balance)


@account.command
def deposit(c: Context, balance: Balance, cmd: Deposit) -> Balance:
    if cmd.amount_minor <= 0 or balance.currency not in ("", cmd.currency):
        raise Reject("REFUSED")
    balance.amount_minor += cmd.amount_minor
    balance.currency = cmd.currency
    c.emit("statement", "all", Posted(cmd.amount_minor, cmd.currency, c.time.date().isoformat(), cmd.reference))
    return balance


app.run()
