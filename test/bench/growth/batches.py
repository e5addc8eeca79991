"""Prints a client's CPU time for each command, in single calls and in call_many. As a program, this is the worker."""

import asyncio
import inspect
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import writ
from lab import Lab

ENTITIES, RUNS = 100, 3


@dataclass
class Use:
    units: Annotated[int, 1] = 0
    product: Annotated[str, 2] = ""


app = writ.App("batches.v1")
meters = app.kind("meter", Use)


@meters.command
def use(c: writ.Context, s: Use, cmd: Use) -> Use:
    s.units += cmd.units
    return s


async def seconds(*calls: Callable[[], object]) -> float:
    """Returns the CPU time of calls to either client, which run one after the other."""
    began = time.process_time()
    for call in calls:
        if inspect.isawaitable(result := call()):
            await result
    return time.process_time() - began


async def measure(client: writ.Client | writ.AsyncClient, commands: int) -> list[list[float]]:
    """Returns the CPU seconds of the single calls and of call_many in each run."""
    items = [(str(i % ENTITIES), Use(1, "storage")) for i in range(commands)]
    singles = [lambda item=item: client.call(use, *item) for item in items]
    return [[await seconds(*singles), await seconds(lambda: client.call_many(use, items))] for _ in range(1 + RUNS)]


def main(stack: ExitStack, binary: str, commands: str = "5000") -> None:
    lab = Lab(stack, binary, sys.executable, __file__)
    lines = lab.run("node", str(Path(__file__).with_suffix(".mjs")), commands, str(ENTITIES), str(1 + RUNS))
    results = {"TypeScript": [[float(number) for number in line.split()] for line in lines.splitlines()]}
    for cls in writ.Client, writ.AsyncClient:
        results[f"Python's {cls.__name__}"] = asyncio.run(measure(cls([lab.url]), int(commands)))
    for name, (_, *runs) in results.items():  # the first run only warms up
        single, many = (1e6 * statistics.median(column) / int(commands) for column in zip(*runs, strict=True))
        print(f"{name}: {single:.0f} µs alone, {many:.0f} µs among many, ratio {many / single:.2f}")


if __name__ == "__main__":
    app.run()
