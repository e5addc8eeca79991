"""Makes one call with Client or AsyncClient, and prints each result as a line of JSON."""

import asyncio
import dataclasses
import inspect
import itertools
import json
import ssl
import sys
from datetime import datetime
from typing import Annotated

import writ


@dataclasses.dataclass
class Balance:
    amount_minor: Annotated[int, 1]
    currency: Annotated[str, 2]


@dataclasses.dataclass
class Deposit(Balance):
    pass


@dataclasses.dataclass
class Withdraw(Balance):
    pass


accounts = writ.App("writ.account.v1").kind("account", Balance)


@accounts.command
def deposit(c: writ.Context, s: Balance, cmd: Deposit) -> Balance:
    raise NotImplementedError  # the nodes have the handlers


@accounts.command
def withdraw(c: writ.Context, s: Balance, cmd: Withdraw) -> Balance:
    raise NotImplementedError


def many(client, id, name, key, count):
    command, message = {"Deposit": (deposit, Deposit), "Withdraw": (withdraw, Withdraw)}[name]
    items = ((f"{id}{i % 7}", message(i + 1, "EUR"), key and f"{key}{name}{i}") for i in range(count))
    return client.call_many(command, items)


async def awaited(pending):
    return await pending if inspect.isawaitable(pending) else pending


async def rounds(client, id):
    """Never ends. Each round has single calls and a batch, all to new accounts."""
    for n in itertools.count():
        for i in range(7):
            await awaited(client.call(deposit, f"{id}{n}/{'x' * 9 * i}", Deposit(1, "EUR")))
        yield await awaited(many(client, f"{id}{n}-", "Deposit", None, 14))
        await asyncio.sleep(0.1)


async def existence(pending, exists):
    return {"exists": exists(await awaited(pending))}


def show(result):
    if isinstance(result, list):
        return {"entities": [show(each) for each in result]}
    if isinstance(result, Balance):
        return {"value": {"amount_minor": str(result.amount_minor)}}
    if isinstance(result, writ.BatchError):
        return {"error": "BatchError", "reason": result.reason, **show(result.results)}
    if isinstance(result, Exception):
        fields = {name: getattr(result, name, None) for name in ("reason", "replayed", "key", "attempts", "metadata")}
        return {"error": type(result).__name__ if isinstance(result, writ.WritError) else "BadInput", **fields}
    if isinstance(result, writ.KeyOutcome):
        return {**show(result.error or result.outcome or {}), "state": result.state, "executed": result.executed}
    if isinstance(result, writ.Changes):
        return {"entities": [show(e) for e in result.entities], "cursor": result.cursor}
    if isinstance(result, writ.Entity):
        return {"id": result.id, "value": result.state}
    if isinstance(result, writ.Outcome):
        return {"value": result.reply, "replayed": result.replayed, "key": result.key, "attempts": result.attempts}
    if isinstance(result, int):
        return {"count": result}
    return dataclasses.asdict(result) if dataclasses.is_dataclass(result) else result


def emit(result):
    print(json.dumps(show(result)), flush=True)


def start(client, c):
    kind, id, name, fields, key = (c.get(k) for k in ("kind", "id", "name", "fields", "key"))
    at = datetime.fromtimestamp(c["issued_at"]).astimezone() if c.get("issued_at") else None
    where = writ.Selection(prefix=c.get("prefix"), index=c.get("index"), value=c.get("value"))
    return {
        "submit": lambda: client.submit(kind, id, name, fields, key=key, issued_at=at, if_version=c.get("if_version")),
        "many": lambda: many(client, id, name, key, c.get("count")),
        "rounds": lambda: rounds(client, id),
        "exists": lambda: existence(client.read(kind, id), lambda reply: reply.exists),
        "find": lambda: existence(client.find(accounts, id), lambda state: state is not None),
        "outcome": lambda: client.outcome(kind, id, name, key),
        "cancel": lambda: client.cancel(kind, id, name, key),
        "read": lambda: client.read(kind, id),
        "query": lambda: client.query(kind, id, name, fields),
        "count": lambda: client.count(kind, where),
        "list": lambda: client.list(kind, where, page_size=2),
        "watch": lambda: client.watch(kind, id, cursor=c.get("cursor"), existing=True),
    }[c["op"]]()


async def main(cls, c):
    tls = ssl.create_default_context(cafile=c["ca"]) if c.get("ca") else None
    client = cls(c["nodes"], token=c.get("token"), tenant=c.get("tenant"), tls=tls, timeout=c.get("timeout", 60))
    result = start(client, c)
    if inspect.isasyncgen(result):
        async for item in result:
            emit(item)
    elif inspect.isgenerator(result):
        for item in result:
            emit(item)
    else:
        emit(await awaited(result))


try:
    asyncio.run(main(getattr(writ, sys.argv[1]), json.loads(sys.argv[2])))
except (writ.WritError, ValueError, TypeError) as error:
    emit(error)
