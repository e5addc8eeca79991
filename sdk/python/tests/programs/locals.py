"""Checks that a failed async function frees its locals without a garbage collection."""

import asyncio
import gc
import threading
import weakref
from datetime import timedelta

import writ
from writ._functions import Function


class Buffer:
    pass


async def work(error):
    buffer = Buffer()
    weakref.finalize(buffer, freed.set)
    await asyncio.sleep(0 if error else 60)
    raise error()


gc.disable()
call = {"key": "k", "tenant": "t", "id": "i", "source": {"kind": "k", "id": "i"}, "timeout": 2e5, "message": {}}
for error in (ValueError, SystemExit, lambda: writ.Reject("NO"), lambda: writ.NotYet(timedelta(0), "BUSY"), None):
    freed = threading.Event()
    result = Function(lambda *_: work(error), writ.Empty, writ.Empty).run(call, quiet=True)
    assert freed.wait(10), result
