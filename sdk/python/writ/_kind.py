"""Declares a kind: its state, its handlers and its options."""

import base64
import inspect
import types
import typing
from annotationlib import Format
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Literal, NamedTuple, Never, cast

from . import _protocol as wire
from ._classes import is_record
from ._codec import marshal, received
from ._context import (
    Answer,
    CatchUp,
    Context,
    Deadline,
    Journal,
    Pending,
    Rejection,
    Table,
    UnknownAnswer,
    checked_catch_up,
    encode_as,
    rejection_of,
)
from ._cron import check_calendar
from ._declarations import Empty
from ._functions import Function, SinkFunction
from ._hints import annotations_of, bare, members
from ._json import decode
from ._mistakes import check_reply, check_returned
from ._results import Entity
from ._schema import fields, full_name
from ._settings import check_sink_settings, settings_text
from ._startup import check_state
from ._steps import (
    Abandoned,
    Callee,
    ForeignCommand,
    ForeignQuery,
    Join,
    NamedHandler,
    Next,
    Recovery,
    Request,
    Result,
    Step,
    Undo,
    duration,
    record_next,
    record_undo,
)
from ._validation import reapproved, validated

type Run[S] = Callable[[Context, S, bytes], bytes | None]


def seconds(duration: timedelta | None) -> str:
    return f"{(duration or timedelta()).total_seconds():.6f}s"


_UPGRADE_STEPS = {
    "strict": "remove the option, run your tests, and correct the handlers that fail",
    "apply_validators": "remove the option, and the validators that must not apply",
    "plain_decimals": "remove the option, and let the receivers accept decimals without an exponent",
}


def check_always_on(option: str, value: object) -> None:
    """Refuses to turn off what every app does."""
    if not value:
        raise ValueError(f"{option} can no longer be turned off: {_UPGRADE_STEPS[option]}")


class SinkDefaults:
    """Gives an app's default settings to its sinks."""

    def __init__(self, defaults: Mapping[str, object]) -> None:
        self._defaults = defaults
        self._entries: dict[str, list[dict[str, object]]] = {}  # by the sink's name

    def apply(self, name: str, entry: dict[str, object], settings: Mapping[str, object] | None) -> None:
        """Fills in a declaration's settings. Of several for one sink, those with only the defaults yield to the others.

        A node accepts them only if their settings are equal or empty.
        """
        entry["settings"] = settings_text({**self._defaults, **(settings or {})})
        entries, bare = self._entries.setdefault(name, []), settings_text(self._defaults)
        entries.append(entry)
        if any(e["settings"] != bare for e in entries):
            for e in entries:
                if e["settings"] == bare:
                    e["settings"] = ""


def _access(private: bool, requested_by: Sequence[str]) -> dict[str, object]:
    kinds = [requested_by] if isinstance(requested_by, str) else list(requested_by)
    return {"private": True, "requested_by": kinds} if kinds else {"private": private}


class Source(NamedTuple):
    """An external system that sends commands. settings is the part of its definition that all clusters share."""

    name: str
    settings: Mapping[str, object] | None = None

    def route(self, record_type: str, route: Mapping[str, object] | None = None) -> dict[str, str]:
        """Turns the records of one type into a command. Pass the result to Kind.command_with."""
        shared = settings_text(self.settings)
        return {"source": self.name, "settings": shared, "type": record_type, "route": settings_text(route)}


def _signature[S, C](handler: Callable[[Context, S, C], object]) -> tuple[type[C], object]:
    """Returns the type of a handler's message, and the annotation of its result. The others may be undefined."""
    names = list(inspect.signature(handler, annotation_format=Format.FORWARDREF).parameters)
    hints = annotations_of(handler)
    if len(names) != 3 or names[2] not in hints or "return" not in hints:
        raise TypeError(f"annotate {handler.__name__} as (c: Context, state: State, message: Message) -> Reply")
    return cast(type[C], bare(hints[names[2]])), hints["return"]


def _reply_type(handler: Callable[..., object], hint: object) -> Any:
    """Returns the message with which a handler replies. None stands for Empty."""
    reply = _result(hint)
    if reply in (None, types.NoneType):
        return Empty
    if not is_record(reply):
        advice = "return None, or a dataclass or BaseModel that has the value in a numbered field"
        name = inspect.formatannotation(reply)
        raise TypeError(f"the handler {handler.__name__} returns {name}, which is not a message: {advice}")
    return reply


