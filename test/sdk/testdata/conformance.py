"""The application of test/conformance."""

import asyncio
import threading
from collections.abc import Awaitable
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from typing import Annotated

import writ
from writ import Context, Next


@dataclass
class Box:
    total: Annotated[int, 1] = 0
    label: Annotated[str, 2] = ""
    notes: Annotated[list[str], 3] = field(default_factory=list)


@dataclass
class Add:
    n: Annotated[int, 1]
    forward_to: Annotated[str, 2] = ""


@dataclass
class Added:
    n: Annotated[int, 1]


@dataclass
class Label:
    label: Annotated[str, 1]


@dataclass
class Item:
    key: Annotated[str, 1]
    n: Annotated[int, 2]


@dataclass
class Put:
    items: Annotated[list[Item], 1]


@dataclass
class Sum:
    start: Annotated[str, 1]
    end: Annotated[str, 2]


@dataclass
class Total:
    count: Annotated[int, 1]
    sum: Annotated[int, 2]


@dataclass
class Remind:
    name: Annotated[str, 1]
    after_ms: Annotated[int, 2]


@dataclass
class Ring:
    pass


@dataclass
class Wait:
    within_ms: Annotated[int, 1]
    echo: Annotated[bool, 2]


@dataclass
class Echo:
    pass


@dataclass
class Release:
    pass


@dataclass
class Charge:
    n: Annotated[int, 1]


@dataclass
class Receipt:
    id: Annotated[str, 1]


@dataclass
class Misbehave:
    how: Annotated[str, 1]


@dataclass
class Remove:
    pass


@dataclass
class Take:
    n: Annotated[int, 1]


@dataclass
class Borrow:
    box: Annotated[str, 1]
    n: Annotated[int, 2]
    late: Annotated[bool, 3]


@dataclass
class Collect:
    boxes: Annotated[list[str], 1]
    label: Annotated[str, 2]
    wait_ms: Annotated[int, 3]
    deadline_ms: Annotated[int, 4]
    early: Annotated[bool, 5]


@dataclass
class Decide:
    label: Annotated[str, 1]
    n: Annotated[int, 2]


app = writ.App("writ.conformance.v1")
box = app.kind("box", Box)
items = box.table("items", Item)
history = box.journal("history", Added)
box.index("label")
processor = box.sink("processor", Charge, Receipt, {"http": {"key_window": "24h", "declined": [402]}})
vendor = box.sink("vendor", Charge, Receipt, {"worker": {"key_window": "24h", "timeout": "3s"}})
hooks = writ.Source("hooks", {"webhook": {"retry_horizon": "1h"}})


@box.command_with(routes=[hooks.route("added", {"id": "/box", "fields": "/data"})])
def add(c: Context, b: Box, cmd: Add) -> Box:
    b.total += cmd.n
    if cmd.n < 0:
        raise writ.Invalid("n", "must not be negative")
    if cmd.n in (0, 13):
        raise writ.Reject("UNLUCKY", "not this number", code=writ.Code.OUT_OF_RANGE, details={"box": c.id})
    history.append(c, Added(cmd.n))
    if cmd.forward_to:
        c.emit(box, cmd.forward_to, Added(cmd.n))
    if c.caller.source:
        b.notes.append(f"source {c.caller.source}")
    c.log("added", "debug", n=cmd.n)
    return b


@box.event
def added(c: Context, b: Box, event: Added) -> None:
    if not c.exists:
        raise writ.Ignore
    b.total += event.n
    b.label = f"from {c.source.kind}/{c.source.id}"


@box.command
def label(c: Context, b: Box, cmd: Label) -> Box:
    b.label = cmd.label
    return b


@box.command
def put(c: Context, b: Box, cmd: Put) -> Total:
    total = Total(0, 0)
    for item in cmd.items:
        if old := items.get(c, item.key):
            total.count += 1
            item.n += old.n
        total.sum += item.n
        if item.n:
            items.put(c, item.key, item)
        else:
            items.delete(c, item.key)
    return total


@box.query
def summed(c: Context, b: Box, query: Sum) -> Total:
    found = [item.n for _, item in items.range(c, query.start, query.end)]
    return Total(len(found), sum(found))


@box.command
def remind(c: Context, b: Box, cmd: Remind) -> Box:
    if cmd.after_ms:
        c.set_timer(cmd.name, Ring(), after=timedelta(milliseconds=cmd.after_ms))
    else:
        c.cancel_timer(cmd.name)
    return b


@box.command_with(private=True)
def ring(c: Context, b: Box, cmd: Ring) -> Box:
    if c.due and c.due <= c.time:
        b.notes.append(f"timer {c.caller.timer}")
    return b


