"""Makes one deposit into each account, with one client that prefers leaders: leaders.py CLASS URLS ID..."""

import asyncio
import inspect
import sys

import writ


async def main():
    client = getattr(writ, sys.argv[1])(sys.argv[2].split(","), prefer_leaders=True)
    for id in sys.argv[3:]:
        outcome = client.submit("account", id, "Deposit", {"amount_minor": 1, "currency": "EUR"})
        if inspect.isawaitable(outcome):
            await outcome


asyncio.run(main())
