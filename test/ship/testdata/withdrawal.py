"""Prints the outcome of a negative withdrawal, whose rule the library of 0.9.0 missed because of the alias."""

from typing import Annotated

import writ
from pydantic import Field
from pydantic.dataclasses import dataclass
from writ.testing import Runtime


@dataclass
class Wallet:
    cents: Annotated[int, 1]


@dataclass
class Withdraw:
    amount_minor: Annotated[int, 1, Field(gt=0, alias="amountMinor")]


app = writ.App("wallets.v1")


@app.kind("wallet", Wallet).command
def withdraw(c: writ.Context, wallet: Wallet, cmd: Withdraw) -> Wallet:
    wallet.cents -= cmd.amount_minor
    return wallet


negative = Withdraw(amountMinor=1)
negative.amount_minor = -500
with Runtime(app) as runtime:
    try:
        print("executed", runtime.call(withdraw, "a", negative))
    except writ.NotExecutedError as error:
        print(error.reason)
