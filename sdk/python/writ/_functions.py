"""Calls a sink function, and turns what it returns or raises into a result."""

import asyncio
import concurrent.futures
import dataclasses
import functools
import inspect
import os
import threading
import traceback
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime

from . import _protocol as wire
from ._codec import received
from ._context import Address, NotYet, Reject, encode_as
from ._retry import log
from ._schema import fields
from ._sendhttp import Attempt
from ._tracing import continue_trace

# A node keeps no more of a reply, and a frame could not hold one of any size.
_MAX_REPLY = 1 << 20


class Notice(threading.Event):
    """An Event that async functions can wait for too. Poll it with is_set, or block with wait."""

    def __init__(self) -> None:
        super().__init__()
        self._wakers: list[Callable[[], object]] = []

    def set(self) -> None:
        """Gives the notice. A test may call this."""
        super().set()
        for wake in list(self._wakers):
            with suppress(RuntimeError):  # its loop is closed
                wake()

    async def wait_async(self, timeout: float | None = None) -> bool:
        """Is like wait, but does not block the event loop."""
        woken, loop = asyncio.Event(), asyncio.get_running_loop()
        wake = functools.partial(loop.call_soon_threadsafe, woken.set)
        self._wakers.append(wake)
        try:
            if not self.is_set():
                with suppress(TimeoutError):
                    await asyncio.wait_for(woken.wait(), timeout)
            return self.is_set()
        finally:
            self._wakers.remove(wake)


@dataclass(frozen=True)
class SinkCall:
    """One attempt to send a request to a sink function."""

    __slots__ = ("_unwanted", "__dict__", "__weakref__")  # the notice stays out of vars(call), which programs log

    key: str
    """The same in every attempt, also after a restore. Pass it to the external system as the idempotency key."""
    tenant: str = "default"
    source: Address = Address("", "")
    """The entity that has emitted the request."""
    id: str = ""
    """The id to which the request was emitted."""
    in_doubt: bool = False
    """Whether an earlier attempt may have taken effect, or may still be running."""
    timeout: float = 30.0
    """The seconds for which the node waits. An async function is cancelled then."""
    traceparent: str = ""
    attempt: int = 1
    """The number of this attempt. An earlier one may have reached no worker."""
    deadline: datetime | None = None
    """The request's deadline. A call in doubt is repeated after it too."""

    def __post_init__(self) -> None:
        if not hasattr(self, "_unwanted"):
            object.__setattr__(self, "_unwanted", Notice())

    def __reduce__(self) -> tuple[type[SinkCall], tuple[object, ...]]:
        """Lets a call be passed to another process, where no notice arrives."""
        return type(self), tuple(getattr(self, field.name) for field in dataclasses.fields(self))

    @property
    def unwanted(self) -> Notice:
        """Is set when nobody wants the result: the call was given up or repeated, or has had no node for 30 s.

        Nothing is interrupted. The function may stop by raising an exception, which leaves the outcome unknown.
        """
        notice: Notice = getattr(self, "_unwanted")
        return notice


type SinkFunction[C, R] = Callable[[SinkCall, C], R | Awaitable[R]]


@dataclass(frozen=True)
class Function:
    """A sink function with the classes of its messages."""

    function: Callable[..., object]
    request: type
    reply: type
    limit: int | None = None

    @functools.cached_property
    def is_async(self) -> bool:
        return inspect.iscoroutinefunction(self.function)

    def run(self, raw: wire.Call, quiet: bool = False) -> wire.Result:
        """Runs a call in this thread, and waits for its result."""
        run = Run(self, raw, quiet)
        if not isinstance(outcome := run.begin(), Future):
            return outcome
        while not (outcome.done() or loop_for(None).is_closed()):
            with suppress(TimeoutError, concurrent.futures.CancelledError):
                outcome.exception(1)
        return run.finish(outcome)


