"""Holds the calls of sink functions, from their start until a node has committed their results.

A call with a ticket outlives its connection, so that another node can take it over. Until then it is an orphan.
"""

import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from . import _protocol as wire
from ._functions import Notice
from ._limits import Limits, function_of
from ._link import Frame, Link, encode_frame
from ._retry import log

# An orphan's function is told that it is unwanted after the first time, and its result is dropped after the second.
_ORPHAN_TIME, _KEEP_TIME = 29.0, 600.0
_MAX_KEPT_BYTES, _KEPT_OVERHEAD = 256 << 20, 4 << 10
# A larger reply waits here until its node fetches it.
_LARGE_REPLY = 16 << 10
# A node reads no more orphans of one worker.
_MAX_ORPHANS = 1024
_MAX_DENIED = 8192
_FULL: wire.Result = {
    "not_yet": {"pause": 1_000_000, "reason": "WORKER_FULL", "message": "the worker takes no more calls", "full": True}
}

Outgoing = Mapping[str, object]
Start = Callable[[wire.Call, Callable[[wire.Result], None]], None]


class _Owner(NamedTuple):
    link: Link
    number: int


class _Call:
    def __init__(self, raw: wire.Call, origin: str) -> None:
        self.ticket = raw.get("ticket", "")
        self.sink = raw["sink"]
        self.lane = {"sink": raw["sink"], "id": raw["id"], "tenant": raw["tenant"], "source": raw["source"]}
        self.key = raw["key"]
        self.attempt = {"ticket": self.ticket, "stamp": raw.get("stamp", ""), "attempt": raw.get("attempt", 1)}
        self.in_doubt = raw.get("in_doubt", False)
        self.origin = origin  # the node that has started it
        self.times_out = time.monotonic() + raw["timeout"] / 1e6
        self.notice = Notice()
        self.owner: _Owner | None = None
        self.fence = 0
        self.claiming = False  # a new owner must hear that the call is here before it gets the result
        self.idle = 0.0  # since when an orphan has waited with its function, or with its result
        self.result: wire.Result | None = None
        self.size = 0  # of the reply

    def state(self) -> str:
        if not self.result:
            return "running"
        return "replied" if "reply" in self.result else "failed" if "error" in self.result else "declined"


