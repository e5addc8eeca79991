"""Learns from responses which of the configured nodes leads an entity."""

import time
from urllib.parse import unquote

from ._hash import entity_hash

# For this many seconds after a node has failed, it is not preferred as a leader.
_AVOID = 30.0
_MAX_RANGES = 65536


class Leaders:
    """Everything here is a hint, because every node accepts every call. Threads therefore need no lock."""

    def __init__(self, nodes: int) -> None:
        self._names: list[str | None] = [None] * nodes
        self._avoided_until = [0.0] * nodes
        self._tenant, self._ranges = "", 0
        self._leaders: dict[int, str] = {}

    def range_of(self, entity: str) -> int:
        """Returns the hash range of an entity, which is given as kind/id."""
        kind, _, id = entity.partition("/")
        return entity_hash(self._tenant, kind, id) * self._ranges >> 64

    def choose(self, hash_range: int, default: int) -> int:
        """Returns the index of the leader, or else that of a node whose name is not known yet."""
        if leader := self._leaders.get(hash_range):
            for wanted in (leader, None):
                for index, name in enumerate(self._names):
                    if name == wanted and self._avoided_until[index] <= time.monotonic():
                        return index
        return default

    def learn(self, index: int, hash_range: int, route: str | None) -> None:
        """Reads the header Writ-Route, which a node of 0.5.0 does not send."""
        words = (route or "").split(" ")
        if len(words) < 4 or not words[3].isdecimal():
            self.avoid(index)
            return
        self._names[index], tenant, ranges = words[0], unquote(words[2]), min(int(words[3]), _MAX_RANGES)
        if (tenant, ranges) == (self._tenant, self._ranges):
            self._leaders[hash_range] = words[1]
        else:
            self._tenant, self._ranges, self._leaders = tenant, ranges, {}

    def avoid(self, index: int) -> None:
        self._names[index], self._avoided_until[index] = None, time.monotonic() + _AVOID
