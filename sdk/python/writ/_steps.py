"""The steps of a saga, and what they return. These are only descriptions: the node runs the saga."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import ClassVar, Generic, TypeVar, cast

from . import _protocol as wire
from ._context import Context, Rejection, _address, _text, encode_as, pack
from ._declarations import Empty
from ._mistakes import Unsent, check_reply
from ._schema import full_name

C = TypeVar("C")
M = TypeVar("M")
R = TypeVar("R")
In = TypeVar("In", contravariant=True)
Out = TypeVar("Out", covariant=True)


def duration(what: str, value: timedelta) -> int:
    """Returns at least one microsecond, because 0 would mean no limit."""
    if not isinstance(value, timedelta):
        raise TypeError(f"{what} is a {type(value).__name__}: give a timedelta")
    return max(1, wire.micros(value))


class NamedHandler:
    """A handler of a saga. Running sagas refer to it by the name of its function."""

    _role: ClassVar[str] = "UNDONE"

    def __init__(self, saga: str, name: str) -> None:
        self._saga, self._name = saga, name
        self._entry: dict[str, object] = {"name": name, "role": self._role}

    def renamed_from(self, *former_names: str) -> None:
        """Lists the function's earlier names, oldest first, so that running sagas still find it."""
        self._entry["former_names"] = former_names


def _name(handler: object, cls: type[NamedHandler]) -> str:
    if not isinstance(handler, cls):
        name = getattr(handler, "_name", None) or getattr(handler, "__name__", repr(handler))
        raise TypeError(f"{name} does not fit here: declare it with @saga.{cls.__name__.lower()}")
    return handler._name


class Abandoned(NamedHandler):
    _role = "ABANDONED"


class Step(NamedHandler, Generic[In, R]):
    """A step that gets the reply to one request, a signal, or Empty after a sleep. Declare it with Saga.step."""

    _role = "STEP"

    def signal(self, c: Context, message: In, *, label: str = "") -> None:
        """Passes a message from an ordinary handler to this step, and so ends a wait. An early signal is kept.

        If the entity runs no such saga, the command being handled is rejected with SAGA_NOT_RUNNING.
        """
        c._signal({"saga": self._saga, "step": self._name, "message": pack(message, c._package)}, label)


class Join(NamedHandler, Generic[M, R]):
    """A step that gets the replies of gather. Declare it with Saga.join."""

    _role = "JOIN"


class Recovery(NamedHandler, Generic[R]):
    """A step for Next.otherwise. Declare it with Saga.recovery."""

    _role = "RECOVERY"


class Undo(NamedHandler, Generic[In]):
    """A handler that turns the reply to a request into the request that undoes it. Declare it with Saga.undo."""

    _role = "UNDO"


@dataclass(frozen=True)
class Next(Generic[R]):
    """What happens after a step of a saga whose reply is R. Request.then, gather, sleep, wait and finish make it."""

    _wire: wire.Next
    _handlers: tuple[NamedHandler, ...] = ()
    _reply: object = None

    def otherwise(self, recovery: Recovery[R]) -> Next[R]:
        """Names the step that runs if a request is refused or a wait times out. Without one, the saga is undone."""
        return self._with({"otherwise": _name(recovery, Recovery)}, recovery)

    def deadline(self, within: timedelta) -> Next[R]:
        """Replaces the saga's deadline with one that is counted from now."""
        return self._with({"deadline": duration("the deadline", within)})

    def label(self, label: str) -> Next[R]:
        """Names the saga for signal and cancel, in an entity that runs several at once. Only the first step can."""
        return self._with({"label": _text("the label", label)})

    def _with(self, fields: wire.Next, *handlers: NamedHandler) -> Next[R]:
        return replace(self, _wire=cast(wire.Next, {**self._wire, **fields}), _handlers=self._handlers + handlers)


@dataclass(frozen=True)
class Request(Generic[Out]):
    """A saga's request to an entity or a sink. The method call makes it, and it is sent only if a step returns it."""

    _wire: wire.Request
    _handlers: tuple[NamedHandler, ...] = ()

    def then(self, step: Step[Out, R]) -> Next[R]:
        """Sends the request, and passes its reply to a step."""
        return Next({"action": "request", "requests": [self._wire], "then": _name(step, Step)}, (step, *self._handlers))


@dataclass(frozen=True)
class Result(Generic[Out]):
    """The outcome of one of a step's requests. Saga.results returns it."""

    reply: Out | None
    """None if the request was refused, or if it went to a sink whose reply cannot be read."""
    refusal: Rejection | None
    """None if the request has taken effect."""
    body: bytes
    """The body of a receiver's refusal. No client gets it."""