@box.command
def wait(c: Context, b: Box, cmd: Wait) -> Box | None:
    b.notes.append("waiting")
    if cmd.echo:
        c.emit(box, c.id, Echo())
    c.reply_later(timedelta(milliseconds=cmd.within_ms))
    return None


@wait.on_deadline
def late(c: Context, b: Box, pending: writ.Pending[Wait, Box]) -> None:
    b.notes.append(f"deadline {pending.command.within_ms}")
    pending.reject(writ.Reject("LATE", "nobody came"))


@box.event
def echo(c: Context, b: Box, event: Echo) -> None:
    if pending := wait.pending(c):
        pending.reply(Box(label="echo"))


@box.command
def release(c: Context, b: Box, cmd: Release) -> Box:
    for pending in wait.all_pending(c):
        b.total += 1
        pending.reply(Box(pending.command.within_ms, "released"))
    return b


@box.command
def charge(c: Context, b: Box, cmd: Charge) -> Box:
    deadline = datetime.fromtimestamp(cmd.n, timezone.utc) if cmd.n >= 1000 else None
    (vendor if cmd.n >= 100 else processor).emit(c, c.id, cmd, key=f"charge-{cmd.n}", deadline=deadline)
    return b


released, postponed, cancelled = threading.Event(), threading.Event(), threading.Event()


@vendor.function(limit=16)
def sell(call: writ.SinkCall, request: Charge) -> Receipt | Awaitable[Receipt]:
    if request.n == 105:
        raise TimeoutError("on purpose")
    if call.deadline and call.attempt < 3:
        raise writ.NotYet(timedelta(milliseconds=1), "BUSY")
    if call.deadline and request.n >= 1000:
        return Receipt(f"until {call.deadline.timestamp():.0f}")
    if request.n == 100:
        released.wait()
    if request.n == 101 and not postponed.is_set():
        postponed.set()
        raise writ.NotYet(timedelta(milliseconds=100), "BUSY")
    if request.n == 106 and asyncio.run(call.unwanted.wait_async()):
        released.set()
        raise RuntimeError("stopped")
    if request.n == 107:
        return Receipt("half a character: \ud83d")
    if request.n == 104:
        released.set()
    receipt = Receipt(f"{call.key} {call.tenant}/{call.source.kind}/{call.id}")
    return sell_async(call, request.n, receipt) if request.n in (102, 103) else receipt


async def sell_async(call: writ.SinkCall, n: int, receipt: Receipt) -> Receipt:
    if n == 102:
        raise writ.Reject("EXPIRED", "the card has expired") if call.in_doubt else SystemExit("on purpose")
    if not cancelled.is_set():
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()
    return receipt


@vendor.on_answer
def sold(c: Context, b: Box, a: writ.Answer[Charge, Receipt]) -> None:
    b.notes.append("too late" if a.expired else a.declined or a.reply.id)


@processor.on_answer
def answered(c: Context, b: Box, a: writ.Answer[Charge, Receipt]) -> None:
    b.notes.append(f"declined {a.request.n} {a.status}" if a.declined else f"paid {a.request.n} {a.reply.id}")


@box.command
def misbehave(c: Context, b: Box, cmd: Misbehave) -> Box:
    b.total += 1
    if cmd.how == "not_yet":
        raise writ.NotYet(timedelta(minutes=1), "CLOSED", "come back later")
    if cmd.how != "stray":
        raise RuntimeError("on purpose")
    c.emit("stranger", "1", Added(1))
    return b


@box.command
def remove(c: Context, b: Box, cmd: Remove) -> Box:
    c.delete()
    return b


@box.command_with(requested_by=["box"])
def take(c: Context, b: Box, cmd: Take) -> Total:
    if b.total < cmd.n:
        raise writ.Reject("SHORT", "too few", code=writ.Code.OUT_OF_RANGE, details={"has": str(b.total)})
    b.total, b.label = b.total - cmd.n, f"for {c.requester.kind}/{c.requester.id}"
    return Total(0, b.total)


loans = box.requester(app.foreign_command("box", Take, Total))


@box.command
def borrow(c: Context, b: Box, cmd: Borrow) -> Box:
    loans.emit(c, cmd.box, Take(cmd.n), deadline=timedelta(hours=-1) if cmd.late else None)
    return b


