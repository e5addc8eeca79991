"""Ranges of a table's keys: the pages that the node has sent, and the ranges that are known to be empty."""

from bisect import bisect_left, bisect_right

from . import _protocol as wire

END = b"\xff" * 1026
"""Sorts after every key."""


class Pages:
    """Finds pages by bisection. They may overlap, and be in any order."""

    def __init__(self, pages: list[wire.Page]) -> None:
        self._pages: list[wire.Page] = []
        self._starts: list[bytes] = []
        self._ends: list[bytes] = []
        for page in sorted(pages, key=lambda page: page.get("from", b"")):
            if not self._ends or self._ends[-1] < page.get("to", END):  # otherwise it adds nothing
                self._pages.append(page)
                self._starts.append(page.get("from", b""))
                self._ends.append(page.get("to", END))

    def at(self, key: bytes) -> wire.Page | None:
        """Returns a page that covers the key."""
        i = bisect_right(self._starts, key) - 1
        return self._pages[i] if i >= 0 and key < self._ends[i] else None

    def before(self, end: bytes) -> wire.Page | None:
        """Returns a page that covers the keys just below end."""
        i = bisect_left(self._starts, end) - 1
        return self._pages[i] if i >= 0 and end <= self._ends[i] else None


class Gaps:
    """Ranges without entries. Searches jump over them, instead of visiting each key that the handler has deleted."""

    def __init__(self) -> None:
        self._bounds: list[bytes] = []  # the start and the end of each range, in order

    def add(self, start: bytes, end: bytes) -> None:
        i, j = bisect_left(self._bounds, start), bisect_right(self._bounds, end)
        self._bounds[i:j] = [bound for bound, at in ((start, i), (end, j)) if at % 2 == 0]

    def fill(self, key: bytes) -> None:
        """Notes that the key has an entry."""
        if (i := bisect_right(self._bounds, key)) % 2:
            self._bounds[i:i] = key, key + b"\0"

    def after(self, start: bytes) -> bytes:
        """Moves the start of a search past the gap in which it lies."""
        i = bisect_right(self._bounds, start)
        return self._bounds[i] if i % 2 else start

    def before(self, end: bytes) -> bytes:
        """Moves the end of a search below the gap in which it lies."""
        i = bisect_left(self._bounds, end)
        return self._bounds[i - 1] if i % 2 else end
