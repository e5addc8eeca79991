"""Drives the real runtime, which the writ binary runs in virtual time."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import uuid
import warnings
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import datetime, timedelta
from typing import IO, TypedDict, cast

from . import _protocol as wire
from ._app import App
from ._codec import unmarshal
from ._context import NotYet, Reject, pack
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._kind import Command, Kind, Query, Sink
from ._link import encode_frame, encode_results, read_frame
from ._results import Selection
from ._retry import log
from ._schema import full_name

_USE_START = "\nIf a failure may cause this rejection, send the command with runtime.start instead of runtime.call."
_ERRORS = {"rejected": RejectedError, "not_executed": NotExecutedError, "unknown": OutcomeUnknownError}
_Error = TypedDict("_Error", {"class": str, "reason": str, "detail": str, "metadata": dict[str, str]})


def find_binary() -> str:
    """Returns the writ binary for tests: WRIT_BINARY, the one in this virtual environment, or "writ" for the PATH."""
    name = os.path.join("Scripts", "writ.exe") if sys.platform == "win32" else os.path.join("bin", "writ")
    installed = shutil.which(os.path.join(sys.prefix, name)) if sys.prefix != sys.base_prefix else None
    return os.environ.get("WRIT_BINARY") or installed or "writ"


class _Frame(TypedDict, total=False):
    type: str
    tasks: list[wire.Task]
    kind: str
    message: wire.Packed
    ids: list[str]
    micros: int
    error: _Error
    call: wire.Call
    pending: bool


class Started[R]:
    """A command that is committed, and whose reply may still be pending. Runtime.start returns it."""

    def __init__(self, reply: type[R], send: Callable[[bool], _Frame]) -> None:
        self._reply, self._send = reply, send

    def pending(self) -> bool:
        """Reports whether the reply is still pending."""
        try:
            return self._send(False).get("pending", False)
        except RejectedError:
            return False

    def reply(self) -> R:
        """Lets time pass until the command has an outcome, and returns or raises it as Runtime.call does."""
        return _decode(self._reply, self._send(True))


class Runtime:
    """Runs an app on the runtime and the store of a real node. The handlers run in this thread.

    The clock starts on 1 January 2000. A seed above 0 injects crashes and delays. The binary's default is
    that of find_binary. Closing fails if a handler has failed, or if a duplicate had an effect.

    With sink_functions, sinks behave as on a node. The app's sink functions run, so give them a fake of the external
    system. Each call that succeeds is repeated with the same key, and must get the same reply. NotYet is retried, a
    request without a function or a receiver waits, and call waits for a deferred reply for more than a minute.
    """

    _exploration: Mapping[str, bool] = {}  # the options of explore_failures
    _idle = False  # the runtime waits for the next request

    def __init__(self, app: App, *, seed: int = 0, binary: str | None = None, sink_functions: bool = False) -> None:
        if sink_functions:
            app._check_functions()
        self._sink_functions = sink_functions
        self._app, manifest = app, app.manifest()
        self._receivers: dict[tuple[str, str], Callable[[bytes], wire.Packed]] = {}
        self._report = tempfile.TemporaryFile()
        argv = [binary or find_binary(), "test-runtime", "--seed", str(seed)]
        try:
            self._process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._report)
        except FileNotFoundError:
            self._report.close()
            raise FileNotFoundError(f"{argv[0]} was not found: put writ on the PATH, or set WRIT_BINARY") from None
        self._in, self._out = cast(IO[bytes], self._process.stdout), cast(IO[bytes], self._process.stdin)
        self.time: datetime
        """The virtual time."""
        self._request({"manifest": manifest, "sink_functions": sink_functions, **self._exploration})

    def __enter__(self) -> Runtime:
        return self

    def __exit__(self, _: object, failure: BaseException | None, __: object) -> None:
        if failure is None:
            self.close()
        elif self._idle and isinstance(failure, Exception):
            # A handler's traceback is only in the report, and often explains why the test has failed.
            report = AssertionError(f"the runtime reports:\n{self._wait()}")
            report.__cause__ = failure.__cause__ if failure.__suppress_context__ else failure.__context__
            failure.__cause__ = report
        else:
            self._process.kill()
            self._wait()

    def close(self) -> None:
        """Delivers the remaining events, repeats all messages, and audits the store."""
        if self._process.returncode is None:
            self._request({"type": "close"})

    def call[S, C, R](self, command: Command[S, C, R], id: str, message: C, *, key: str | None = None) -> R:
        """Sends a command, and raises what Client.call would. For a deferred reply, it lets time pass."""
        return self._prepare(command, id, message, key, patient=self._sink_functions).reply()

    def start[S, C, R](self, command: Command[S, C, R], id: str, message: C, *, key: str | None = None) -> Started[R]:
        """Sends a command, and returns as soon as it has an outcome or has deferred its reply, as a saga does."""
        started = self._prepare(command, id, message, key, patient=True)
        started.pending()
        return started

    def ask[S, C, R](self, query: Query[S, C, R], id: str, message: C) -> R:
        """Runs a query, and returns its reply."""
        request = {"type": "read", "kind": query.kind.name, "id": id, "message": pack(message, self._app.name)}
        return _decode(query.reply, self._request(request))

    def get[S](self, kind: Kind[S], id: str) -> S:
        """Returns an entity's state."""
        return _decode(kind.state, self._request({"type": "read", "kind": kind.name, "id": id}))

    def ids[S](self, kind: Kind[S], where: Selection = Selection()) -> list[str]:
        """Returns the ids of the selected entities, in the order of a list."""
        select = {name: getattr(where, name) or "" for name in ("prefix", "index", "value", "start", "end")}
        return self._request({"type": "ids", "kind": kind.name, "select": select}).get("ids", [])

    def answer[S, C, R](self, sink: Sink[S, C, R], receiver: Callable[[C], R]) -> None:
        """Plays the external system behind a sink, in place of its function. The receiver declines with Reject."""
        known = any(name == sink.name for name, _ in self._receivers)
        key = sink.name, full_name(sink.request, self._app.name)
        self._receivers[key] = lambda data: pack(receiver(unmarshal(sink.request, data)), self._app.name)
        if self._sink_functions or not known:
            self._request({"type": "answer", "kind": sink.name, "request": key[1]})

    def hold[S, C, R](self, destination: Kind[S] | Sink[S, C, R]) -> Callable[[], object]:
        """Keeps events and requests from reaching a kind or a whole sink, until the returned function is called."""
        hold = {"kind": destination.name, "idempotency_key": str(uuid.uuid4())}
        self._request({"type": "hold", **hold})
        return lambda: self._request({"type": "release", **hold})

    def finish_sagas(self) -> None:
        """Lets time pass until all sagas have ended. It fails if one needs an operator, or never ends."""
        self._request({"type": "finish_sagas"})

    def quiesce(self) -> None:
        """Delivers all events, and those that they cause."""
        self.advance(timedelta())

    def advance(self, duration: timedelta) -> None:
        """Lets time pass. Timers and schedules fire, and keys and idle entities expire."""
        self._request({"type": "advance", "micros": wire.micros(duration)})

    def crash(self, outage: timedelta = timedelta()) -> None:
        """Kills the node, and restarts it after the outage with only its committed data."""
        self._request({"type": "outage", "micros": wire.micros(outage)})

    def _prepare[S, C, R](
        self, command: Command[S, C, R], id: str, message: C, key: str | None, patient: bool
    ) -> Started[R]:
        call = {"type": "call", "kind": command.kind.name, "id": id, "message": pack(message, self._app.name)}
        identity = {"idempotency_key": key or str(uuid.uuid4()), "micros": wire.micros(self.time) if patient else 0}
        return Started(command.reply, lambda wait: self._request({**call, **identity, "no_wait": not wait}))

    def _request(self, request: Mapping[str, object]) -> _Frame:
        outgoing, self._idle = encode_frame(request), False
        while frame := self._exchange(outgoing):
            if frame["type"] == "tasks":
                outgoing = encode_results([self._app._run_task(task) for task in frame["tasks"]], may_skip=False)
            elif frame["type"] == "call":
                outgoing = encode_frame({"type": "return", "return": {"result": self._run_call(frame["call"])}})
            elif frame["type"] == "sink":
                outgoing = encode_frame(self._receive(frame["kind"], frame["message"]))
            else:
                self.time, self._idle = wire.moment(frame["micros"]), True
                if error := frame.get("error"):
                    cls = _ERRORS[error["class"]] if request.get("type") == "call" else WritError
                    raise cls(error["reason"], error["detail"], error.get("metadata"))
                return frame
        report = self._wait()
        if self._process.returncode or request.get("type") != "close":
            raise AssertionError(f"the runtime reports:\n{report}")
        for level, text in re.findall(r"^writ: (note|warning): (.*)$", report, re.MULTILINE):
            if level == "note":
                log.warning("writ: %s", text)
            else:
                warnings.warn(text, RuntimeWarning)
        return {}

    def _exchange(self, outgoing: bytes) -> _Frame | None:
        """Sends a frame, and returns the next one, or None if the runtime has ended."""
        try:
            self._out.write(outgoing)
            self._out.flush()
            return cast(_Frame, read_frame(self._in))
        except ConnectionError:
            return None

    def _run_call(self, call: wire.Call) -> wire.Result:
        if not (receiver := self._receivers.get((call["sink"], call["message"]["type"]))):
            return self._app._run_call(call, quiet=call.get("attempt", 1) > 1)
        try:
            return {"reply": receiver(call["message"].get("data", b""))["data"]}
        except (Reject, NotYet) as decision:
            return decision.result

    def _receive(self, sink: str, request: wire.Packed) -> dict[str, object]:
        receiver = self._receivers.get((sink, request["type"]))
        try:
            return {"status": 200, "message": receiver(request["data"])} if receiver else {"status": 200}
        except Reject:
            return {"status": 402}

    def _wait(self) -> str:
        self._idle = False
        with suppress(OSError):
            self._out.close()
        self._in.close()
        self._process.wait()
        if self._report.closed:
            return ""
        with self._report:
            self._report.seek(0)
            return self._report.read().decode(errors="replace")


