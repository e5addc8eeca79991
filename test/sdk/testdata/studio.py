"""A saga makes a long call that cannot be repeated, or pays within ten seconds."""

import os
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated
from urllib.request import Request

import writ


@dataclass
class Told:
    text: Annotated[str, 1] = ""


app = writ.App("python.v1")
studio = app.kind("python", Told)
render = studio.sink("python-render", Told, Told, {"worker": {"unknown": "park", "timeout": "1h"}})
pay = studio.sink("python-pay", Told, Told, {"worker": {"key_window": "24h"}})


@studio.saga()
def work(c: writ.Context, s: Told, cmd: Told) -> writ.Next[Told]:
    sink, seconds = (render, 3600) if c.id.startswith("film") else (pay, 10)
    return work.reply_now(s, then=sink.call(c.id, cmd, harmless=True).then(done)).deadline(timedelta(seconds=seconds))


@work.step
def done(c: writ.Context, s: Told, reply: Told) -> writ.Next[Told]:
    s.text = reply.text
    return work.finish(s)


@work.on_undone
def undone(c: writ.Context, s: Told, why: writ.Rejection) -> None:
    s.text = why.reason


def ask_vendor(call: writ.SinkCall, _: Told) -> Told:
    with writ.send_http(Request(f"{os.environ['VENDOR_URL']}/python/{call.id}"), timeout=call.timeout) as response:
        return Told("unwanted" if call.unwanted.is_set() else response.read().decode())


render.function(ask_vendor)
pay.function(ask_vendor)
app.run()