def _result(hint: object) -> Any:
    """Returns the type of a handler's result. That of a command which replies later may also allow None."""
    others = [option for option in members(hint) if option is not types.NoneType]
    return others[0] if len(others) == 1 else bare(hint)


class Kind[S]:
    """A type of entity whose state is S. Create it with App.kind."""

    def __init__(self, package: str, name: str, state: type[S], options: dict[str, object]) -> None:
        """Only the library calls this."""
        self.name, self.state = name, state
        self._package = package
        self._messages: set[type] = set()
        self._inputs: list[type] = []  # the commands and queries, whose validators run
        self._handlers: dict[tuple[str, str], Run[S]] = {}
        self._tables: dict[str, str] = {}
        self._lists: dict[str, list[object]] = {}
        self._options: dict[str, object] = {"name": name, "state": self._use(state), "tables": self._tables, **options}
        self._journals: dict[str, str] = {}
        self._requests: set[tuple[str, str]] = set()  # the name and the request of each sink
        self._requested: dict[tuple[str, str], dict[str, object]] = {}  # by the kind and the command
        self._functions: dict[tuple[str, str], Function] = {}  # by the sink and the request
        self._worker_sinks: set[str] = set()  # those whose settings name the connector "worker"
        self._sink_defaults = SinkDefaults({})
        check_state(state)

    @typing.overload
    def command[C](self, handler: Callable[[Context, S, C], None]) -> Command[S, C, Empty]: ...

    @typing.overload
    def command[C, R](self, handler: Callable[[Context, S, C], R | None]) -> Command[S, C, R]: ...

    def command[C, R](
        self, handler: Callable[[Context, S, C], R | None] | None = None, **options: Never
    ) -> Command[S, C, R]:
        """Declares a command from its handler's annotations. For options, use command_with.

        The handler changes the state in place. If it returns None, the reply is Empty.
        """
        if handler is None or options:
            given = ", ".join(f"{name}={options[name]!r}" for name in options)
            raise TypeError(f"command takes only a handler: write @kind.command_with({given})")
        return self._command(handler, {}, returns_view=False)

    def command_with(
        self,
        *,
        private: bool = False,
        sources: Sequence[str] = (),
        routes: Sequence[dict[str, str]] = (),
        at_least_once: bool = False,
        former_names: Sequence[str] = (),
        returns_view: bool = False,
        requested_by: Sequence[str] = (),
    ) -> _CommandDecorator[S]:
        """Declares a command as Kind.command does, with options.

        - `private`: Refuses the command from clients. Timers, jobs and the named or routed sources can send it.
        - `sources`: The names of sources that may send a private command without a declared route.
        - `routes`: The results of Source.route that lead to this command.
        - `at_least_once`: Turns off deduplication, for a command that is harmless to repeat.
        - `former_names`: The earlier full names of the command, oldest first. They share its idempotency keys.
        - `returns_view`: Allows a reply of the state's type that differs from the unchanged state, and is not stored.
        - `requested_by`: Makes the command private, and names the kinds whose entities may request it.
        """
        options = {"sources": sources, "routes": routes, "at_least_once": at_least_once, "former_names": former_names}
        return _CommandDecorator(self, {**options, **_access(private, requested_by)}, returns_view)

    def saga(
        self,
        *,
        deadline: timedelta | None = None,
        private: bool = False,
        sources: Sequence[str] = (),
        routes: Sequence[dict[str, str]] = (),
        former_names: Sequence[str] = (),
        returns_view: bool = False,
        requested_by: Sequence[str] = (),
    ) -> _SagaDecorator[S]:
        """Declares a command that takes several steps. The decorated function is the first, and returns Next[Reply].

        The saga is undone unless it has finished or become irreversible within the deadline. The other options are
        those of command_with.
        """
        options = {"sources": sources, "routes": routes, "former_names": former_names}
        return _SagaDecorator(self, {**options, **_access(private, requested_by)}, deadline, returns_view)

    def requester[C, R](self, command: Callee[C, R]) -> Requester[S, C, R]:
        """Declares that this kind sends a command to entities, and handles their answers. A saga needs no requester."""
        return Requester(self, command._destination())

    def event[C, R](self, handler: Callable[[Context, S, C], R]) -> Callable[[Context, S, C], R]:
        """Declares an event from its handler's annotations."""
        message, _ = _signature(handler)

        def run(c: Context, state: S, data: bytes) -> None:
            check_returned(handler(c, state, received(message, data)), state, message.__name__)

        self._add("events", self._handle("event", self._use(message), handler, run))
        return handler

    def query[C, R](self, handler: Callable[[Context, S, C], R]) -> Query[S, C, R]:
        """Declares a query from its handler's annotations. The handler must change nothing."""
        message, hint = _signature(handler)
        reply: type[R] = _reply_type(handler, hint)

        def run(c: Context, state: S, data: bytes) -> bytes:
            return encode_as(reply, handler(c, state, self._input(c, message, data)))

        name = self._handle("query", self._use(message), handler, run)
        self._inputs.append(message)
        self._add("queries", {"message": name, "reply": self._use(reply)})
        return Query(self, message, reply)

    def table[C](self, name: str, value: type[C]) -> Table[C]:
        """Declares a table, for data that is too large for the state. Its name is stored, so never change it."""
        value = bare(value)
        if name in self._tables:
            raise ValueError(f"the kind {self.name} already has a table {name}")
        self._tables[name] = self._use(value)
        return Table(name, value)

    def journal[C](
        self, name: str, event: type[C], *, retain_for: timedelta | None = None, retain_last: int = 0
    ) -> Journal[C]:
        """Declares a journal. retain_for limits the age of its entries, and retain_last their number."""
        event = bare(event)
        retention = {"retain_for": seconds(retain_for)} if retain_for else {}
        self._add("journals", {"name": name, "message": self._use(event), "retain_last": retain_last, **retention})
        self._journals[name] = self._use(event)
        return Journal(name, event)

    def index(self, name: str, field: str = "") -> None:
        """Lets clients find entities by a field of the state. By default, the field has the index's name."""
        self._add("indexes", {"name": name, "field": field or name})

    def schedule(
        self,
        id: str,
        name: str,
        command: object,
        *,
        cron: str = "",
        zone: str = "",
        every: timedelta | None = None,
        after: timedelta | None = None,
        catch_up: CatchUp | None = None,
        tenants: Sequence[str] = (),
    ) -> None:
        """Gives one entity a repeating timer that exists without any command having been sent.

        - `cron`: Repeats at the times of a cron expression, such as "0 9 * * MON".
        - `zone`: The IANA time zone of the calendar. The default is UTC.
        - `every`: Repeats at this interval.
        - `after`: Shifts the intervals, which are counted from 1970-01-01 UTC.
        - `catch_up`: After missed occurrences, fires for the oldest ("once"), the latest ("skip"), or "all".
          Every schedule needs it.
        - `tenants`: The tenants in which it runs. The default is "default".
        """
        check_calendar(cron, zone)
        catch_up = checked_catch_up(name, catch_up)
        times = {"cron": cron, "zone": zone, **{k: seconds(v) for k, v in (("every", every), ("after", after)) if v}}
        sent = {"command": self._use(type(command)), "data": base64.b64encode(marshal(command)).decode()}
        self._add("schedules", dict(name=name, id=id, tenants=tenants, catch_up=catch_up.upper(), **times, **sent))

    def sink[C, R](
        self,
        name: str,
        request: type[C],
        reply: type[R],
        settings: Mapping[str, object] | None = None,
        *,
        accept_unknown_enums: bool = False,
    ) -> Sink[S, C, R]:
        """Declares an external system. settings is the part of its definition that all clusters share.

        For a sink function, give settings such as `{"worker": {"key_window": "24h"}}`. With `accept_unknown_enums`, a
        name that the reply's enum does not declare reads as zero, instead of parking the answer. An undeclared member
        of a string enum reaches the handler as a str.
        """
        request, reply = bare(request), bare(reply)
        check_sink_settings(name, settings or {})
        check_always_on("plain_decimals", (settings or {}).get("plain_decimals", True))
        entry: dict[str, object] = {"name": name, "request": self._use(request), "reply": self._use(reply)}
        self._sink_defaults.apply(name, entry, settings)
        if accept_unknown_enums:
            entry["accept_unknown_enums"] = True
        self._add("sinks", entry)
        self._requests.add((name, self._use(request)))
        if settings and "worker" in settings:
            self._worker_sinks.add(name)
        return Sink(self, name, request, reply, entry)

    def _command[C, R](
        self, handler: Callable[[Context, S, C], R | None], options: dict[str, object], *, returns_view: bool
    ) -> Command[S, C, R]:
        message, hint = _signature(handler)
        reply: type[R] = _reply_type(handler, hint)

        def run(c: Context, state: S, data: bytes) -> bytes | None:
            value = handler(c, state, self._input(c, message, data))
            if not returns_view and c._result.keys().isdisjoint(("delete", "reply_later")):
                check_reply(value, state, c._stored, message.__name__, "command_with")
            if value is not None and reply is Empty and value.__class__ is not Empty:
                raise TypeError(f"{handler.__name__} returned a {type(value).__name__}: annotate that as its result")
            return None if value is None and "reply_later" in c._result else encode_as(reply, value)

        entry: dict[str, object] = {"reply": self._use(reply), **options}
        entry["message"] = self._handle("command", self._use(message), handler, run)
        self._inputs.append(message)
        self._add("commands", entry)
        return Command(self, message, reply, entry)

    def _input[C](self, c: Context, message: type[C], data: bytes) -> C:
        """Decodes a command or query. Validators neither refuse nor change a timer's command or an undo."""
        return received(message, data) if c.due or c._step.get("undo") else validated(message, data)

    def _decode_states(self, entities: Sequence[Entity]) -> list[tuple[str, S]]:
        """Converts a page of a list for a typed client."""
        found = []
        for entity in (entity for entity in entities if not entity.deleted):
            try:
                found.append((entity.id, decode(self.state, entity.state)))
            except Exception as error:
                raise ValueError(f"the state of {self.name}/{entity.id} cannot be read: {error}") from error
        return found

    def _on_answer[C, R](self, to: ForeignCommand[C, R], handler: Callable[[Context, S, Answer[C, R]], object]) -> None:
        def run(c: Context, state: S, data: bytes) -> None:
            a = c._step.get("answer", {})
            request, reply = received(to.message, data), received(to.reply, a.get("reply", {}).get("data", b""))
            raw = a.get("id", ""), a.get("status", 0), a.get("headers", {}), a.get("body", b"")
            rejection = rejection_of(a["rejection"]) if "rejection" in a else None
            why = a.get("expired", False), rejection
            answer = Answer(request, reply, a.get("declined"), a.get("settled", False), *raw, *why)
            check_returned(handler(c, state, answer), state, to.message.__name__)

        self._handle("answer", f"{to.kind} {self._use(to.message)}", handler, run)

    def _on_unknown[C, R](
        self, to: ForeignCommand[C, R], handler: Callable[[Context, S, UnknownAnswer[C]], object]
    ) -> None:
        def run(c: Context, state: S, data: bytes) -> None:
            why = rejection_of(c._step["answer"]["rejection"])
            answer = UnknownAnswer(received(to.message, data), why.reason, why.message)
            check_returned(handler(c, state, answer), state, to.message.__name__)

        self._handle("unknown", f"{to.kind} {self._use(to.message)}", handler, run)

    def _handle(self, role: str, name: str, handler: object, run: Run[S]) -> str:
        lazy = inspect.CO_COROUTINE | inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
        if inspect.isfunction(handler) and handler.__code__.co_flags & lazy:
            raise TypeError(f"the handler of {name} must be a plain function: call other systems through a sink")
        if self._handlers.setdefault((role, name), run) is not run:
            by_message = role in ("command", "event", "query")
            advice = "declare a second class for the other one" if by_message else "rename or remove one of them"
            raise ValueError(f"the kind {self.name} already has a handler for the {role} {name}: {advice}")
        return name

    def _use(self, message: type) -> str:
        fields(message)
        self._messages.add(message)
        return full_name(message, self._package)

    def _add(self, section: str, entry: object) -> None:
        self._lists.setdefault(section, []).append(entry)