class _Explorer(Runtime):
    def __init__(self, app: App, binary: str | None, *, setup: bool, must_finish: bool) -> None:
        self._exploration = {"explore": True, "setup": setup, "must_finish": must_finish}
        super().__init__(app, binary=binary, sink_functions=True)


def explore_failures(
    app: App,
    begin: Callable[[Runtime], object],
    check: Callable[[Runtime], None],
    *,
    setup: Callable[[Runtime], object] | None = None,
    must_finish: bool = False,
    binary: str | None = None,
) -> int:
    """Tests sagas against every failure, and returns the number of runs.

    Each run has an empty Runtime with sink_functions. It calls begin, lets all sagas end, and calls check, which
    raises if an invariant is broken. Let begin reset your fakes, and send its commands with Runtime.start.

    In turn, each request is refused, arrives late, is answered late, and loses its reply, and the node crashes at
    each commit. The first run that fails raises AssertionError, with its failures and commits.

    setup is called before begin. Its requests do not fail, and the node does not crash during it.

    The steps and undos that never ran are logged. If no run has finished a saga that begin has started, that causes a
    RuntimeWarning, or with must_finish an AssertionError.
    """
    runs = 0
    with _Explorer(app, binary, setup=setup is not None, must_finish=must_finish) as runtime:
        while runtime._process.returncode is None:
            runs += 1
            runtime._receivers.clear()
            for part in (setup, begin, check) if setup else (begin, check):
                try:
                    returned = part(runtime)
                    if isinstance(returned, Awaitable):
                        raise TypeError("setup, begin and check must be plain functions: remove async")
                    if part is check and returned is False:
                        raise AssertionError("check returned False")
                except Exception as error:
                    hint = _USE_START if part is begin and isinstance(error, RejectedError) else ""
                    raise AssertionError(f"{type(error).__name__}: {error}{hint}\n{runtime._wait()}") from error
                runtime.close()
    return runs


def _decode[R](cls: type[R], done: _Frame) -> R:
    return unmarshal(cls, done.get("message", {}).get("data", b""))
