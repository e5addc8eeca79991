"""A refund sets money aside, and waits up to three days for an approval before it pays."""

from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Literal

import writ
from writ import Context, Next


@dataclass
class Claim:
    account: Annotated[str, 1]
    cents: Annotated[int, 2]

    def __post_init__(self) -> None:
        if self.cents < 1:
            raise ValueError("the amount must be positive")


@dataclass
class Decide:
    approved: Annotated[bool, 1]


@dataclass
class Refund:
    status: Annotated[Literal["new", "waiting", "decided", "paid", "denied"], 1]


@dataclass
class Budget:
    cents: Annotated[int, 1]


@dataclass
class Spend:
    cents: Annotated[int, 1]


app = writ.App("refunds.v1", reuse_threads=True)
refunds, budgets = app.kind("refund", Refund), app.kind("budget", Budget)
bank = refunds.sink("bank", Claim, writ.Empty, {"http": {"key_window": "24h", "declined": [402]}})


@budgets.command
def fund(c: Context, budget: Budget, cmd: Budget) -> Budget:
    budget.cents += cmd.cents
    return budget


@budgets.command_with(requested_by=["refund"])
def spend(c: Context, budget: Budget, cmd: Spend) -> Budget:
    if budget.cents < cmd.cents:
        raise writ.Reject("NO_BUDGET", f"only {budget.cents} cents are left")
    budget.cents -= cmd.cents
    return budget


@refunds.saga(deadline=timedelta(days=4))
def claim(c: Context, refund: Refund, cmd: Claim) -> Next[Refund]:
    if c.exists:
        raise writ.Reject("CLAIMED", "this refund has been claimed")
    return spend.call("support", Spend(cmd.cents), undo=fund.call("support", Budget(cmd.cents))).then(review)


# [START wait]
@claim.step
def review(c: Context, refund: Refund, budget: Budget) -> Next[Refund]:
    refund.status = "waiting"
    return claim.reply_now(refund, then=writ.wait(decided, timeout=timedelta(days=3)).otherwise(overdue))


@refunds.command
def decide(c: Context, refund: Refund, cmd: Decide) -> Refund:
    if not cmd.approved and claim.running(c):
        claim.cancel(c)  # unlike a signal, this withdraws a payment that waits for the bank
    elif cmd.approved and refund.status == "waiting":
        refund.status = "decided"
        decided.signal(c, cmd)
    else:
        raise writ.Reject("NOT_WAITING", "the refund needs no decision")
    return refund


@claim.step
def decided(c: Context, refund: Refund, decision: Decide) -> Next[Refund]:
    return bank.call(c.id, claim.command(c), irreversible=True).then(paid)
    # [END wait]


# [START recovery]
@claim.recovery
def overdue(c: Context, refund: Refund, why: writ.Rejection) -> Next[Refund]:
    if claim.command(c).cents > 2000:
        raise writ.Reject(why.reason)
    refund.status = "decided"
    return bank.call(c.id, claim.command(c), irreversible=True).then(paid)
    # [END recovery]


@claim.step
def paid(c: Context, refund: Refund, _: writ.Empty) -> Next[Refund]:
    refund.status = "paid"
    return claim.finish(refund)


@claim.on_undone
def denied(c: Context, refund: Refund, why: writ.Rejection) -> None:
    refund.status = "denied"


if __name__ == "__main__":
    app.run()