@dataclass(frozen=True)
class _CommandDecorator[S]:
    kind: Kind[S]
    options: dict[str, object]
    returns_view: bool

    @typing.overload
    def __call__[C](self, handler: Callable[[Context, S, C], None]) -> Command[S, C, Empty]: ...

    @typing.overload
    def __call__[C, R](self, handler: Callable[[Context, S, C], R | None]) -> Command[S, C, R]: ...

    def __call__[C, R](self, handler: Callable[[Context, S, C], R | None]) -> Command[S, C, R]:
        return self.kind._command(handler, self.options, returns_view=self.returns_view)


@dataclass(frozen=True)
class _SagaDecorator[S]:
    kind: Kind[S]
    options: dict[str, object]
    deadline: timedelta | None
    returns_view: bool

    def __call__[C, R](self, handler: Callable[[Context, S, C], Next[R]]) -> Saga[S, C, R]:
        kind, (message, hint) = self.kind, _signature(handler)
        if typing.get_origin(hint := _result(hint)) is not Next:
            raise TypeError(f"annotate the result of {handler.__name__} as writ.Next[Reply]")
        reply: type[R] = _reply_type(handler, typing.get_args(hint)[0])

        def run(c: Context, state: S, data: bytes) -> None:
            command = kind._input(c, message, data)
            record_next(c, state, handler(c, state, command), self.returns_view)

        steps: list[object] = []
        saga: dict[str, object] = {"steps": steps}
        if self.deadline is not None:
            saga["deadline"] = f"{duration('the deadline', self.deadline) / 1e6:.6f}s"
        entry: dict[str, object] = {"reply": kind._use(reply), "saga": saga, **self.options}
        entry["message"] = kind._handle("command", kind._use(message), handler, run)
        kind._inputs.append(message)
        kind._add("commands", entry)
        return Saga(kind, message, reply, entry, steps, self.returns_view)


