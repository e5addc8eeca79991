"""Runs a sink function that sends the request in each line of the input, and prints the outcome."""

import asyncio
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from urllib.error import HTTPError
from urllib.request import Request

import writ
from writ._functions import Function


def send():
    body = order["body"].encode() or None
    try:
        writ.send_http(Request(order["url"], body, order["headers"], method=order["method"]), timeout=60).close()
    except HTTPError as error:
        if error.code == 429:
            raise writ.NotYet(timedelta(seconds=1), "BUSY") from error
        raise


def in_own_thread():
    with ThreadPoolExecutor() as pool:
        pool.submit(send).result()


way = {"direct": send, "async": lambda: asyncio.to_thread(send), "thread": in_own_thread, "keyed": send}[sys.argv[1]]
call = {"key": "k", "tenant": "t", "id": "i", "source": {"kind": "k", "id": "i"}, "timeout": 60e6, "message": {}}
if sys.argv[1] == "keyed":
    call["key_window"] = 3600e6
for line in sys.stdin:
    order = json.loads(line)
    result = Function(lambda *_: way(), writ.Empty, writ.Empty).run(call, quiet=True)
    print("taken" if "reply" in result else "unsent" if "not_yet" in result else "unknown", flush=True)
