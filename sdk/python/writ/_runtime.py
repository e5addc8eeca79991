"""Drives the real runtime, which the writ binary runs in virtual time."""

import os
import subprocess
import tempfile
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from typing import IO, TypedDict, TypeVar, cast

from . import _protocol as wire
from ._app import App
from ._codec import unmarshal
from ._context import Reject, pack
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._kind import Command, Kind, Query, Sink
from ._link import encode_frame, encode_results, read_frame
from ._results import Selection
from ._schema import full_name

S = TypeVar("S")
C = TypeVar("C")
R = TypeVar("R")

_ERRORS = {"rejected": RejectedError, "not_executed": NotExecutedError, "unknown": OutcomeUnknownError}
_Error = TypedDict("_Error", {"class": str, "reason": str, "detail": str, "metadata": dict[str, str]})


class _Frame(TypedDict, total=False):
    type: str
    tasks: list[wire.Task]
    kind: str
    message: wire.Packed
    ids: list[str]
    micros: int
    error: _Error


class Runtime:
    """Runs an app on the runtime and the store of a real node. The handlers run in this thread.

    The clock starts on 1 January 2000. A seed above 0 injects crashes and delays. The binary's default is
    WRIT_BINARY, or "writ". Closing fails if a handler has failed, or if a duplicate had an effect.
    """

    def __init__(self, app: App, *, seed: int = 0, binary: str | None = None) -> None:
        self._app, manifest = app, app.manifest()
        self._receivers: dict[tuple[str, str], Callable[[bytes], wire.Packed]] = {}
        self._report = tempfile.TemporaryFile()
        argv = [binary or os.environ.get("WRIT_BINARY") or "writ", "test-runtime", "--seed", str(seed)]
        self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._report)
        self._in, self._out = cast(IO[bytes], self._process.stdout), cast(IO[bytes], self._process.stdin)
        self.time: datetime
        """The virtual time."""
        self._request({"manifest": manifest})

    def __enter__(self) -> "Runtime":
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure is None:
            self.close()
        else:
            self._process.kill()
            self._wait()

    def close(self) -> None:
        """Delivers the remaining events, repeats all messages, and audits the store."""
        if self._process.returncode is None:
            self._request({"type": "close"})

    def call(self, command: Command[S, C, R], id: str, message: C, *, key: str | None = None) -> R:
        """Sends a command, and raises what Client.call would. For a deferred reply, it lets time pass."""
        sent = {"message": pack(message, self._app.name), "idempotency_key": key or ""}
        return _decode(command.reply, self._request({"type": "call", "kind": command.kind.name, "id": id, **sent}))

    def ask(self, query: Query[S, C, R], id: str, message: C) -> R:
        """Runs a query, and returns its reply."""
        request = {"type": "read", "kind": query.kind.name, "id": id, "message": pack(message, self._app.name)}
        return _decode(query.reply, self._request(request))

    def get(self, kind: Kind[S], id: str) -> S:
        """Returns an entity's state."""
        return _decode(kind.state, self._request({"type": "read", "kind": kind.name, "id": id}))

    def ids(self, kind: Kind[S], where: Selection = Selection()) -> list[str]:
        """Returns the ids of the selected entities, in the order of a list."""
        select = {name: getattr(where, name) or "" for name in ("prefix", "index", "value", "start", "end")}
        return self._request({"type": "ids", "kind": kind.name, "select": select}).get("ids", [])

    def answer(self, sink: Sink[S, C, R], receiver: Callable[[C], R]) -> None:
        """Plays the external system behind a sink. The receiver declines a request by raising Reject."""
        known = any(name == sink.name for name, _ in self._receivers)
        key = sink.name, full_name(sink.request, self._app.name)
        self._receivers[key] = lambda data: pack(receiver(unmarshal(sink.request, data)), self._app.name)
        if not known:
            self._request({"type": "answer", "kind": sink.name})

    def quiesce(self) -> None:
        """Delivers all events, and those that they cause."""
        self.advance(timedelta())

    def advance(self, duration: timedelta) -> None:
        """Lets time pass. Timers and schedules fire, and keys and idle entities expire."""
        self._request({"type": "advance", "micros": wire.micros(duration)})

    def crash(self, outage: timedelta = timedelta()) -> None:
        """Kills the node, and restarts it after the outage with only its committed data."""
        self._request({"type": "outage", "micros": wire.micros(outage)})

    def _request(self, request: Mapping[str, object]) -> _Frame:
        outgoing = encode_frame(request)
        while frame := self._exchange(outgoing):
            if frame["type"] == "tasks":
                outgoing = encode_results([self._app._run_task(task) for task in frame["tasks"]], may_skip=False)
            elif frame["type"] == "sink":
                outgoing = encode_frame(self._receive(frame["kind"], frame["message"]))
            else:
                self.time = wire.moment(frame["micros"])
                if error := frame.get("error"):
                    cls = _ERRORS[error["class"]] if request.get("type") == "call" else WritError
                    raise cls(error["reason"], error["detail"], error.get("metadata"))
                return frame
        report = self._wait()
        if self._process.returncode or request.get("type") != "close":
            raise AssertionError(f"the runtime reports:\n{report}")
        return {}

    def _exchange(self, outgoing: bytes) -> _Frame | None:
        """Sends a frame, and returns the next one, or None if the runtime has ended."""
        try:
            self._out.write(outgoing)
            self._out.flush()
            return cast(_Frame, read_frame(self._in))
        except ConnectionError:
            return None

    def _receive(self, sink: str, request: wire.Packed) -> dict[str, object]:
        receiver = self._receivers.get((sink, request["type"]))
        try:
            return {"status": 200, "message": receiver(request["data"])} if receiver else {"status": 200}
        except Reject:
            return {"status": 402}

    def _wait(self) -> str:
        with suppress(OSError):
            self._out.close()
        self._in.close()
        self._process.wait()
        if self._report.closed:
            return ""
        with self._report:
            self._report.seek(0)
            return self._report.read().decode(errors="replace")


def _decode(cls: type[R], done: _Frame) -> R:
    return unmarshal(cls, done.get("message", {}).get("data", b""))
