"""Arguments: BINARY OTHER_BINARY OTHER_LIBRARY [CALLS]. Compares the CPU time that two versions need for a long list.

OTHER_LIBRARY is the directory sdk/python of the other version. As a program, this is the worker.
"""

import json
import statistics
import sys
import urllib.request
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


def request(lab: Lab, path: str, body: bytes | None = None) -> bytes:
    call = urllib.request.Request(f"{lab.url}/v1/cart/a{path}", body, {"Idempotency-Key": uuid.uuid4().hex})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(call) as response:
        return bytes(response.read())


def read(lab: Lab) -> None:
    if len(json.loads(request(lab, ""))["state"]["lines"]) != ELEMENTS:
        sys.exit("a read has missed elements")


def main(stack: ExitStack, binary: str, other: str, other_library: str, calls: str = "10") -> None:
    labs = [
        Lab(stack, binary, sys.executable, __file__),
        Lab(stack, other, "env", f"PYTHONPATH={other_library}", sys.executable, __file__),
    ]
    lines = [{"sku": f"{i:06}", "quantity": 1, "price": f"{i % 90 + 10}.50"} for i in range(ELEMENTS)]
    as_json = json.dumps({"lines": lines}).encode()
    as_binary = b"".join(b"\x0a\x11\x0a\x06%06d\x10\x01\x1a\x05%d.50" % (i, i % 90 + 10) for i in range(ELEMENTS))
    for lab in labs:
        writ.Client([lab.url]).call(replace, "a", Cart())  # it waits for the worker
    rows: dict[str, Callable[[Lab], object]] = {
        "a binary command with the list": lambda lab: request(lab, "/Cart?encoding=protobuf", as_binary),
        "a JSON command with the list": lambda lab: request(lab, "/Cart", as_json),
        "a command that changes one element": lambda lab: request(lab, "/Change", b'{"line": 5000}'),
        "an HTTP read": read,
    }

    def measure(lab: Lab, call: Callable[[Lab], object]) -> float:
        began = cpu(lab.node)
        for _ in range(int(calls)):
            call(lab)
        return 1000 * (cpu(lab.node) - began) / int(calls)

    print(f"The node's CPU time with {ELEMENTS} elements; the target for each ratio is {TARGET}")
    for name, call in rows.items():
        runs = [[measure(lab, call) for lab in labs] for _ in range(3)]
        new, old = map(statistics.median, zip(*runs, strict=True))
        print(f"{name}: {new:.1f} ms, against {old:.1f} ms, ratio {new / old:.2f}", flush=True)


if __name__ == "__main__":
    app.run()