class Run:
    """One call of a function. Its two methods may run in different threads, but need the same context."""

    def __init__(
        self, function: Function, raw: wire.Call, quiet: bool = False, loop: asyncio.AbstractEventLoop | None = None
    ) -> None:
        self._function, self._raw, self._quiet, self._loop = function, raw, quiet, loop
        self._call = _sink_call(raw)
        self._attempt = Attempt(repeatable="key_window" in raw)
        self._end_trace: Callable[[], None] | None = None

    def begin(self) -> wire.Result | Future[object]:
        """Returns the result, or the future of an awaitable, which finish must get."""
        raw, function = self._raw, self._function
        try:
            request: object = received(function.request, raw["message"].get("data", b""))
        except Exception as error:
            if not self._quiet:
                log.error(
                    "writ: the sink %s cannot read the request with the key %s: %s", raw["sink"], raw["key"], error
                )
            return _not_called(f"its request {function.request.__name__}: {error}")
        try:
            self._attempt.begin()
            self._end_trace = continue_trace(self._call.traceparent)
            reply = function.function(self._call, request)
            if inspect.isawaitable(reply):
                limited = asyncio.wait_for(_contained(reply), self._call.timeout)
                self._attempt.loop = loop_for(self._loop)
                return asyncio.run_coroutine_threadsafe(limited, self._attempt.loop)
        except BaseException as error:
            self._leave()
            return self._raised(error)
        self._leave()
        return self._returned(reply)

    def finish(self, future: Future[object]) -> wire.Result:
        """Returns the result, once the future is done or its loop is closed."""
        self._leave()
        try:
            if not future.done():
                raise RuntimeError("the event loop was closed while the function ran: await worker.stop_async() first")
            reply = future.result()
        except BaseException as error:
            return self._raised(error)
        return self._returned(reply)

    def _leave(self) -> None:
        if self._end_trace:
            self._end_trace()
        self._attempt.end()

    def _returned(self, reply: object) -> wire.Result:
        try:
            if reply is None and not fields(self._function.reply):
                return {"reply": b""}
            data = encode_as(self._function.reply, reply, "result")
        except BaseException as error:
            result = self._raised(error)
            if not isinstance(error, (Reject, NotYet)):
                result["unencodable"] = True
            return result
        return {"reply": data} if len(data) < _MAX_REPLY else {"reply": data[:_MAX_REPLY], "reply_size": len(data)}

    def _raised(self, error: BaseException) -> wire.Result:
        if isinstance(error, NotYet) and self._attempt.redirected:
            reason = error.result["not_yet"]["reason"]
            result: wire.Result = {"error": f"{reason} after a redirect, so the first request may have taken effect"}
        elif isinstance(error, (Reject, NotYet)):
            result = error.result
        else:
            if not self._quiet and not self._call.unwanted.is_set():
                log.exception(
                    "writ: the function of the sink %s failed for the key %s", self._raw["sink"], self._call.key
                )
            result = failure(error)
        _drop_tracebacks(error)
        return result


def _sink_call(raw: wire.Call) -> SinkCall:
    timeout, in_doubt, trace = raw["timeout"] / 1e6, raw.get("in_doubt", False), raw.get("traceparent", "")
    source, attempt = Address(**raw["source"]), raw.get("attempt", 1)
    deadline = wire.moment(raw["deadline"]) if "deadline" in raw else None
    call = object.__new__(SinkCall)
    if "unwanted" in raw:  # this saves the constructor a notice of its own
        object.__setattr__(call, "_unwanted", raw["unwanted"])
    SinkCall.__init__(call, raw["key"], raw["tenant"], source, raw["id"], in_doubt, timeout, trace, attempt, deadline)
    return call


def _not_called(problem: str) -> wire.Result:
    """Returns the result of an attempt that has failed before the function ran, and so has had no effect."""
    return {"not_yet": {"pause": 0, "reason": "UNREADABLE_REQUEST", "message": problem[:4096], "unreachable": True}}


def failure(error: BaseException) -> wire.Result:
    """Returns the result of user code that has raised an exception."""
    message = "".join(traceback.format_exception_only(type(error), error)).strip()
    parts = traceback.format_exception(type(error), error, error.__traceback__, limit=-20)
    stack = "".join(part if len(part) < 2000 else part[:2000] + "\n" for part in parts)  # keep room for the frames
    return {"error": message[:4096], "stack": stack[-8000:]}


def _drop_tracebacks(error: BaseException) -> None:
    """Frees a failed function's locals. Its futures and tracebacks form a cycle, which would wait for a collection."""
    left: list[object] = [error]
    seen = set()
    while left:
        if isinstance(one := left.pop(), BaseException) and id(one) not in seen:
            seen.add(id(one))
            BaseException.with_traceback(one, None)  # an assignment fails for a frozen dataclass
            group = getattr(one, "exceptions", ())
            left += [one.__cause__, one.__context__, *(group if isinstance(group, tuple) else ())]


class _Loop:
    """The default event loop. Async functions share one, because clients of other libraries are bound to theirs."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._loops: dict[int, asyncio.AbstractEventLoop] = {}  # by process, because a fork inherits no threads

    def get(self) -> asyncio.AbstractEventLoop:
        with self._lock:
            if not (loop := self._loops.get(os.getpid())):
                loop = asyncio.new_event_loop()
                threading.Thread(target=loop.run_forever, daemon=True).start()
                self._loops[os.getpid()] = loop
        return loop


def loop_for(own: asyncio.AbstractEventLoop | None) -> asyncio.AbstractEventLoop:
    """Returns the loop on which async functions run: the program's own, or the library's."""
    return own or _loop.get()


async def _contained(awaitable: Awaitable[object]) -> object:
    try:
        return await awaitable
    except asyncio.CancelledError as error:
        traceback.clear_frames(error.__traceback__)  # a timeout would keep the function's locals
        raise
    except (SystemExit, KeyboardInterrupt) as error:  # these would stop the loop for all functions
        raise RuntimeError("the function tried to exit") from error


_loop = _Loop()
