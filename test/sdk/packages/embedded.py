"""A worker and its clients on one event loop, with OpenTelemetry. It places an order for each line of the input."""

import asyncio
import os
import sys
from typing import Annotated

import writ
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from pydantic import BaseModel

tracer = TracerProvider().get_tracer("shop")


class Seen(BaseModel):
    trace_id: Annotated[str, 1] = ""
    loop: Annotated[int, 2] = 0


app = writ.App("embedded.v1")
orders = app.kind("order", Seen)
vendor = orders.sink("vendor", Seen, Seen, {"worker": {"key_window": "24h"}})


def seen():
    return Seen(trace_id=str(trace.get_current_span().get_span_context().trace_id), loop=id(asyncio.get_running_loop()))


@orders.saga()
def place(c: writ.Context, s: Seen, cmd: Seen) -> writ.Next[Seen]:
    return vendor.call(c.id, cmd, harmless=True).then(done)


@place.step
def done(c: writ.Context, s: Seen, reply: Seen) -> writ.Next[Seen]:
    s.trace_id, s.loop = reply.trace_id, reply.loop
    return place.finish(s)


@vendor.function
async def send(call: writ.SinkCall, request: Seen) -> Seen:
    return seen()


async def main():
    url, cert = os.environ["WRIT_URL"], os.environ.get("OWN_CERT")
    tls = writ.TlsFiles(os.environ["WRIT_CA"], cert=cert, key=os.environ.get("OWN_KEY"))
    blocking = writ.Client(url, tls=tls)
    worker = app.start(tls=tls if cert else None, loop=asyncio.get_running_loop())
    async with worker, writ.AsyncClient(url, tls=tls) as client:
        while await asyncio.to_thread(sys.stdin.readline):
            with tracer.start_as_current_span("checkout"):
                assert await client.call(place, "a", Seen()) == seen()
                assert await asyncio.to_thread(blocking.call, place, "b", Seen()) == seen()
            print("placed", flush=True)


if os.environ.get("WRIT_PRINT_MANIFEST"):
    app.run()
else:
    asyncio.run(main())
