"""Learns from responses which of the configured nodes leads an entity."""

import time
from urllib.parse import unquote

from ._hash import entity_hash

# A node that has not answered yet, or has failed, gets one call after each pause. The pauses double, in seconds.
_MIN_PAUSE, _MAX_PAUSE = 5.0, 600.0
_MAX_RANGES = 65536


class Leaders:
    """Everything here is a hint, because every node accepts every call. Threads therefore need no lock."""

    def __init__(self, nodes: int) -> None:
        self._names: list[str | None] = [None] * nodes
        self._avoided_until = [0.0] * nodes
        self._pauses = [_MIN_PAUSE] * nodes  # 0 while a node answers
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
                        self._pauses[index] = min(2 * self._pauses[index], _MAX_PAUSE)
                        self._avoided_until[index] = time.monotonic() + self._pauses[index]
                        return index
        return default

    def learn(self, index: int, hash_range: int, route: str | None) -> None:
        """Reads the header Writ-Route, which a node of 0.5.0 does not send."""
        words = (route or "").split(" ")
        if len(words) < 4 or not words[3].isdecimal():
            return
        self._pauses[index] = self._avoided_until[index] = 0
        self._names[index], tenant, ranges = words[0], unquote(words[2]), min(int(words[3]), _MAX_RANGES)
        if (tenant, ranges) == (self._tenant, self._ranges):
            self._leaders[hash_range] = words[1]
        else:
            self._tenant, self._ranges, self._leaders = tenant, ranges, {}

    def forget(self, index: int) -> None:
        """Stops preferring a node until a response names it as a leader again."""
        self._leaders = {at: name for at, name in self._leaders.copy().items() if name != self._names[index]}

    def avoid(self, index: int) -> None:
        self.forget(index)
        self._pauses[index] = max(self._pauses[index], _MIN_PAUSE)
        self._avoided_until[index] = time.monotonic() + self._pauses[index]
