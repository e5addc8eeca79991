"""Knows which address leads each entity, and which addresses to avoid. It does no I/O, so both clients share it.

It has no lock, which a fork could inherit while it is held. A race between threads only costs a hop or a lookup.
"""

import functools
import math
import time
from dataclasses import dataclass

from ._json import Json
from ._xxhash import entity_hash

# Retries skip an address for this many seconds after it has failed.
_AVOID = 1.0
# An address that leaves all attempts unanswered for this long is avoided until one ends. A lost machine never answers.
_SILENCE = 0.5
# Lookups are at least this many seconds apart. Each opens a connection, so that it can reveal a balancer. Therefore
# they also wait for this many calls, unless an attempt has failed. A client that makes only a few calls asks nobody.
_LOOKUP_PAUSE, _LOOKUP_CALLS = 1.0, 100
# An address is not asked for this long while its lookup runs, or after it has refused one, as a node of 0.13.0 does.
_LONG_PAUSE = 30.0
# An address counts as a balancer for this long after its name has changed. Its node may only have been replaced.
_BALANCER_TIME = 300.0
# Longer names are not routed, so that the cache stays small. With the default limits, a node refuses them.
_MAX_NAMES = 1024

_cached_hash = functools.lru_cache(maxsize=4096)(entity_hash)


@dataclass(slots=True)
class _Address:
    name: str = ""
    """The name under which it has last answered a lookup."""
    balancer_until: float = -math.inf
    next_lookup: float = -math.inf
    failed_at: float = math.inf
    """When it has last failed. It is infinite if the address has answered since."""
    waiting_since: float = math.inf
    """When the first attempt began since one has ended."""

    @property
    def is_down(self) -> bool:
        return self.failed_at < math.inf


class Routes:
    """Identifies addresses by their position in the client's list. A wrong guess is harmless: the node forwards it."""

    def __init__(self, addresses: int) -> None:
        self._addresses = [_Address() for _ in range(addresses)]
        self._tenant = ""
        self._leaders: list[str] = []  # of equally wide hash ranges
        self._calls = 0  # since the last lookups
        self._next_lookup = -math.inf if addresses > 1 else math.inf
        self._turn = 0

    def leader(self, kind: str, id: str) -> int | None:
        """Returns the address of an entity's leader, if that is known."""
        self._calls += 1
        leaders = self._leaders
        if not leaders or len(kind) + len(id) > _MAX_NAMES:
            return None
        name = leaders[_cached_hash(self._tenant, kind, id) * len(leaders) >> 64]
        for index, address in enumerate(self._addresses):
            if name and address.name == name and address.balancer_until < time.monotonic():
                return index
        return None

    def pick(self, start: int, leaving: int | None = None) -> int:
        """Returns the first address from start on that is not avoided, or else start.

        A retry gives the address that it leaves. It skips only recent failures, so that it can reach every node.
        """
        now, count = time.monotonic(), len(self._addresses)
        avoided_since = -math.inf if leaving is None else now - _AVOID
        for i in range(start, start + count):
            address = self._addresses[i % count]
            has_failed = avoided_since < address.failed_at < math.inf
            if not (has_failed or address.waiting_since < now - _SILENCE or i % count == leaving):
                return i % count
        return start % count

    def begin_wait(self, index: int, now: float) -> None:
        address = self._addresses[index]
        address.waiting_since = min(address.waiting_since, now)

    def end_wait(self, index: int) -> None:
        self._addresses[index].waiting_since = math.inf

    def answered(self, index: int) -> None:
        self._addresses[index].failed_at = math.inf

    def failed(self, index: int) -> None:
        """Makes new calls avoid an address until it answers a lookup or another call."""
        self._addresses[index].failed_at = time.monotonic()
        self._calls = _LOOKUP_CALLS

    def forget(self) -> None:
        """Drops the leaders after a failed attempt, because they may name a node that is cut off from the others."""
        self._leaders, self._calls = [], _LOOKUP_CALLS

    def due_lookups(self) -> list[int]:
        """Returns the addresses to ask now: those that are unknown or down, and one of the others in turn."""
        if self._calls < _LOOKUP_CALLS or (now := time.monotonic()) < self._next_lookup:
            return []
        self._calls, self._next_lookup = 0, now + _LOOKUP_PAUSE
        self._turn += 1
        free = {i: address for i, address in enumerate(self._addresses) if address.next_lookup <= now}
        known = [i for i, address in free.items() if address.name and not address.is_down]
        due = [i for i in free if i not in known or i == known[self._turn % len(known)]]
        for i in due:
            free[i].next_lookup = now + _LONG_PAUSE
        return due

    def lookup_failed(self, index: int) -> None:
        """Takes a lookup without an answer, or with a refusal that may pass. The next lookups repeat it."""
        self._addresses[index].next_lookup = -math.inf

    def learn(self, index: int, answer: dict[str, Json]) -> None:
        """Takes the answer to a lookup. One without routes is from an older node, or from a proxy."""
        address, now = self._addresses[index], time.monotonic()
        address.failed_at = address.waiting_since = math.inf
        name, tenant, given = answer.get("node"), answer.get("tenant"), answer.get("leaders")
        if not (name and isinstance(name, str) and isinstance(tenant, str) and isinstance(given, list)):
            return
        # A node that is cut off knows few leaders, and must not erase what the others have said.
        former = self._leaders
        former = former if len(former) == len(given) else [""] * len(given)
        self._tenant, self._leaders = tenant, [str(new or old) for new, old in zip(given, former, strict=True)]
        if address.name not in ("", name):
            address.balancer_until = now + _BALANCER_TIME
        address.name, address.next_lookup = name, now
