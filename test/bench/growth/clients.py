"""Arguments: BINARY OTHER_SDK [SECONDS [ROWS]]. Compares the clients' CPU time per call with those of another version.

Both versions call the same three nodes at the same time, so other work on the machine affects them alike.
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
from typing import IO, Annotated, cast

import writ
from lab import Lab

ACCOUNTS, THREADS, TASKS, PAIRS = 100_000, 16, 64, 3
# After this many calls, a client has opened its connections, and Node.js has optimized its code.
PYTHON_WARM_UP, NODE_WARM_UP = 1000, 5000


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


def run_pair(pair: list[subprocess.Popen[str]], seconds: str) -> list[tuple[float, float]]:
    """Returns the calls of both versions, and their microseconds per call."""
    for process in pair:
        print(seconds, file=process.stdin, flush=True)
    printed = [map(float, cast(IO[str], process.stdout).readline().split()) for process in pair]
    return [(calls, 1e6 * used / calls) for calls, used in printed]


def main(stack: ExitStack, binary: str, other_sdk: str, seconds: str = "4", only: str = "") -> None:
    lab, sdks = Lab(stack, binary, secured=True), [Path(__file__).parents[3] / "sdk", Path(other_sdk)]
    lab.env |= dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), lab.env["WRIT_CA"])
    rows = {
        "TypeScript (target 0.5)": ["node", str(Path(__file__).with_suffix(".mjs")), str(ACCOUNTS), str(TASKS)],
        "Python with threads (target 0.7)": [sys.executable, __file__, "Client"],
        "Python with asyncio": [sys.executable, __file__, "AsyncClient"],
    }
    for name in filter(re.compile(only).search, rows):
        with ExitStack() as clients:
            pair, pipe = [], subprocess.PIPE
            for sdk in map(os.path.abspath, sdks):
                env = lab.env | {"PYTHONPATH": f"{sdk}/python", "LIBRARY": f"{sdk}/typescript/dist/index.js"}
                process = subprocess.Popen(rows[name], env=env, stdin=pipe, stdout=pipe, text=True)
                pair.append(clients.enter_context(process))
            warm_up = NODE_WARM_UP if rows[name][0] == "node" else PYTHON_WARM_UP
            while warm_up > 0:
                warm_up -= int(min(calls for calls, _ in run_pair(pair, "1")))
            ratios = []
            for _ in range(PAIRS):
                (new_calls, new), (old_calls, old) = run_pair(pair, seconds)
                ratios.append(new / old)
                print(
                    f"{name}: {new:.0f} ÷ {old:.0f} µs = {new / old:.2f}, in {new_calls:.0f} and {old_calls:.0f} calls"
                )
            print(f"{name}: median {statistics.median(ratios):.2f}", flush=True)


if __name__ == "__main__":
    serve(sys.argv[1])
