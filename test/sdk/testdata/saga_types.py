"""Mistakes in sagas that mypy must find. With --strict, it reports each "ignore" that hides no error."""

from datetime import timedelta

import writ
from conformance import Box, Receipt, Take, Total, collect, decided, done, paid, refund, take, taken, undecided
from writ import Context, Next


def mistakes(c: Context, pause: timedelta) -> None:
    request = take.call("a", Take(1), harmless=True)
    take.call("a", Box())  # type: ignore[arg-type]
    take.call("a", Take(1), undo=refund)  # type: ignore[arg-type]
    take.call("a", Take(1), undo=Take(1))  # type: ignore[arg-type]
    request.then(paid)  # type: ignore[arg-type]
    request.then(taken)  # type: ignore[arg-type]
    writ.gather([request], taken).otherwise(undecided)
    writ.gather([collect.call("a", collect.command(c))], taken)  # type: ignore
    writ.sleep(pause, paid)  # type: ignore[arg-type]
    writ.wait(decided).otherwise(done)  # type: ignore[arg-type]
    decided.signal(c, Box())  # type: ignore[arg-type]
    collect.finish(Receipt(""))  # type: ignore[arg-type]


def mixes_replies(total: writ.Request[Total], receipt: writ.Request[Receipt]) -> Next[Box]:
    requests: list[writ.Request[Total | Receipt]] = [total, receipt]
    return writ.gather(requests, mixed)


@collect.join
def mixed(c: Context, b: Box, replies: list[Total | Receipt]) -> Next[Box]:
    return collect.finish(b)


@collect.step
def names_a_later_step(c: Context, b: Box, total: Total) -> Next[Box]:
    return take.call("a", Take(1), harmless=True).then(lacks_then)  # type: ignore[arg-type]


@collect.step
def lacks_then(c: Context, b: Box, receipt: Receipt) -> Next[Box]:
    return take.call("a", Take(1), harmless=True)  # type: ignore[return-value]


@collect.step  # type: ignore[arg-type]
def has_another_state(c: Context, b: Total, receipt: Receipt) -> Next[Box]:
    return collect.finish(Box())