class Calls:
    """Any thread may use it. start runs a function in the background, and passes its result to the callback."""

    def __init__(self, start: Start, limits: Limits) -> None:
        self.limits = limits
        self._start = start
        self._lock = threading.Lock()  # it is never held while a frame is sent
        self._all: set[_Call] = set()
        self._by_ticket: dict[str, _Call] = {}
        self._by_owner: dict[_Owner | None, _Call] = {}
        # The latest tickets that were claimed in vain. A call that still arrives with one must not run.
        self._denied: OrderedDict[str, None] = OrderedDict()
        self._bytes = 0
        self._stopped = False

    def begin(self, link: Link, node: str, raw: wire.Call) -> None:
        call = _Call(raw, node)
        raw["unwanted"] = call.notice
        with self._lock:
            overtaken = call.ticket in self._denied
            self._all.add(call)
            if call.ticket:
                self._by_ticket[call.ticket] = call
            self._set_owner(call, _Owner(link, raw["number"]))
        name = function_of(raw)

        def end(result: wire.Result) -> None:
            self.limits.give_back(name)
            self._end(call, result)

        if link.takes_calls and not overtaken and self.limits.take(link, raw):
            self._start(raw, end)
        else:
            self._end(call, _FULL)

    def claim(self, link: Link, frame: Frame) -> None:
        """Gives a call to a node, unless a later leader has claimed it. With an equal fence, its owner is back."""
        owner, fence = _Owner(link, frame["number"]), frame.get("fence", 0)
        with self._lock:
            call = self._by_ticket.get(frame["ticket"])
            if not call:
                self._deny(frame["ticket"])
            if call and (fence > call.fence or (fence == call.fence and not call.owner)):
                self._set_owner(call, owner)
                call.fence = fence
                call.claiming = True
            else:
                call = None
        if not call:
            _post(link, {"type": "gone", "number": owner.number})
            return
        held = {"timeout": max(0, round((call.times_out - time.monotonic()) * 1e6)), "in_doubt": call.in_doubt}
        _post(link, {"type": "claimed", "number": owner.number, "held": held})
        with self._lock:
            if call.owner != owner:
                return
            call.claiming = False
            offer = self._offer(call)
        _post(link, offer)

    def obey(self, link: Link, frame: Frame) -> bool:
        """Handles the frames "unwanted", "fetch" and "release", and returns whether the sender owns the call."""
        with self._lock:
            if not (call := self._by_owner.get(_Owner(link, frame["number"]))):
                return False
            if frame["type"] == "release":
                self._orphan(call)
                return False
            if frame["type"] == "unwanted":
                call.notice.set()
                return True
            offer = self._offer(call, fetched=True)
        _post(link, offer)
        return True

    def committed(self, link: Link, numbers: list[int]) -> None:
        for number in numbers:
            with self._lock:
                if (call := self._by_owner.get(_Owner(link, number))) and call.result:
                    self._forget(call)

    def dismiss(self, frame: Frame) -> None:
        """Tells an orphan that it is unwanted, and forgets it if not even its success is needed."""
        with self._lock:
            call = self._by_ticket.get(frame["ticket"])
            if not call or call.owner:
                return
            if not call.result:
                call.notice.set()
            if frame.get("forget"):
                del self._by_ticket[call.ticket]
                call.ticket = ""
                self._orphan(call)

    def holds(self, patient: bool, connected: bool) -> bool:
        """Reports whether a stopping worker must stay. patient is true in the first 40 seconds of its stop."""
        now = time.monotonic()

        def wanted(call: _Call) -> bool:
            if not call.result:
                return now < call.times_out and (patient or call.owner is not None or not call.notice.is_set())
            return call.state() != "failed" and (patient or (connected and now - call.idle < _ORPHAN_TIME))

        with self._lock:
            return any(map(wanted, self._all))

    def detach(self, link: Link) -> None:
        """Is called when a connection has ended."""
        with self._lock:
            for call in [call for call in self._all if call.owner and call.owner.link is link]:
                self._orphan(call)

    def status(self, link: Link, node: str, reaches_all: bool) -> dict[str, object]:
        """Describes the calls that a connection does not own."""
        with self._lock:
            running = [c for c in self._all if not c.result and not (c.owner and c.owner.link is link)]
        return {
            "keeps": reaches_all and self._bytes <= _MAX_KEPT_BYTES // 2,
            "running": len(running),
            "elsewhere": Counter(c.sink for c in running if c.ticket and c.origin == node),
        }

    def orphans(self) -> list[Outgoing]:
        """Describes the latest orphans."""
        with self._lock:
            orphans = [call for call in self._by_ticket.values() if not call.owner]
        latest = sorted(orphans, key=lambda call: -call.idle)[:_MAX_ORPHANS]
        return [{**call.lane, **call.attempt, "state": call.state()} for call in latest]

    def expire(self, stopped: bool = False) -> None:
        """Ends the wait of the orphans that nobody takes over. Call it often, and when the worker has stopped."""
        now = time.monotonic()
        with self._lock:
            self._stopped = stopped
            for call in [call for call in self._all if not call.owner]:
                if not call.result and (stopped or now - call.idle >= _ORPHAN_TIME):
                    call.notice.set()
                elif stopped or now - call.idle >= _KEEP_TIME:
                    self._abandon(call)

    def _end(self, call: _Call, result: wire.Result) -> None:
        with self._lock:
            if call.ticket and call.notice.is_set() and "reply" not in result:  # the next owner does not know of it
                result = {"error": "it has stopped, because its call was given up"}
            call.result = result
            call.size = len(result.get("reply", b""))
            call.idle = time.monotonic()
            self._bytes += call.size + _KEPT_OVERHEAD
            owner = call.owner
            offer = self._offer(call)
        if owner:
            _post(owner.link, offer)

    # The callers of the remaining methods hold the lock.

    def _deny(self, ticket: str) -> None:
        self._denied[ticket] = None
        if len(self._denied) > _MAX_DENIED:
            self._denied.popitem(last=False)

    def _offer(self, call: _Call, fetched: bool = False) -> Outgoing | None:
        """Returns the frame that tells a call's owner of its result."""
        if not call.result or call.claiming:
            return None
        owner = call.owner
        if owner and call.ticket and call.size > _LARGE_REPLY and not fetched:
            return {"type": "ready", "number": owner.number, "size": call.size}
        self._keep_or_forget(call)
        return {"type": "return", "return": {"number": owner.number, "result": call.result}} if owner else None

    def _keep_or_forget(self, call: _Call) -> None:
        """Decides on a result that only a takeover could still need."""
        orphan = call.ticket and not call.owner
        if orphan and self._stopped:
            self._abandon(call)
        elif not call.ticket or self._bytes > _MAX_KEPT_BYTES:
            if orphan:
                text = "writ: a result for the sink %s is dropped, because too many wait for a node (key %s)"
                log.warning(text, call.sink, call.key)
            self._forget(call)

    def _abandon(self, call: _Call) -> None:
        """Forgets an orphan's result, and logs what an operator needs to settle its call."""
        if call.state() != "failed":
            text = "writ: no node has confirmed the result of the sink %s for the key %s (%s)"
            log.warning(text, call.sink, call.key, call.state())
        self._forget(call)

    def _forget(self, call: _Call) -> None:
        self._set_owner(call, None)
        self._all.remove(call)
        self._by_ticket.pop(call.ticket, None)
        self._bytes -= call.size + _KEPT_OVERHEAD

    def _set_owner(self, call: _Call, owner: _Owner | None) -> None:
        self._by_owner.pop(call.owner, None)
        call.owner = owner
        call.claiming = False
        if owner:
            self._by_owner[owner] = call

    def _orphan(self, call: _Call) -> None:
        self._set_owner(call, None)
        call.idle = time.monotonic()
        if call.result:
            self._keep_or_forget(call)
        elif not call.ticket:
            call.notice.set()


def _post(link: Link, frame: Outgoing | None) -> None:
    if frame:
        with suppress(OSError, ValueError):  # reading fails too, which makes the connection's calls orphans
            link.send(encode_frame(frame))