@dataclass(frozen=True)
class Query[S, C, R]:
    """A declared query. Clients send it with ask."""

    kind: Kind[S]
    message: type[C]
    reply: type[R]

    def call(self, id: str, message: C, *, timeout: timedelta | None = None, give_up: bool = False) -> Request[R]:
        """Returns a request for a saga's step to return. It is a linearizable read, and needs no undo.

        It can overtake the events that were sent to that entity before. The options are those of Callee.call.
        """
        to = ForeignQuery(self.kind.name, self.message, self.reply, self.kind._package)
        return to.call(id, message, timeout=timeout, give_up=give_up)


@dataclass(frozen=True)
class Command[S, C, R](Callee[C, R]):
    """A declared command. Clients send it with call."""

    kind: Kind[S]
    message: type[C]
    reply: type[R]
    _entry: dict[str, object]

    def pending(self, c: Context) -> Pending[C, R] | None:
        """Returns the deferred command that led to the message being handled, if its reply is still pending."""
        return next(iter(self._find(c, "pending")), None)

    def all_pending(self, c: Context) -> list[Pending[C, R]]:
        """Returns the entity's deferred commands of this type, oldest first."""
        return self._find(c, "all_pending")

    def on_deadline(self, handler: Callable[[Context, S, Pending[C, R]], object]) -> None:
        """Declares the handler that runs when a deferred reply reaches its deadline."""

        def run(c: Context, state: S, _: bytes) -> None:
            value = handler(c, state, self._find(c, "pending")[0])
            check_returned(value, state, self.message.__name__)

        self.kind._handle("deadline", self.kind._use(self.message), handler, run)
        self._entry["on_deadline"] = True

    def _destination(self) -> ForeignCommand[C, R]:
        return ForeignCommand(self.kind.name, self.message, self.reply, self.kind._package)

    def _accepted(self, command: wire.Packed) -> C:
        """Decodes a running command as its first handler got it."""
        return reapproved(received(self.message, command.get("data", b"")))

    def _find(self, c: Context, which: Literal["pending", "all_pending"]) -> list[Pending[C, R]]:
        own = (w for w in c._waiting(which) if w["command"]["type"] == self._entry["message"])
        return [Pending(c, w["name"], self._accepted(w["command"]), self.reply) for w in own]


