"""The load and the check for "writ chaos": chaos.py load, or chaos.py check."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import writ
from tickets import Book, Offer, book, guests, offer, shows

NAMES = [str(n) for n in range(20)]  # of the shows, and of the guests
client = writ.Client(os.environ["WRIT_URL"].split(","))


def sell_out(show: str) -> None:
    client.call(offer, show, Offer(len(NAMES)), key="stalls")
    for guest in NAMES:
        client.call(book, show, Book(guest, 1), key=guest)


def load() -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(sell_out, NAMES))


def check() -> None:
    for name in NAMES:
        free, tickets = client.get(shows, name).free, client.get(guests, name).tickets
        assert free == 0, f"show {name} has {free} free seats"
        assert tickets == len(NAMES), f"guest {name} has {tickets} tickets"


{"load": load, "check": check}[sys.argv[1]]()
