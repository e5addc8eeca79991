"""Finds ordinary Python in handlers that would silently have no effect. It warns, or fails if the app is strict."""

import sys
import threading
import warnings
from collections.abc import Callable
from contextlib import suppress
from types import FrameType

from . import _protocol as wire
from ._classes import is_frozen, is_model
from ._codec import marshal, unmarshal
from ._schema import fields

_IN_PLACE = "change the state in place, as in s.n += 1"
_AS_VIEW = "If it is only a reply, use command_with(returns_view=True)"
_COPIERS = ("replace", "_replace", "copy", "deepcopy", "asdict", "model_copy", "model_dump")


def _report(problem: str, strict: bool) -> None:
    if strict:
        raise TypeError(problem)
    warnings.warn(problem, RuntimeWarning)


def warn_if_frozen(state: type) -> None:
    """Warns of a frozen state with a field that no handler could assign."""
    scalars = [field.name for field in fields(state).values() if field.shape not in ("repeated", "map")]
    if scalars and is_frozen(state):
        advice = f"remove frozen=True, and {_IN_PLACE}"
        warnings.warn(f"no handler can change {state.__name__}.{scalars[0]}: {advice}", RuntimeWarning, stacklevel=4)


def _differs(value: object, state: object) -> bool:
    if value is state or value.__class__ is not state.__class__:
        return False
    # A model's == also compares which of its fields were given.
    return marshal(value) != marshal(state) if is_model(state.__class__) else value != state


def _not_stored(state: object, name: str) -> str:
    thaw = "remove frozen=True, and " if is_frozen(state.__class__) else ""
    return f"the handler of {name} returned a changed copy of the state, which is not stored: {thaw}{_IN_PLACE}"


def check_returned(value: object, state: object, name: str, strict: bool) -> None:
    """Reports a changed state from a handler that has no reply."""
    if _differs(value, state):
        _report(_not_stored(state, name), strict)


def check_reply(
    reply: object, state: object, stored: bytes, name: str, strict: bool, rerun: Callable[[object], object]
) -> None:
    """Reports a changed copy of a state that itself is unchanged.

    A new object of the state's class may be an ordinary reply, such as the amount taken, so it only gets a warning.
    """
    if not _differs(reply, state):
        return
    original = unmarshal(state.__class__, stored)
    if marshal(state) != marshal(original):
        return
    if strict and _copies(rerun, original):
        raise TypeError(f"{_not_stored(state, name)}. {_AS_VIEW}")
    problem = f"the handler of {name} returned a new {state.__class__.__name__}, which is not stored"
    warnings.warn(f"{problem}: {_IN_PLACE}. {_AS_VIEW}", RuntimeWarning)


def check_saga_reply(reply: object, state: object, stored: bytes, name: str) -> None:
    """Warns of a step that replies with a changed copy of a state that itself is unchanged."""
    if _differs(reply, state) and marshal(state) == marshal(unmarshal(state.__class__, stored)):
        warnings.warn(f"{_not_stored(state, name)}. If it is only a reply, give it its own class", RuntimeWarning)


def _copies(handler: Callable[[object], object], state: object) -> bool:
    """Runs a handler again, and reports whether it passes the state to a function that makes copies."""
    copied = False

    def observe(frame: FrameType, event: str, _: object) -> None:
        nonlocal copied
        if event == "call" and frame.f_code.co_name in _COPIERS:
            copied |= any(value is state for value in frame.f_locals.values())

    if sys.getprofile() is None:  # a profiler could not be put back
        sys.setprofile(observe)
        try:
            with suppress(Exception):
                handler(state)
        finally:
            sys.setprofile(None)
    return copied


class _Running(threading.local):
    coroutines: list[str] | None = None
    requests: list[wire.Request] | None = None


_running = _Running()


class Unsent:
    """Warns of a request that a handler has made but not returned. That is no error: a step may choose one."""

    def __init__(self, name: str, result: wire.Result) -> None:
        self._name, self._result = name, result

    @staticmethod
    def note(request: wire.Request) -> None:
        if _running.requests is not None:
            _running.requests.append(request)

    @staticmethod
    def forbid() -> None:
        """Fails an undo that has made a request but returns none, because the saga would count as undone."""
        if _running.requests:
            made = _running.requests[-1]["message"]["type"]
            raise TypeError(f"an undo made a request {made}, but returned None: return the request")

    def __enter__(self) -> None:
        _running.requests = []

    def __exit__(self, failure: object, *_: object) -> None:
        made, _running.requests = _running.requests, None
        if failure or not made:
            return
        sent = [self._result["undo"]] if "undo" in self._result else self._result.get("next", {}).get("requests", [])
        used = {id(part) for request in sent for part in (request, request.get("undo"))}
        if unsent := [request["message"]["type"] for request in made if id(request) not in used]:
            problem = f"the handler of {self._name} made a request {unsent[-1]} that is never sent"
            warnings.warn(f"{problem}: return it from a saga's step, or use emit", RuntimeWarning)


class Unawaited:
    """Reports a block that has called an async function without awaiting it."""

    _installed = False

    def __init__(self, strict: bool) -> None:
        self._strict = strict

    def __enter__(self) -> None:
        if not Unawaited._installed:
            Unawaited._installed = True
            _install_hook()
        _running.coroutines = []

    def __exit__(self, *_: object) -> None:
        names, _running.coroutines = _running.coroutines, None
        if names:
            _report(f"{names[0]} is async, so it never ran: make it a plain function, or use a sink", self._strict)


def _install_hook() -> None:
    # CPython calls this function for a coroutine that is dropped. A warnings filter would affect all threads.
    name = "_warn_unawaited_coroutine"
    warn: Callable[[object], None] = getattr(warnings, name, lambda _: None)

    def dropped(coroutine: object) -> None:
        if _running.coroutines is None:
            warn(coroutine)
        else:
            _running.coroutines.append(getattr(coroutine, "__qualname__", "a function"))

    setattr(warnings, name, dropped)
