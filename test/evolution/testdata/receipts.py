"""receipts.py billing|store [FIELD...]: billing replies with a receipt, which store passes on to a sink.

The fields are those that the receipt has after cents. A negative payment also gets one that no app declares.
"""

import sys
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated

import writ
from writ import Context, Empty, Next

role, *added = sys.argv[1:]
numbered = [(name, Annotated[int, n], 0) for n, name in enumerate(["cents", *added], 1)]
Receipt = make_dataclass("Receipt", numbered, namespace={"proto_name": "billing.v1.Receipt"})


@dataclass
class Pay:
    proto_name = "billing.v1.Pay"
    cents: Annotated[int, 1] = 0


@dataclass
class Basket:
    last: Annotated[Receipt | None, 1] = None
    all: Annotated[list[Receipt], 2] = field(default_factory=list)
    by_name: Annotated[dict[str, Receipt], 3] = field(default_factory=dict)


@dataclass
class Send:
    pass


if role == "billing":
    app = writ.App("billing.v1")

    @app.kind("wallet", Pay).command
    def pay(c: Context, s: Pay, cmd: Pay) -> Receipt:
        receipt = Receipt(cmd.cents, *[30 for _ in added])
        return receipt if cmd.cents > 0 else writ.unmarshal(Receipt, writ.marshal(receipt) + b"\x78\x01")

else:
    app = writ.App("store.v1", emits_to=["wallet"])
    baskets, charge = app.kind("basket", Basket), app.foreign_command("wallet", Pay, Receipt)
    receipts = baskets.sink("archive", Receipt, Empty, {"http": {"key_window": "24h"}})
    summaries = baskets.sink("archive", Basket, Empty, {"http": {"key_window": "24h"}})

    @baskets.saga()
    def buy(c: Context, s: Basket, cmd: Pay) -> Next[Empty]:
        return charge.call(c.id, cmd, irreversible=True).then(paid)

    @buy.step
    def paid(c: Context, s: Basket, receipt: Receipt) -> Next[Empty]:
        s.last, s.all, s.by_name = receipt, [Receipt(), receipt], {"<a>": receipt}
        receipts.emit(c, c.id, receipt)
        return buy.finish(Empty())

    @baskets.command
    def send(c: Context, s: Basket, cmd: Send) -> Empty:
        summaries.emit(c, c.id, s)
        return Empty()


app.run()
