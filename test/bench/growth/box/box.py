"""The Python side of the benchmark "features". Its argument is worker, client, world, or runtime and a binary."""

import json
import os
import sys
from dataclasses import dataclass, field
from datetime import timedelta
from itertools import islice
from typing import Annotated, Any

import writ
from writ.testing import Runtime, World


@dataclass
class Item:
    name: Annotated[str, 1] = ""
    count: Annotated[int, 2] = 0


@dataclass
class Box:
    done: Annotated[int, 1] = 0
    next: Annotated[int, 2] = 0
    label: Annotated[str, 3] = ""
    items: Annotated[list[Item], 4] = field(default_factory=list)


@dataclass
class Do:
    op: Annotated[str, 1]
    n: Annotated[int, 2]


@dataclass
class Look:
    n: Annotated[int, 1]


@dataclass
class Gather:
    n: Annotated[int, 1]


@dataclass
class Tick:
    pass


@dataclass
class Ping:
    pass


app = writ.App("writ.growth.v1")
boxes = app.kind("box", Box)
items, notes = boxes.table("items", Item), boxes.journal("notes", Item)
vendor = boxes.sink("vendor", Item, Item, {"worker": {"key_window": "24h"}})
boxes.index("by_label", "label")


def report(c: writ.Context, s: Box) -> None:
    if "/" in c.id:
        c.emit(boxes, c.id.split("/")[0], Ping())
    else:
        s.done += 1


def operate(c: writ.Context, s: Box, op: str, n: int) -> int:
    """Repeats an operation n times, and returns how often it has succeeded."""
    scattered = (f"{i * 7919 % s.next:08}" for i in range(n))
    match op:
        case "scan":
            return len(list(islice(items.range(c), n)))
        case "get_many":
            return len(items.get_many(c, scattered))
        case "get":
            return sum(items.get(c, key) is not None for key in scattered)
    for i in range(n):
        item = Item("item", i)
        match op:
            case "put":
                items.put(c, f"{s.next:08}", item)
                s.next += 1
            case "put_down":
                items.put(c, f"{n - i:08}", item)
            case "pop":
                items.delete(c, next(items.range(c))[0])
            case "append":
                notes.append(c, item)
            case "grow":
                s.items.append(item)
            case "label":
                s.label = c.id
            case "soon" | "later":
                after = timedelta(milliseconds=1) if op == "soon" else timedelta(hours=1000)
                c.set_timer(f"{s.next:08}", Tick(), after=after)
                s.next += 1
            case "spread" | "stream":
                c.emit(boxes, f"{c.id}/{i if op == 'spread' else 0}", Ping())
            case "report":
                report(c, s)
            case "sink":
                vendor.emit(c, f"{c.id}/{i}", item)
            case "delete":
                c.delete()
    return n


@boxes.command
def do(c: writ.Context, s: Box, cmd: Do) -> Item:
    return Item("", [operate(c, s, op, cmd.n) for op in cmd.op.split()][-1])


@boxes.command
def tick(c: writ.Context, s: Box, cmd: Tick) -> Item:
    report(c, s)
    return Item()


@boxes.event
def ping(c: writ.Context, s: Box, event: Ping) -> None:
    report(c, s)


@boxes.query
def look(c: writ.Context, s: Box, query: Look) -> Item:
    return Item("", operate(c, s, "scan", query.n))


@vendor.function
def echo(call: writ.SinkCall, item: Item) -> Item:
    return item


@vendor.on_answer
def answered(c: writ.Context, s: Box, answer: writ.Answer[Item, Item]) -> None:
    report(c, s)


@boxes.saga(deadline=timedelta(hours=1))
def gather(c: writ.Context, s: Box, cmd: Gather) -> writ.Next[Item]:
    return writ.gather([do.call(f"{c.id}/{i}", Do("label", 1), harmless=True) for i in range(cmd.n)], then=gathered)


@gather.join
def gathered(c: writ.Context, s: Box, replies: list[Item]) -> writ.Next[Item]:
    return gather.finish(Item("", len(replies)))


def run(target: Any, verb: str, id: str, op: str, n: int, times: int) -> int:
    """Executes a Step of cases.py with a Client, a World or a Runtime, and returns its count."""
    ids = [id.replace("#", str(i)) for i in range(times)]
    if verb in ("many", "sagas"):
        command, message = (do, Do(op, n)) if verb == "many" else (gather, Gather(n))
        if isinstance(target, writ.Client):
            return sum(reply.count for reply in target.call_many(command, [(id, message) for id in ids]))
        return sum(target.call(command, id, message).count for id in ids)
    if verb == "settle" and not isinstance(target, writ.Client):
        target.advance(timedelta(seconds=1))

    def select(where: writ.Selection) -> int:
        return len(target.ids(boxes, where) if isinstance(target, Runtime) else list(target.states(boxes, where)))

    def watch(prefix: str) -> int:
        found = 0
        for batch in target.watch("box", existing=True):
            found += sum(entity.id.startswith(prefix) for entity in batch.entities)
            if batch.caught_up:
                break
        return found

    verbs = {
        "call": lambda id: target.call(do, id, Do(op, n)).count,
        "saga": lambda id: target.call(gather, id, Gather(n)).count,
        "ask": lambda id: target.ask(look, id, Look(n)).count,
        "get": lambda id: len(target.get(boxes, id).items),
        "settle": lambda id: target.get(boxes, id).done,
        "journal": lambda id: len(list(target.journal(boxes, id, notes))),
        "list": lambda id: select(writ.Selection(prefix=id)),
        "index": lambda id: select(writ.Selection(index="by_label", value=id)),
        "watch": watch,
        "count": lambda id: target.count("box", writ.Selection(prefix=id)),
    }
    return sum(map(verbs[verb], ids))


def main(role: str, binary: str | None = None) -> None:
    target: writ.Client | World | Runtime
    if role == "worker":
        return app.run()
    if role == "client":
        ca = os.environ.get("WRIT_CA")
        target = writ.Client(token=os.environ.get("WRIT_TOKEN"), tls=writ.TlsFiles(ca) if ca else None)
    else:
        target = World(app) if role == "world" else Runtime(app, binary=binary)
        target.answer(vendor, lambda item: item)
    for line in sys.stdin:
        print(run(target, **json.loads(line)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
