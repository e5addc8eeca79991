"""Drives the real runtime, which the writ binary runs in virtual time."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import typing
import uuid
import warnings
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from typing import IO, TypedDict, cast

from . import _protocol as wire
from ._app import App
from ._async import AsyncClient
from ._codec import unmarshal
from ._context import Journal, NotYet, Reject, pack
from ._declarations import Empty
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._hints import bare
from ._json import encode
from ._kind import Command, Kind, Query, Sink, Source
from ._link import encode_frame, encode_results, read_frame
from ._results import Selection
from ._retry import log
from ._schema import full_name
from ._sendhttp import _own_attempt
from ._standin import Answer, StandIn
from ._sync import Client

_USE_START = "\nIf a failure may cause this rejection, send the command with runtime.start instead of runtime.call."
_ERRORS = {"rejected": RejectedError, "not_executed": NotExecutedError, "unknown": OutcomeUnknownError}
_PROGRESS_SECONDS = 5.0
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
    version: int
    messages: list[wire.Packed]
    status: int
    headers: dict[str, str]
    body: bytes
    left: int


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
    """Runs one or more apps on the runtime and the store of a real node. The handlers run in this process.

    The clock starts at now, or else on 1 January 2000. A seed above 0 injects crashes and delays. The binary's default
    is that of find_binary. Closing fails if a handler has failed, or if a duplicate had an effect.

    A name in emits_to that none of the apps has accepts all events, and sent lists them.

    With sink_functions, sinks behave as on a node. The app's sink functions run, so give them a fake of the external
    system. Each call that succeeds is repeated with the same key, and must get the same reply. NotYet is retried, a
    request without a function or a receiver waits, and call waits for a deferred reply for more than a minute.
    """

    _exploration: Mapping[str, int] = {}  # the options of explore_failures
    _idle = False  # the runtime waits for the next request
    _left = 0  # the combinations of failures that explore_failures has yet to try
    _stand_in: StandIn | None = None
    _reported = ""
    _hidden: BaseException | None = None  # a failure that only a client has seen

    def __init__(
        self,
        app: App,
        *others: App,
        now: datetime | None = None,
        seed: int = 0,
        binary: str | None = None,
        sink_functions: bool = False,
    ) -> None:
        self._sink_functions = sink_functions
        self._versions = [app, *others]  # the runtime refers to each by its place
        manifests, start = list(map(self._manifest, self._versions)), max(1, wire.micros(now)) if now else 0
        self._turn = threading.RLock()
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
        self._request({"manifests": manifests, "micros": start, "sink_functions": sink_functions, **self._exploration})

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
        if hidden := self._hidden:
            self._hidden = None
            self._wait()
            raise hidden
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
        request = {"type": "read", "kind": query.kind.name, "id": id, "message": pack(message, query.kind._package)}
        return _decode(query.reply, self._request(request))

    def get[S](self, kind: Kind[S], id: str) -> S:
        """Returns an entity's state."""
        return _decode(kind.state, self._request({"type": "read", "kind": kind.name, "id": id}))

    def ids[S](self, kind: Kind[S], where: Selection = Selection()) -> list[str]:
        """Returns the ids of the selected entities, in the order of a list."""
        select = {name: getattr(where, name) or "" for name in ("prefix", "index", "value", "start", "end")}
        return self._request({"type": "ids", "kind": kind.name, "select": select}).get("ids", [])

    def journal[S, C](self, kind: Kind[S], id: str, journal: Journal[C]) -> list[C]:
        """Returns the entries of an entity's journal, oldest first."""
        done = self._request({"type": "journal", "kind": kind.name, "id": id, "journal": journal.name})
        return _decode_all(journal.event, done)

    def sent[C](self, to: str, message: type[C]) -> list[C]:
        """Returns the events of one type that have been emitted to a kind or a sink, in the order of their commits."""
        cls = bare(message)
        # The last two cover the class of another version, and one that no app declares.
        owners = [app for app in self._versions if app._types().get(full_name(cls, app.name)) is cls]
        owners += [app for app in self._versions if full_name(cls, app.name) in app._names] + self._versions
        return _decode_all(cls, self._request({"type": "sent", "kind": to, "request": full_name(cls, owners[0].name)}))

    def emit[S](self, kind: Kind[S], id: str, event: object, *, source: tuple[str, str] = ("test", "test")) -> None:
        """Delivers an event, and those that it causes. source is the kind and the id of its pretended emitter."""
        message, emitter = pack(event, kind._package), {"kind": source[0], "id": source[1]}
        self._request({"type": "emit", "kind": kind.name, "id": id, "message": message, "source": emitter})

    def webhook(
        self,
        source: Source | str,
        body: Mapping[str, object] | str | bytes,
        *,
        id: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Signs a webhook, and passes it through the routes of a declared source. A mapping is sent as JSON.

        Give the same id again to repeat a delivery. It returns if the command is executed, was executed before, or is
        ignored. It raises RejectedError if the handler rejects it, and otherwise the error that the sender would get.
        """
        data = body if isinstance(body, bytes) else body.encode() if isinstance(body, str) else encode(body)
        name, extra = source if isinstance(source, str) else source.name, dict(headers or {})
        self._request({"type": "webhook", "kind": name, "id": id or str(uuid.uuid4()), "body": data, "headers": extra})

    def deploy(self, app: App, *, force: bool = False) -> None:
        """Replaces the app of the same name, or adds it. The new code gets the stored data, timers and open sagas.

        Like "writ deploy", it refuses a breaking change unless force is set. It then raises WritError.
        """
        manifest = self._manifest(app)
        with self._turn:
            self._versions.append(app)
            try:
                self._request({"type": "deploy", "manifests": [manifest], "force": force})
            except WritError:
                self._versions.pop()
                raise

    def client(self) -> Client:
        """Returns a real Client that calls this runtime, for the code under test. Any thread may use it.

        Its calls are retried for one minute of virtual time. It cannot watch, and a sink function cannot use it.
        """
        return self._connect(Client)

    def async_client(self) -> AsyncClient:
        """Is like client, for asyncio."""
        return self._connect(AsyncClient)

    @typing.overload
    def answer[S, C, R](self, sink: Sink[S, C, R], receiver: Callable[[C], R]) -> None: ...

    @typing.overload
    def answer[S, C](self, sink: Sink[S, C, Empty], receiver: Callable[[C], None]) -> None: ...

    def answer[S, C, R](self, sink: Sink[S, C, R], receiver: Callable[[C], R | None]) -> None:
        """Plays the external system behind a sink, in place of its function. The receiver declines with Reject."""
        known = any(name == sink.name for name, _ in self._receivers)
        key = sink.name, full_name(sink.request, sink.kind._package)

        def receive(data: bytes) -> wire.Packed:
            reply = receiver(unmarshal(sink.request, data))
            return pack(Empty() if reply is None and sink.reply is Empty else reply, sink.kind._package)

        self._receivers[key] = receive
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

    def _manifest(self, app: App) -> str:
        if self._sink_functions:
            app._check_functions()
        return app.manifest()

    def _connect[T: (Client, AsyncClient)](self, cls: type[T]) -> T:
        with self._turn:
            if self._process.returncode is not None:
                raise RuntimeError("the Runtime is closed")
            self._stand_in = self._stand_in or StandIn(self._forward)
            client = cls([self._stand_in.url])
        client._cluster.virtual_time = self._time_of_client
        return client

    def _time_of_client(self) -> datetime:
        if self._process.returncode is not None:
            raise RuntimeError("the Runtime of this client is closed")
        if _own_attempt():  # it would wait for the request that has called the function
            raise RuntimeError("a sink function cannot call its own Runtime: give it a fake client")
        return self.time

    def _forward(self, method: str, path: str, headers: dict[str, str], body: bytes) -> Answer:
        with self._turn:
            try:
                done = self._request({"type": "http", "method": method, "path": path, "headers": headers, "body": body})
            except Exception as error:
                self._hidden = self._hidden or error  # the code under test may swallow the client's error
                if not self._idle:  # a receiver has failed, and the runtime still waits for its answer
                    self._process.kill()
                raise
        return done["status"], done.get("headers", {}), done.get("body", b"")

    def _prepare[S, C, R](
        self, command: Command[S, C, R], id: str, message: C, key: str | None, patient: bool
    ) -> Started[R]:
        call = {"type": "call", "kind": command.kind.name, "id": id, "message": pack(message, command.kind._package)}
        identity = {"idempotency_key": key or str(uuid.uuid4()), "micros": wire.micros(self.time) if patient else 0}
        return Started(command.reply, lambda wait: self._request({**call, **identity, "no_wait": not wait}))

    def _request(self, request: Mapping[str, object]) -> _Frame:
        with self._turn:
            return self._converse(request)

    def _converse(self, request: Mapping[str, object]) -> _Frame:
        outgoing, self._idle = encode_frame(request), False
        while frame := self._exchange(outgoing):
            app = self._versions[frame.get("version", 0)]
            if frame["type"] == "tasks":
                outgoing = encode_results([app._run_task(task) for task in frame["tasks"]], may_skip=False)
            elif frame["type"] == "call":
                outgoing = encode_frame({"type": "return", "return": {"result": self._run_call(app, frame["call"])}})
            elif frame["type"] == "sink":
                outgoing = encode_frame(self._receive(frame["kind"], frame["message"]))
            else:
                self.time, self._left, self._idle = wire.moment(frame["micros"]), frame.get("left", 0), True
                if error := frame.get("error"):
                    cls = _ERRORS[error["class"]] if request.get("type") in ("call", "webhook") else WritError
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
        if self._out.closed:
            return None
        try:
            self._out.write(outgoing)
            self._out.flush()
            return cast(_Frame, read_frame(self._in))
        except ConnectionError:
            return None

    def _run_call(self, app: App, call: wire.Call) -> wire.Result:
        if not (receiver := self._receivers.get((call["sink"], call["message"]["type"]))):
            return app._run_call(call, quiet=call.get("attempt", 1) > 1)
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
        if stand_in := self._stand_in:
            self._stand_in = None
            stand_in.close()
        with suppress(OSError):
            self._out.close()
        self._in.close()
        self._process.wait()
        if not self._report.closed:
            with self._report:
                self._report.seek(0)
                self._reported = self._report.read().decode(errors="replace")
        return self._reported


class _Explorer(Runtime):
    def __init__(self, apps: Sequence[App], now: datetime | None, binary: str | None, **options: int) -> None:
        self._exploration = {"explore": True, **options}
        super().__init__(*apps, now=now, binary=binary, sink_functions=True)


def explore_failures(
    app: App | Sequence[App],
    begin: Callable[[Runtime], object],
    check: Callable[[Runtime], None],
    *,
    setup: Callable[[Runtime], object] | None = None,
    must_finish: bool = False,
    max_failures: int = 3,
    now: datetime | None = None,
    binary: str | None = None,
) -> int:
    """Tests sagas against every failure, and returns the number of runs.

    Each run has an empty Runtime with sink_functions. It calls begin, lets all sagas end, and calls check, which
    raises if an invariant is broken. Let begin reset your fakes, and send its commands with Runtime.start.

    In turn, each request is refused, arrives late, is answered late, and loses its reply, and the node crashes at
    each commit. The first run that fails raises AssertionError, with its failures and commits.

    setup is called before begin. Its requests do not fail, and the node does not crash during it.

    max_failures limits the failed requests in one run. With 1, a saga that retries needs far fewer runs. A test that
    takes long prints its progress to the standard error.

    The steps and undos that never ran are logged. If no run has finished a saga that begin has started, that causes a
    RuntimeWarning, or with must_finish an AssertionError.
    """
    if type(max_failures) is not int or max_failures < 1:
        raise ValueError(f"max_failures is {max_failures!r}: give a positive int")
    apps, runs, shown = [app] if isinstance(app, App) else app, 0, time.monotonic()
    options = {"setup": setup is not None, "must_finish": must_finish, "max_failures": max_failures}
    with _Explorer(apps, now, binary, **options) as runtime:
        while runtime._process.returncode is None:
            if runs and time.monotonic() - shown >= _PROGRESS_SECONDS:
                shown, left = time.monotonic(), f"at least {runtime._left} more follow"
                print(f"writ: {runs} runs have passed, and {left}; max_failures is {max_failures}", file=sys.stderr)
            runs += 1
            runtime._receivers.clear()
            del runtime._versions[len(apps) :]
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


def _decode_all[R](cls: type[R], done: _Frame) -> list[R]:
    return [unmarshal(cls, message.get("data", b"")) for message in done.get("messages", [])]
