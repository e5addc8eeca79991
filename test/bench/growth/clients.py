"""Arguments: BINARY OTHER_BINARY OTHER_SDK [SECONDS [ROWS]]. Compares a call's CPU time with that in another version.

Each version's client calls three nodes of its version. Both run at the same time, so other work affects them alike.
As a program, this is a client.
"""

import asyncio
import os
import random
import re
import statistics
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Annotated, NamedTuple, cast

import writ
from lab import Lab, cpu

ACCOUNTS, THREADS, TASKS, PAIRS = 100_000, 16, 64, 3
# After this many calls, a client has opened its connections, and Node.js has optimized its code.
PYTHON_WARM_UP, NODE_WARM_UP = 1000, 5000


class Cost(NamedTuple):
    calls: float
    client_microseconds: float  # of CPU time for each call
    nodes_microseconds: float


@dataclass
class Balance:
    amount_minor: Annotated[int, 1]
    currency: Annotated[str, 2]


@dataclass
class Deposit(Balance):
    pass


@writ.App("writ.account.v1").kind("account", Balance).command
def deposit(c: writ.Context, s: Balance, cmd: Deposit) -> Balance:
    raise NotImplementedError  # the nodes have the handler


def in_threads(client: writ.Client, end: float) -> int:
    def keep_calling(_: int) -> int:
        calls = 0
        while time.monotonic() < end:
            client.call(deposit, f"account-{random.randrange(ACCOUNTS)}", Deposit(1, "EUR"))
            calls += 1
        return calls

    with ThreadPoolExecutor(THREADS) as pool:
        return sum(pool.map(keep_calling, range(THREADS)))


async def in_tasks(client: writ.AsyncClient, end: float) -> int:
    async def keep_calling() -> int:
        calls = 0
        while time.monotonic() < end:
            await client.call(deposit, f"account-{random.randrange(ACCOUNTS)}", Deposit(1, "EUR"))
            calls += 1
        return calls

    return sum(await asyncio.gather(*(keep_calling() for _ in range(TASKS))))


def serve(name: str) -> None:
    """Calls for the seconds in each line of the input, and then prints its calls and its CPU seconds."""
    client = getattr(writ, name)(os.environ["WRIT_URL"].split(","), token=os.environ["WRIT_TOKEN"])
    with asyncio.Runner() as runner:
        for line in sys.stdin:
            end, began = time.monotonic() + float(line), time.process_time()
            calls = in_threads(client, end) if name == "Client" else runner.run(in_tasks(client, end))
            print(calls, time.process_time() - began, flush=True)


class Version:
    """A cluster, and a client of the same version."""

    def __init__(self, stack: ExitStack, binary: str, sdk: Path, client: list[str]) -> None:
        self._lab = Lab(stack, binary, secured=True, shards=8)
        env = self._lab.env | dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), self._lab.env["WRIT_CA"])
        env |= {"PYTHONPATH": f"{sdk}/python", "LIBRARY": f"{sdk}/typescript/dist/index.js"}
        pipe = subprocess.PIPE
        self._client = stack.enter_context(subprocess.Popen(client, env=env, stdin=pipe, stdout=pipe, text=True))

    def call_for(self, seconds: str) -> Cost:
        began = cpu(*self._lab.nodes)
        print(seconds, file=self._client.stdin, flush=True)
        calls, used = map(float, cast(IO[str], self._client.stdout).readline().split())
        return Cost(calls, 1e6 * used / calls, 1e6 * (cpu(*self._lab.nodes) - began) / calls)


def run_pair(pair: list[Version], seconds: str) -> list[Cost]:
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda version: version.call_for(seconds), pair))


def main(_: ExitStack, binary: str, other_binary: str, other_sdk: str, seconds: str = "8", only: str = "") -> None:
    versions = [(binary, Path(__file__).absolute().parents[3] / "sdk"), (other_binary, Path(other_sdk).absolute())]
    rows = {
        "TypeScript": ["node", str(Path(__file__).with_suffix(".mjs")), str(ACCOUNTS), str(TASKS)],
        "Python with threads": [sys.executable, __file__, "Client"],
        "Python with asyncio": [sys.executable, __file__, "AsyncClient"],
    }
    for name in filter(re.compile(only).search, rows):
        with ExitStack() as row:
            pair = [Version(row, program, sdk, rows[name]) for program, sdk in versions]
            warm_up = NODE_WARM_UP if rows[name][0] == "node" else PYTHON_WARM_UP
            while warm_up > 0:
                warm_up -= int(min(cost.calls for cost in run_pair(pair, "1")))
            pairs = [run_pair(pair, seconds) for _ in range(PAIRS)]
        for figure in Cost._fields:
            values = [(getattr(new, figure), getattr(old, figure)) for new, old in pairs]
            median = statistics.median(new / old for new, old in values)
            each = ", ".join(f"{new:.0f} ÷ {old:.0f} = {new / old:.2f}" for new, old in values)
            print(f"{name}, {figure}: {each}; median {median:.2f}", flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])