class Callee(Generic[C, R]):
    """A command or a sink, to which a saga can send requests C. It replies with R."""

    def call(
        self,
        id: str,
        message: C,
        *,
        undo: Request[object] | Undo[R] | None = None,
        harmless: bool = False,
        irreversible: bool = False,
        key: str = "",
        timeout: timedelta | None = None,
        undo_anyway: Request[object] | None = None,
        own_undos: bool = False,
        give_up: bool = False,
    ) -> Request[R]:
        """Returns a request for a saga's step or undo to return. The id names the entity, or is as in Sink.emit.

        A step's request needs exactly one of undo, undo_anyway, own_undos, harmless and irreversible.

        - `undo`: What Writ sends if the request has taken effect and the saga is undone.
        - `undo_anyway`: An undo that Writ sends without waiting for the request's answer. The receiver must accept it
          whether or not it has got the request, and must refuse the request if that arrives later.
        - `own_undos`: The request begins a saga, which is undone with its own undos even after it has finished.
        - `harmless`: The request needs no undo, and a saga that stops does not wait for its answer.
        - `irreversible`: Once the request has taken effect, the saga only goes forward.
        - `key`: The idempotency key for a sink. It belongs to one saga of the entity, so number the attempts.
        - `timeout`: A request that has certainly had no effect after this time is refused with REQUEST_EXPIRED.
        - `give_up`: A harmless request whose outcome is unknown at its timeout is refused with REQUEST_UNANSWERED.
        """
        to = self._destination()
        request: wire.Request = {"to": _address(to.kind, id), "harmless": harmless, "irreversible": irreversible}
        request["message"] = {"type": full_name(to.message, to._package), "data": encode_as(to.message, message)}
        request["key"] = _text("the key", key)
        if timeout is not None:
            request["timeout"] = duration("the timeout", timeout)
        if own_undos:
            request["own_undos"] = True
        if give_up:
            request["give_up"] = True
        if undo_anyway is not None:
            if undo is not None or not isinstance(undo_anyway, Request):
                raise TypeError("undo_anyway takes the place of undo, and needs a request: it cannot read the reply")
            undo, request["undo_anyway"] = undo_anyway, True
        if isinstance(undo, Callee):
            raise TypeError("undo needs a request, not a command or a sink: add .call(id, message)")
        if isinstance(undo, Next):
            raise TypeError("undo needs a request without then")
        Unsent.note(request)
        if isinstance(undo, Request):
            request["undo"] = undo._wire
        elif undo is not None:
            request["undo_step"] = _name(undo, Undo)
            return Request(request, (undo,))
        return Request(request)

    def _destination(self) -> ForeignCommand[C, R]:
        raise NotImplementedError


@dataclass(frozen=True)
class ForeignCommand(Callee[C, R]):
    """A command that is known only by its kind and messages. Declare it with App.foreign_command."""

    kind: str
    message: type[C]
    reply: type[R]
    _package: str

    def _destination(self) -> ForeignCommand[C, R]:
        return self


@dataclass(frozen=True)
class ForeignQuery(Generic[C, R]):
    """A query that is known only by its kind and messages. Declare it with App.foreign_query."""

    kind: str
    message: type[C]
    reply: type[R]
    _package: str

    def call(self, id: str, message: C, *, timeout: timedelta | None = None, give_up: bool = False) -> Request[R]:
        """Returns a request for a saga's step to return, as Query.call does."""
        to = ForeignCommand(self.kind, self.message, self.reply, self._package)
        request = to.call(id, message, timeout=timeout, give_up=give_up)
        request._wire["query"] = True
        return request


def gather(requests: Iterable[Request[M]], then: Join[M, R]) -> Next[R]:
    """Sends up to 64 requests at once, and passes their replies to a step, in the same order.

    If the replies differ, mypy needs the type of the list, as in `requests: list[Request[Seat | Room]] = [...]`.
    """
    sent = list(requests)
    if not all(isinstance(request, Request) for request in sent):
        raise TypeError("gather needs requests without then, as in reserve.call(id, message, undo=...)")
    undos = [handler for request in sent for handler in request._handlers]
    return Next({"action": "request", "requests": [r._wire for r in sent], "then": _name(then, Join)}, (then, *undos))


def sleep(pause: timedelta, then: Step[Empty, R]) -> Next[R]:
    """Runs a step of a saga after a pause."""
    return Next({"action": "sleep", "duration": duration("the pause", pause), "then": _name(then, Step)}, (then,))


def wait(step: Step[M, R], *, timeout: timedelta | None = None) -> Next[R]:
    """Runs a step once a handler has called its method signal. At the timeout, it is refused with WAIT_TIMEOUT."""
    limit = 0 if timeout is None else duration("the timeout", timeout)
    return Next({"action": "wait", "duration": limit, "then": _name(step, Step)}, (step,))


def record_next(c: Context, state: object, returned: object, returns_view: bool) -> None:
    if not isinstance(returned, Next):
        raise TypeError(f"a step returned a {type(returned).__name__}: return request.then(step) or saga.finish(reply)")
    for handler in returned._handlers:
        if handler._saga != c._step["message"]["type"]:
            raise TypeError(f"{handler._name} belongs to another saga, {handler._saga}")
    if not returns_view and "delete" not in c._result:
        check_reply(returned._reply, state, c._stored, c._step["message"]["type"], "saga")
    c._result["next"] = returned._wire


def record_undo(c: Context, returned: object) -> None:
    if isinstance(returned, Request):
        c._result["undo"] = returned._wire
    elif returned is not None:
        raise TypeError(f"an undo returned a {type(returned).__name__}: return a request without then, or None")
