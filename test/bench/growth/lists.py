"""Arguments: BINARY OTHER_BINARY OTHER_LIBRARY [CALLS]. Compares the CPU time that two versions need for a long list.

OTHER_LIBRARY is the directory sdk/python of the other version. As a program, this is the worker.
"""

import json
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Annotated

from lab import Lab, cpu

import writ

ELEMENTS, TARGET = 10_000, 0.6


@dataclass
class Line:
    sku: Annotated[str, 1] = ""
    quantity: Annotated[int, 2] = 0
    price: Annotated[Decimal, 3] = Decimal(0)


@dataclass
class Cart:
    lines: Annotated[list[Line], 1] = field(default_factory=list)


@dataclass
class Change:
    line: Annotated[int, 1] = 0


@dataclass
class Update:
    line: Annotated[int, 1] = 0


app = writ.App("lists.v1")
carts = app.kind("cart", Cart)


@carts.command
def replace(c: writ.Context, s: Cart, cmd: Cart) -> writ.Empty:
    s.lines = cmd.lines
    return writ.Empty()


@carts.command
def change(c: writ.Context, s: Cart, cmd: Change) -> writ.Empty:
    s.lines[cmd.line].quantity += 1
    return writ.Empty()


@carts.command
def update(c: writ.Context, s: Cart, cmd: Update) -> Cart:
    s.lines[cmd.line].quantity += 1
    return s


def request(lab: Lab, path: str, body: bytes | None = None) -> bytes:
    return lab.request("/v1/cart/a" + path, body, {"Idempotency-Key": uuid.uuid4().hex})


def read(lab: Lab) -> None:
    if len(json.loads(request(lab, ""))["state"]["lines"]) != ELEMENTS:
        sys.exit("a read has missed elements")


def idle_cpu(labs: list[Lab], seconds: float = 3) -> list[float]:
    """Returns the share of a core that each node uses without any calls, as it does while it waits for its worker."""
    before = [cpu(*lab.nodes) for lab in labs]
    time.sleep(seconds)
    return [(cpu(*lab.nodes) - used) / seconds for lab, used in zip(labs, before, strict=True)]


def main(stack: ExitStack, binary: str, other: str, other_library: str, calls: str = "8") -> None:
    labs = [
        Lab(stack, binary, sys.executable, __file__),
        Lab(stack, other, "env", f"PYTHONPATH={other_library}", sys.executable, __file__),
    ]
    lines = [{"sku": f"{i:06}", "quantity": 1, "price": f"{i % 90 + 10}.50"} for i in range(ELEMENTS)]
    as_json = json.dumps({"lines": lines}).encode()
    as_binary = b"".join(b"\x0a\x11\x0a\x06%06d\x10\x01\x1a\x05%d.50" % (i, i % 90 + 10) for i in range(ELEMENTS))
    for lab in labs:
        writ.Client([lab.url]).call(replace, "a", Cart())  # it waits for the worker
    idle = idle_cpu(labs)
    sparse = b"\x0a\x07\x0a\x03abc\x10\x01" * ELEMENTS  # without prices
    rows: dict[str, Callable[[Lab], object]] = {
        "a binary command with short elements": lambda lab: request(lab, "/Cart?encoding=protobuf", sparse),
        "a binary command with the list": lambda lab: request(lab, "/Cart?encoding=protobuf", as_binary),
        "a JSON command with the list": lambda lab: request(lab, "/Cart", as_json),
        "a change of one element that returns the state": lambda lab: request(lab, "/Update", b'{"line": 5000}'),
        "a change of one element with an empty reply": lambda lab: request(lab, "/Change", b'{"line": 5000}'),
        "an HTTP read": read,
    }

    def measure(call: Callable[[Lab], object]) -> list[float]:
        """Returns each node's milliseconds for a call, and then those of them that it would have used if idle."""
        used, waited = [0.0, 0.0], [0.0, 0.0]
        for _ in range(int(calls)):
            for i, lab in enumerate(labs):  # in turns, so that other load affects both alike
                before, began = cpu(*lab.nodes), time.monotonic()
                call(lab)
                used[i] += cpu(*lab.nodes) - before
                waited[i] += time.monotonic() - began
        return [1000 * each / int(calls) for each in (*used, waited[0] * idle[0], waited[1] * idle[1])]

    print(f"The node's CPU time with {ELEMENTS} elements; the target for each ratio is {TARGET}")
    for name, call in rows.items():
        new, old, new_idle, old_idle = map(statistics.median, zip(*(measure(call) for _ in range(3)), strict=True))
        ratio = f"{name}: {new:.1f} ms, against {old:.1f} ms, ratio {new / old:.2f}"
        print(f"{ratio} (idling meanwhile costs {new_idle:.1f} and {old_idle:.1f} ms of these)", flush=True)


if __name__ == "__main__":
    app.run()