@dataclass(frozen=True)
class Saga[S, C, R](Command[S, C, R]):
    """A command that takes several steps. Declare it with Kind.saga.

    After a refusal, the deadline or a cancellation, Writ waits for the answers that it needs, undoes the requests
    that took effect, newest first, and then rejects the command. Other messages are handled between the steps.
    """

    _steps: list[object]
    _returns_view: bool

    def step[M](self, handler: Callable[[Context, S, M], Next[R]]) -> Step[M, R]:
        """Declares a step. If it raises Reject, its changes are dropped and the saga is undone.

        Running sagas refer to a step, join, recovery or undo by its function's name. After renaming one, call
        new_name.renamed_from("old_name") with all of its earlier names, oldest first.
        """
        step: Step[M, R] = Step(self._name, handler.__name__)
        inputs = self._inputs(step, _signature(handler)[0])
        return self._declare(step, handler, lambda c, s, _: self._record(c, s, handler(c, s, inputs(c)[0])))

    def join[M](self, handler: Callable[[Context, S, list[M]], Next[R]]) -> Join[M, R]:
        """Declares a step that gets the replies of gather, as a list[Seat] or a list[Seat | Room]."""
        join: Join[M, R] = Join(self._name, handler.__name__)
        hint = _signature(handler)[0]
        if typing.get_origin(hint) is not list:
            raise TypeError(f"annotate the last parameter of {handler.__name__} as list[Reply]")
        inputs = self._inputs(join, cast(type[M], typing.get_args(hint)[0]))
        return self._declare(join, handler, lambda c, s, _: self._record(c, s, handler(c, s, inputs(c))))

    def recovery(self, handler: Callable[[Context, S, Rejection], Next[R]]) -> Recovery[R]:
        """Declares a step for Next.otherwise. It gets the first refusal, and Context.source says whose it is."""
        recovery: Recovery[R] = Recovery(self._name, handler.__name__)
        return self._declare(recovery, handler, lambda c, s, _: self._record(c, s, handler(c, s, _refusal(c))))

    def undo[M](self, handler: Callable[[Context, S, M], Request[object] | None]) -> Undo[M]:
        """Declares an undo that needs the reply to its request. It returns None if there is nothing to undo."""
        undo: Undo[M] = Undo(self._name, handler.__name__)
        inputs = self._inputs(undo, _signature(handler)[0])
        return self._declare(undo, handler, lambda c, s, _: record_undo(c, handler(c, s, inputs(c)[0])))

    def on_undone(self, handler: Callable[[Context, S, Rejection], None]) -> None:
        """Declares the handler that corrects the entity's own state when everything is undone. It gets the reason."""
        self._declare_last(NamedHandler(self._name, "undone"), handler)

    def on_abandoned(self, handler: Callable[[Context, S, Rejection], None]) -> None:
        """Declares the handler that runs last if some of the saga's effects may remain.

        Its reason is UNDO_SKIPPED, in which case it follows on_undone, or SAGA_ABANDONED.
        """
        self._declare_last(Abandoned(self._name, "abandoned"), handler)

    def results[M](self, c: Context, *replies: type[M]) -> list[Result[M]]:
        """Returns the outcomes of the requests that have led to a recovery step, in their order.

        Give the classes of their replies. Without any, no reply is decoded. The list is empty after a wait, and in the
        saga's other handlers.
        """
        if c._step["message"]["type"] != self._name:
            raise TypeError(f"only the handlers of the saga {self._name} can ask for its results")
        replies = tuple(map(bare, replies))
        classes = {full_name(cls, c._package).rpartition(".")[2]: cls for cls in replies}

        def decode(reply: wire.Packed) -> M:
            if not (cls := classes.get(reply["type"].rpartition(".")[2]) if reply["type"] else replies[0]):
                raise TypeError(f"a request has the reply {reply['type']}: pass that class to results")
            return received(cls, reply.get("data", b""))

        return [
            Result(
                decode(raw["reply"]) if replies and "reply" in raw else None,
                rejection_of(raw["refusal"]) if "refusal" in raw else None,
                raw.get("body", b""),
            )
            for raw in c._step.get("saga", {}).get("results", [])
        ]

    def finish(self, reply: R) -> Next[R]:
        """Ends the saga with its reply. Nothing is undone afterwards, unless its parent has used own_undos."""
        return self.reply_now(reply, Next({"action": "finish"}))

    def reply_now(self, reply: R, then: Next[R]) -> Next[R]:
        """Answers the caller now, and continues. Use it in a saga that takes longer than its caller can wait."""
        then = replace(then, _reply=reply)
        return then._with({"reply": encode_as(self.reply, reply)}, NamedHandler(self._name, "the reply"))

    def command(self, c: Context) -> C:
        """Returns the command that began the saga. Only the saga's own handlers can call it."""
        if c._step["message"]["type"] != self._name:
            raise TypeError(f"only the handlers of the saga {self._name} can ask for its command")
        return self._accepted(c._step["message"])

    def running(self, c: Context, *, label: str = "") -> bool:
        """Reports whether the entity has such a saga that has begun, and is neither finished nor being undone.

        If so, cancel and signal do not reject the command with SAGA_NOT_RUNNING. The result does not reflect the
        calling handler's own signals. A query cannot call it.
        """
        return c._is_running(self._name, label)

    def cancel(self, c: Context, *, label: str = "") -> None:
        """Undoes the entity's open saga, from an ordinary handler.

        If there is none to undo, the command being handled is rejected with SAGA_NOT_RUNNING or SAGA_IRREVERSIBLE.
        The saga still completes if an irreversible request is under way and takes effect.
        """
        c._signal({"saga": self._name}, label)

    @property
    def _name(self) -> str:
        return str(self._entry["message"])

    def _record(self, c: Context, state: S, returned: Next[R]) -> None:
        record_next(c, state, returned, self._returns_view)

    def _inputs[M](self, step: NamedHandler, hint: type[M]) -> Callable[[Context], list[M]]:
        """Declares a step's input, which is a class or a union of classes, and returns its decoder."""
        found = cast(list[type[M]], members(hint))
        if any(typing.get_origin(cls) is list or cls in (Rejection, object) for cls in found):
            raise TypeError(f"{step._name} must get a message: a list needs @saga.join, and a Rejection @saga.recovery")
        classes: dict[str, type[M]] = {self.kind._use(cls): cls for cls in found}
        step._entry["input"] = next(iter(classes)) if len(classes) == 1 else ""

        def decode(message: wire.Packed) -> M:
            if message["type"] not in classes:
                raise TypeError(f"{step._name} got a {message['type']}: add that class to its annotation")
            return received(classes[message["type"]], message.get("data", b""))

        return lambda c: [decode(message) for message in c._step["saga"].get("inputs", [])]

    def _declare_last(self, step: NamedHandler, handler: Callable[[Context, S, Rejection], object]) -> None:
        def run(c: Context, state: S, _: bytes) -> None:
            check_returned(handler(c, state, _refusal(c)), state, self.message.__name__)

        self._declare(step, handler, run)

    def _declare[H: NamedHandler](self, step: H, handler: object, run: Run[S]) -> H:
        self.kind._handle("saga", f"{self._name} {step._name}", handler, run)
        self._steps.append(step._entry)
        return step


