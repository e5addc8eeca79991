"""An app for TestProcessUpgradeOfCalls. It runs with the last release's library."""

import json
import os
import urllib.request
from dataclasses import dataclass
from typing import Annotated

import writ


@dataclass
class Payment:
    case: Annotated[str, 1] = ""


@dataclass
class Order:
    pass


@dataclass
class Emit:
    sink: Annotated[str, 1] = ""


@dataclass
class Call:
    sink: Annotated[str, 1] = ""


SETTINGS = {
    "once": {"http": {"unknown": "park"}},
    "keyed": {"http": {"key_window": "24h"}},
    "slow": {"worker": {"unknown": "park", "timeout": "1h"}},
    "late": {"worker": {"unknown": "park", "timeout": "1s"}},
    "latekeyed": {"worker": {"key_window": "24h", "timeout": "1s"}},
}

app = writ.App("calls.v1")
orders = app.kind("order", Order)
sinks = {name: orders.sink(name, Payment, writ.Empty, settings) for name, settings in SETTINGS.items()}


def pay(call: writ.SinkCall, request: Payment) -> writ.Empty:
    message = urllib.request.Request(
        os.environ["VENDOR"], json.dumps({"case": request.case}).encode(), {"Idempotency-Key": call.key}
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(message):
        return writ.Empty()


for name, settings in SETTINGS.items():
    if "worker" in settings:
        sinks[name].function(pay)


@orders.command
def emit(c: writ.Context, state: Order, command: Emit) -> writ.Empty:
    sinks[command.sink].emit(c, c.id, Payment(c.id))
    return writ.Empty()


@orders.saga()
def call(c: writ.Context, state: Order, command: Call) -> writ.Next[writ.Empty]:
    return call.reply_now(writ.Empty(), sinks[command.sink].call(c.id, Payment(c.id), irreversible=True).then(done))


@call.step
def done(c: writ.Context, state: Order, reply: writ.Empty) -> writ.Next[writ.Empty]:
    return call.finish(reply)


app.run()
