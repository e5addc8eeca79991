"""Prints the CPU time of 100 random lookups in a small table and in a large one. As a program, it is the worker."""

import random
import statistics
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Annotated

import writ
from lab import Lab, cpu

SIZES, BATCH, COMMANDS = (10_000, 1_000_000), 5000, 10


@dataclass
class Count:
    n: Annotated[int, 1] = 0


@dataclass
class Lookup:
    keys: Annotated[list[str], 1]
    together: Annotated[bool, 2] = False


app = writ.App("lookups.v1")
shops = app.kind("shop", Count)
stock = shops.table("stock", Count)


@shops.command
def fill(c: writ.Context, s: Count, cmd: Count) -> Count:
    for number in range(s.n, s.n + cmd.n):
        stock.put(c, f"{number:08}", Count(1))
    s.n += cmd.n
    return s


@shops.command_with(returns_view=True)
def look_up(c: writ.Context, s: Count, cmd: Lookup) -> Count:
    return Count(len(stock.get_many(c, cmd.keys) if cmd.together else [k for k in cmd.keys if stock.get(c, k)]))


def measure(client: writ.Client, pids: list[int], size: int, together: bool) -> float:
    """Returns the CPU seconds of the processes for one command."""
    began = cpu(*pids)
    for _ in range(COMMANDS):
        keys = [f"{number:08}" for number in random.sample(range(size), 100)]
        if client.call(look_up, str(size), Lookup(keys, together)).n != len(keys):
            sys.exit("a lookup has missed its entry")
    return (cpu(*pids) - began) / COMMANDS


def main(stack: ExitStack, binary: str) -> None:
    lab = Lab(stack, binary, sys.executable, __file__)
    client, pids = writ.Client([lab.url]), [*lab.nodes, lab.worker]
    for size in SIZES:
        for _ in range(size // BATCH):
            client.call(fill, str(size), Count(BATCH))
    for name, together in (("get", False), ("get_many", True)):
        runs = [[measure(client, pids, size, together) for size in SIZES] for _ in range(3)]
        small, large = map(statistics.median, zip(*runs, strict=True))
        print(
            f"{name}: {small:.4f} s with {SIZES[0]} entries, {large:.4f} s with {SIZES[1]}, ratio {large / small:.2f}"
        )


if __name__ == "__main__":
    app.run()
