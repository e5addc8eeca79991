"""Tests the conversion of Python values, and the reuse of connections. It needs a node in WRIT_URL."""

import asyncio
import enum
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import datetime, timezone
from decimal import Decimal

import writ

NODES = [os.environ["WRIT_URL"]]
ACCESS = {"token": os.environ["WRIT_TOKEN"], "tls": writ.TlsFiles(os.environ["WRIT_CA"])}


@dataclass
class Deposit:
    amount_minor: int
    currency: str = "EUR"


@dataclass
class Balance:
    amount_minor: int


class Way(enum.Enum):
    DEBIT = 1


@dataclass
class Everything:
    at: datetime
    blob: bytes
    way: Way
    by_day: dict[int, list[Balance]]
    missing: Balance | None
    notes: list[str] = field(default_factory=list)


class Values(unittest.TestCase):
    def test_decode(self):
        message = {
            "at": "2026-03-01T14:30:00.123456789Z",
            "blob": "AP8=",
            "way": "DEBIT",
            "by_day": {"7": [{"amount_minor": "9223372036854775807", "added_later": 1}]},
        }
        at = datetime(2026, 3, 1, 14, 30, 0, 123456, timezone.utc)
        want = Everything(at, b"\x00\xff", Way.DEBIT, {7: [Balance(2**63 - 1)]}, None)
        self.assertEqual(writ.decode(Everything, message), want)

    def test_decode_names_the_field_that_does_not_fit(self):
        for value in ("five", 1.5, True, None):
            with self.assertRaisesRegex(TypeError, "Balance.amount_minor"):
                writ.decode(Balance, {"amount_minor": value})

    def test_ambiguous_values_are_refused(self):
        with writ.Client(NODES, **ACCESS) as client:
            with self.assertRaisesRegex(ValueError, "time zone"):
                client.submit("account", "refused", Deposit(1), issued_at=datetime.now())
            with self.assertRaisesRegex(TypeError, "Decimal"):
                client.submit("account", "refused", "Deposit", {"amount_minor": Decimal("1.50")})
            self.assertEqual(client.read("account", "refused").version, 0)

    def test_threads_share_a_client(self):
        with writ.Client(NODES, **ACCESS) as client, ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda i: client.submit("account", "..", Deposit(1), key=f"k{i % 20}"), range(60)))
            self.assertEqual(writ.decode(Balance, client.read("account", "..").value), Balance(20))

    def test_tasks_share_a_client(self):
        async def run():
            async with writ.AsyncClient(NODES, **ACCESS) as client:
                for _ in range(3):
                    await asyncio.gather(*(client.submit("account", "t", Deposit(1), key=f"k{i}") for i in range(20)))
                return await client.read("account", "t")

        self.assertEqual(writ.decode(Balance, asyncio.run(run()).value), Balance(20))


unittest.main()