@loans.on_answer
def lent(c: Context, b: Box, a: writ.Answer[Take, Total]) -> None:
    if no := a.rejection:
        b.notes.append("too late" if a.expired else f"{no.reason} {no.code} {no.message} {no.details['has']}")
    elif a.request.n == 0:
        b.total += 1
        if b.total < 40:
            loans.emit(c, c.source.id, a.request, new_chain=True)
    else:
        b.notes.append(f"{c.source.id} gave {a.request.n}, has {a.reply.sum}")


@box.saga(deadline=timedelta(hours=1), returns_view=True)
def collect(c: Context, b: Box, cmd: Collect) -> Next[Box]:
    requests = [take.call(id, Take(1), undo=add.call(id, Add(1, ""))) for id in cmd.boxes]
    return writ.gather(requests, taken).label(cmd.label).deadline(timedelta(milliseconds=cmd.deadline_ms))


@collect.join
def taken(c: Context, b: Box, totals: list[Total | Receipt]) -> Next[Box]:
    b.notes += [f"left {total.sum}" for total in totals if isinstance(total, Total)]
    return vendor.call(c.id, Charge(200), undo=refund, key=f"fee-{c.id}", timeout=timedelta(hours=1)).then(paid)


@collect.undo
def refund(c: Context, b: Box, receipt: Receipt) -> writ.Request[Box]:
    return label.call(c.id, Label(f"{c.source.kind} refunds {receipt.id}"))


@collect.step
def paid(c: Context, b: Box, receipt: Receipt) -> Next[Box]:
    return writ.sleep(timedelta(milliseconds=1), rested)


@collect.step
def rested(c: Context, b: Box, _: writ.Empty) -> Next[Box]:
    cmd = collect.command(c)
    waiting = writ.wait(decided, timeout=timedelta(milliseconds=cmd.wait_ms)).otherwise(undecided)
    return collect.reply_now(Box(label="early"), waiting) if cmd.early else waiting


@collect.step
def decided(c: Context, b: Box, decision: Decide) -> Next[Box]:
    return add.call(c.id, Add(decision.n, ""), irreversible=True).then(done)


decided.renamed_from("approved")


@collect.recovery
def undecided(c: Context, b: Box, why: writ.Rejection) -> Next[Box]:
    return label.call(c.id, Label(why.reason), harmless=True).then(done)


@collect.step
def done(c: Context, b: Box, reply: Box) -> Next[Box]:
    return collect.finish(reply)


@collect.on_undone
def undone(c: Context, b: Box, why: writ.Rejection) -> None:
    b.notes.append(f"undone {why.reason}")


@box.command
def decide(c: Context, b: Box, cmd: Decide) -> Box:
    if cmd.n < 0:
        b.label = f"{collect.running(c, label=cmd.label)} {collect.running(c, label='other')}".lower()
    elif cmd.n:
        decided.signal(c, cmd, label=cmd.label)
    else:
        collect.cancel(c, label=cmd.label)
    return b


@dataclass
class Delegate:
    box: Annotated[str, 1]


@box.saga(deadline=timedelta(hours=1))
def delegate(c: Context, b: Box, cmd: Delegate) -> Next[Box]:
    if not cmd.box:
        return delegate.reply_now(b, writ.wait(ended))
    requests: list[writ.Request[Box | Receipt | Total]] = [
        collect.call(cmd.box, Collect([], "", 1, 3600000, False), own_undos=True),
        processor.call(c.id, Charge(2), key=f"charge-2-{c.id}", harmless=True),
        vendor.call("quote", Charge(105), harmless=True, timeout=timedelta(seconds=1), give_up=True),
        summed.call("priced", Sum("", "")),
    ]
    return writ.gather(requests, joined).otherwise(sort)


@delegate.join
def joined(c: Context, b: Box, replies: list[Box | Receipt | Total]) -> Next[Box]:
    return delegate.finish(b)


@delegate.recovery
def sort(c: Context, b: Box, why: writ.Rejection) -> Next[Box]:
    for result in delegate.results(c, Box, Total):
        if result.refusal:
            b.notes.append(f"{result.refusal.reason} {result.body.decode()}")
        elif isinstance(result.reply, Box):
            b.notes.append(result.reply.label)
        elif isinstance(result.reply, Total):
            b.notes.append(f"sum {result.reply.sum}")
    request = vendor.call("order", Charge(105), undo_anyway=label.call(c.id, Label("cancelled")))
    return request.then(ended).deadline(timedelta(seconds=1))


@delegate.step
def ended(c: Context, b: Box, receipt: Receipt) -> Next[Box]:
    return delegate.finish(b)


@delegate.on_abandoned
def abandoned(c: Context, b: Box, why: writ.Rejection) -> None:
    b.label = why.reason


if __name__ == "__main__":
    app.run()
