"""Fails a handler whose ordinary Python would silently have no effect."""

import sys
import threading
import warnings
from collections.abc import Callable

from . import _protocol as wire
from ._classes import is_model
from ._codec import marshal, unmarshal

_IN_PLACE = "change the state in place, as in s.n += 1"


def _differs(value: object, state: object) -> bool:
    if value is state or value.__class__ is not state.__class__:
        return False
    # A model's == also compares which of its fields were given.
    return marshal(value) != marshal(state) if is_model(state.__class__) else value != state


def _not_stored(state: object, name: str) -> str:
    return f"the handler of {name} returned another {state.__class__.__name__}, which is not stored: {_IN_PLACE}"


def check_returned(value: object, state: object, name: str) -> None:
    """Fails a handler that has no reply, but returns another state."""
    if _differs(value, state):
        raise TypeError(_not_stored(state, name))


def check_reply(reply: object, state: object, stored: bytes, name: str, decorator: str) -> None:
    """Fails a handler that replies with another value of the state's class, while the state is unchanged."""
    if _differs(reply, state) and marshal(state) == marshal(unmarshal(state.__class__, stored)):
        raise TypeError(f"{_not_stored(state, name)}. If it is only a reply, use {decorator}(returns_view=True)")


class _Running(threading.local):
    coroutines: list[str] | None = None
    requests: list[wire.Request] | None = None


_running = _Running()


class Unsent:
    """Fails a handler that has made a request, but has not returned it."""

    def __init__(self, name: str, result: wire.Result) -> None:
        self._name, self._result = name, result

    @staticmethod
    def note(request: wire.Request) -> None:
        if _running.requests is not None:
            _running.requests.append(request)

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
            advice = "make it only in the branch that returns it from a saga's step or undo. Outside a saga, use emit"
            raise TypeError(f"{problem}: {advice}")


class Unawaited:
    """Fails a block that has called an async function without awaiting it."""

    _installed = False

    def __enter__(self) -> None:
        if not Unawaited._installed:
            Unawaited._installed = True
            _install_hook()
        _running.coroutines = []
        # This marks the block's own coroutines. The garbage collector can also drop those of other threads in it.
        self._depth = sys.get_coroutine_origin_tracking_depth()
        sys.set_coroutine_origin_tracking_depth(1)

    def __exit__(self, *_: object) -> None:
        sys.set_coroutine_origin_tracking_depth(self._depth)
        names, _running.coroutines = _running.coroutines, None
        if names:
            raise TypeError(f"{names[0]} is async, so it never ran: make it a plain function, or use a sink")


def _install_hook() -> None:
    # CPython calls this function for a coroutine that is dropped. A warnings filter would affect all threads.
    name = "_warn_unawaited_coroutine"
    warn: Callable[[object], None] = getattr(warnings, name, lambda _: None)

    def dropped(coroutine: object) -> None:
        if _running.coroutines is None or not getattr(coroutine, "cr_origin", None):
            warn(coroutine)
        else:
            _running.coroutines.append(getattr(coroutine, "__qualname__", "a function"))

    setattr(warnings, name, dropped)
