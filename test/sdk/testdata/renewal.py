"""Sends commands to the studio and watches it, while its token is replaced. See renewal_test.go."""

import asyncio
import itertools
import os
import sys
from pathlib import Path

import writ

token, stop = map(Path, sys.argv[1:])
NODES, TLS = os.environ["WRIT_URL"].split(","), writ.TlsFiles(os.environ["WRIT_CA"])
blocking = writ.Client(NODES, token_file=token, tls=TLS)
concurrent = writ.AsyncClient(NODES, token=token.read_text, tls=TLS)
seen = {"blocking": set(), "concurrent": set()}


def watch_blocking():
    for changes in blocking.watch("python", existing=True):
        seen["blocking"].update(entity.id for entity in changes.entities)


async def watch_concurrent():
    async for changes in concurrent.watch("python", existing=True):
        seen["concurrent"].update(entity.id for entity in changes.entities)


async def main():
    watches = [asyncio.create_task(watch) for watch in (asyncio.to_thread(watch_blocking), watch_concurrent())]
    sent = set()
    for n in itertools.count(step=2):
        if stop.exists():
            break
        await asyncio.to_thread(blocking.submit, "python", f"film{n}", "Told", {})
        await concurrent.submit("python", f"film{n + 1}", "Told", {})
        sent |= {f"film{n}", f"film{n + 1}"}
        await asyncio.sleep(0.2)
    while True:
        for watch in watches:
            if watch.done():
                watch.result()
        if all(sent <= ids for ids in seen.values()):
            break
        await asyncio.sleep(0.05)
    print("sent", len(sent), flush=True)
    ends = await asyncio.gather(*watches, return_exceptions=True)
    assert all(end.reason == "UNAUTHENTICATED" for end in ends), ends


asyncio.run(main())