def _refusal(c: Context) -> Rejection:
    return rejection_of(c._step["saga"]["refusal"])


@dataclass(frozen=True)
class Requester[S, C, R]:
    """Sends the command C to other entities, outside a saga. Declare it with Kind.requester."""

    _kind: Kind[S]
    _to: ForeignCommand[C, R]

    def emit(
        self,
        c: Context,
        id: str,
        command: C,
        *,
        key: str | None = None,
        deadline: Deadline | None = None,
        new_chain: bool = False,
    ) -> None:
        """Sends the command to an entity, which runs its ordinary handler once, unless the deadline has passed."""
        handler = "answer", f"{self._to.kind} {full_name(command.__class__, c._package)}"
        if c.kind != self._kind.name or handler not in self._kind._handlers:
            raise TypeError(f"the kind {c.kind} has no handler for the answer of {handler[1]}: use on_answer")
        c.emit(self._to.kind, id, command, key=key, deadline=deadline, new_chain=new_chain)

    def on_answer(self, handler: Callable[[Context, S, Answer[C, R]], object]) -> None:
        """Declares the handler that gets each request's reply or refusal. Context.source is the entity that answers."""
        kind, to = self._kind, self._to
        kind._on_answer(to, handler)
        kind._add("requests", self._entry())

    def on_unknown(self, handler: Callable[[Context, S, UnknownAnswer[C]], object]) -> None:
        """Declares the handler that runs in place of on_answer's if a request's outcome is unknown.

        That can happen only if the command defers its reply. Without this handler, such an answer parks.
        """
        self._kind._on_unknown(self._to, handler)
        self._entry()["unknown"] = "HANDLE"

    def _entry(self) -> dict[str, object]:
        """Returns the declaration in the manifest. The two handlers can be declared in any order."""
        kind, to = self._kind, self._to
        command = kind._use(to.message)
        entry: dict[str, object] = {
            "kind": to.kind,
            "command": command,
            "reply": kind._use(to.reply),
            "unknown": "PARK",
        }
        return kind._requested.setdefault((to.kind, command), entry)


