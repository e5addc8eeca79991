"""Enforces the limits of a process's sink functions, and decides which node hears of a free place first."""

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from . import _protocol as wire
from ._link import Link

FunctionName = tuple[str, str, str]  # kind, sink and request


def function_of(call: wire.Call) -> FunctionName:
    return call["source"]["kind"], call["sink"], call["message"]["type"]


class Limits:
    """Any thread may use it."""

    def __init__(self, limits: Mapping[FunctionName, int]) -> None:
        self._lock = threading.Lock()
        self._free = dict(limits)
        # Refused nodes take turns. Otherwise the nearest node would get every place.
        self._refused: dict[FunctionName, list[Link]] = {name: [] for name in limits}
        self._seen: dict[Link, int] = {}  # the number of each connection's latest call to a function with a limit

    @contextmanager
    def attach(self, link: Link) -> Iterator[None]:
        """Surrounds the use of a connection."""
        with self._lock:
            self._seen[link] = 0
        try:
            yield
        finally:
            with self._lock:
                del self._seen[link]
                for links in self._refused.values():
                    if link in links:
                        links.remove(link)

    def take(self, link: Link, call: wire.Call) -> bool:
        """Takes a place for a call, and returns whether there was one."""
        name = function_of(call)
        if name not in self._free:
            return True
        with self._lock:
            self._seen[link] = call["number"]
            found = self._free[name] > 0
            if found:
                self._free[name] -= 1
            elif link not in self._refused[name]:
                self._refused[name].append(link)
            for other in self._seen:
                other.report_due.set()
        return found

    def give_back(self, name: FunctionName) -> None:
        if name not in self._free:
            return
        with self._lock:
            self._free[name] += 1
            refused = self._refused[name]
            for link in [refused.pop(0)] if refused else list(self._seen):  # the others report at their next tick
                link.report_due.set()

    def frame(self, link: Link) -> Mapping[str, object] | None:
        """Returns the frame that tells a node of the free places, or None if no function has a limit."""
        with self._lock:
            places = [{"kind": k, "sink": s, "request": r, "free": free} for (k, s, r), free in self._free.items()]
            return {"type": "room", "number": self._seen.get(link, 0), "places": places} if places else None