class _FunctionDecorator[C, R](typing.Protocol):
    @typing.overload
    def __call__(self, function: SinkFunction[C, R], /) -> SinkFunction[C, R]: ...

    @typing.overload
    def __call__(self: _FunctionDecorator[C, Empty], function: SinkFunction[C, None], /) -> SinkFunction[C, None]: ...


@dataclass(frozen=True)
class Sink[S, C, R](Callee[C, R]):
    """An external system to which a kind sends requests C, and which replies with R."""

    kind: Kind[S]
    name: str
    request: type[C]
    reply: type[R]
    _entry: dict[str, object]

    def emit(
        self,
        c: Context,
        id: str,
        request: C,
        *,
        key: str | None = None,
        deadline: Deadline | None = None,
        new_chain: bool = False,
    ) -> None:
        """Sends a request. Requests with the same id are sent in order.

        A request that has certainly had no effect by its deadline is never sent, and its answer is expired.
        See Context.emit for `new_chain`.
        """
        c.emit(self.name, id, request, key=key, deadline=deadline, new_chain=new_chain)

    @typing.overload
    def function(self, function: SinkFunction[C, R], *, limit: int | None = None) -> SinkFunction[C, R]: ...

    @typing.overload
    def function(
        self: Sink[S, C, Empty], function: SinkFunction[C, None], *, limit: int | None = None
    ) -> SinkFunction[C, None]: ...

    @typing.overload
    def function(self, *, limit: int | None = None) -> _FunctionDecorator[C, R]: ...

    def function(self, function: SinkFunction[C, Any] | None = None, *, limit: int | None = None) -> object:
        """Declares the function that handles the requests. It may be async, and may do I/O.

        It returns the reply, or raises Reject or NotYet. Any other exception leaves the outcome unknown. With
        @sink.function(limit=2), each worker process runs at most two calls at once, and the others wait in Writ.
        """
        if limit is not None and (type(limit) is not int or not 0 < limit < 2**31):
            raise ValueError(f"the sink {self.name} has the limit {limit!r}: give a positive int, or leave it out")

        def declare(body: SinkFunction[C, R]) -> SinkFunction[C, R]:
            key = self.name, self.kind._use(self.request)
            if key in self.kind._functions:
                raise ValueError(f"the sink {self.name} already has a function for {key[1]}")
            self.kind._functions[key] = Function(body, self.request, self.reply, limit)
            return body

        return declare if function is None else declare(function)

    def on_answer(self, handler: Callable[[Context, S, Answer[C, R]], object]) -> None:
        """Declares the handler that gets one answer for each request. Without it, a declined request parks."""
        self.kind._on_answer(self._destination(), handler)
        self._entry["answered"] = True

    def on_unknown(self, handler: Callable[[Context, S, UnknownAnswer[C]], object]) -> None:
        """Declares the handler that runs in place of on_answer's if the sink gives up a call that is in doubt.

        With the setting `give_up_after`, a kind that has on_answer needs this handler too.
        """
        self.kind._on_unknown(self._destination(), handler)
        self._entry["handles_unknown"] = True

    def _destination(self) -> ForeignCommand[C, R]:
        return ForeignCommand(self.name, self.request, self.reply, self.kind._package)
