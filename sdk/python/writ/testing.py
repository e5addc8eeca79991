"""Tests an app in virtual time: World needs no node, and Runtime drives the real runtime in the writ binary."""

import typing
from bisect import bisect_left, insort
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from heapq import heappop, heappush

from . import _protocol as wire
from ._app import App
from ._checks import exceeded_limit
from ._codec import FieldError, unmarshal
from ._context import Journal, Reject, pack
from ._declarations import Empty
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._hints import bare
from ._jsonfield import step as json_step
from ._kind import Command, Kind, Query, Sink
from ._runtime import Runtime, Started, explore_failures, find_binary
from ._schema import full_name
from ._validation import check_answer

__all__ = ["Runtime", "Started", "World", "explore_failures", "find_binary"]


_MAX_MESSAGES = 100_000


@dataclass
class _Message:
    kind: str
    id: str
    step: wire.Step
    cause: str = ""
    """The name of the command that led to this message."""


@dataclass
class _Entity:
    state: bytes | None = None
    tables: dict[str, list[wire.Entry]] = field(default_factory=dict)  # sorted by key
    journals: dict[str, list[bytes]] = field(default_factory=dict)
    timers: dict[str, tuple[int, wire.Timer, str]] = field(default_factory=dict)  # due, timer, cause
    pending: dict[str, tuple[int, wire.Packed, bytes | None]] = field(default_factory=dict)  # due, command, fallback


class World:
    """Runs every handler twice, and fails if the results differ, which exposes side effects and clocks.

    It refuses what a node would refuse. Pass check_limits=False if your nodes have raised their limits.
    It does not run sagas, requests to entities, schedules, calendar timers, indexes or expiry: use Runtime for those.
    """

    def __init__(
        self, app: App, now: datetime = datetime(2030, 1, 1, tzinfo=UTC), *, check_limits: bool = True
    ) -> None:
        app.manifest()
        self._check_limits = check_limits
        self._app, self._now = app, wire.micros(now)
        self._entities: dict[tuple[str, str], _Entity] = {}
        self._queue: deque[_Message] = deque()
        self._due: list[tuple[int, tuple[str, str], str]] = []  # a heap of timers and deadlines, some of them outdated
        self._expiring: list[tuple[int, _Message]] = []  # the deadlines and answers of requests without a receiver
        self._commands: dict[str, wire.Packed] = {}
        self._outcomes: dict[str, bytes | wire.Rejection | OutcomeUnknownError] = {}
        self._sinks: dict[tuple[str, str], Callable[[bytes], wire.RawAnswer]] = {}
        self._sent: list[wire.Emission] = []

    def call[S, C, R](self, command: Command[S, C, R], id: str, message: C, *, key: str | None = None) -> R:
        """Sends a command, and raises what Client.call would. For a deferred reply, it lets time pass."""
        packed = pack(message, self._app.name)
        name = repr((command.kind.name, id, packed["type"], len(self._commands) if key is None else key))
        if self._check_limits and not 0 < len(id.encode()) <= 255:
            raise NotExecutedError("INVALID", "an id has 1 to 255 bytes")
        if command._entry.get("private"):
            raise NotExecutedError("DENIED", f"{packed['type']} is private")
        if self._commands.get(name, packed) != packed:
            raise NotExecutedError("KEY_REUSED", f"the key {key} was used with other fields")
        if name not in self._commands:
            step: wire.Step = {"handler": "command", "message": packed, "caller": {"client": "anybody"}}
            result = _answered(self._run(_Message(command.kind.name, id, step, name)))
            self._commands[name] = packed
            if "reply_later" not in result:
                self._outcomes[name] = result.get("reject") or result["reply"]
        if name not in self._outcomes:
            self.quiesce()
        while name not in self._outcomes:
            self._fire(2**63)
        return _reply(command.reply, self._outcomes[name])

    def ask[S, C, R](self, query: Query[S, C, R], id: str, message: C) -> R:
        """Runs a query, and returns its reply."""
        step: wire.Step = {"handler": "query", "message": pack(message, self._app.name)}
        result = _answered(self._run(_Message(query.kind.name, id, step)))
        if rejection := result.get("reject"):
            raise WritError("INVALID", f"{rejection['reason']}: {rejection['message']}")
        return unmarshal(query.reply, result["reply"])

    def get[S](self, kind: Kind[S], id: str) -> S:
        """Returns an entity's state."""
        return unmarshal(kind.state, self._entity(kind.name, id).state or b"")

    def journal[S, C](self, kind: Kind[S], id: str, journal: Journal[C]) -> list[C]:
        """Returns the entries of an entity's journal, oldest first."""
        return [unmarshal(journal.event, data) for data in self._entity(kind.name, id).journals.get(journal.name, [])]

    def sent[C](self, to: str, message: type[C]) -> list[C]:
        """Returns the events of one type that were delivered to a sink, or to a kind outside the app."""
        name = full_name(bare(message), self._app.name)
        own = (e["message"] for e in self._sent if e["to"]["kind"] == to)
        return [unmarshal(message, packed["data"]) for packed in own if packed["type"] == name]

    @typing.overload
    def answer[S, C, R](self, sink: Sink[S, C, R], receiver: Callable[[C], R]) -> None: ...

    @typing.overload
    def answer[S, C](self, sink: Sink[S, C, Empty], receiver: Callable[[C], None]) -> None: ...

    def answer[S, C, R](self, sink: Sink[S, C, R], receiver: Callable[[C], R | None]) -> None:
        """Plays the external system behind a sink. The receiver declines a request by raising Reject."""

        def respond(data: bytes) -> wire.RawAnswer:
            try:
                value = receiver(unmarshal(sink.request, data))
                reply = pack(Empty() if value is None and sink.reply is Empty else value, self._app.name)
            except Reject as rejection:
                return {"status": 402, "declined": rejection.result["reject"]["reason"]}
            try:
                check_answer(sink.reply, reply["data"], "accept_unknown_enums" in sink._entry)
            except FieldError as error:
                raise AssertionError(
                    f"the reply of the sink {sink.name} does not fit, and would park: {error}"
                ) from None
            return {"status": 200, "reply": reply}

        self._sinks[sink.name, full_name(sink.request, self._app.name)] = respond

    def quiesce(self) -> None:
        """Delivers all events, and those that they cause."""
        for _ in range(_MAX_MESSAGES):
            if not self._queue:
                return
            message = self._queue.popleft()
            result = self._run(message)
            timed = message.step["handler"] == "command" and "reject" in result
            if not (wire.succeeded(result) or "ignore" in result or timed):
                raise AssertionError(f"{message.kind}/{message.id} refused {message.step['message']['type']}: {result}")
        raise AssertionError("the entities never stop sending events")

    def advance(self, duration: timedelta) -> None:
        """Lets time pass, and fires the timers and deadlines that become due."""
        end = self._now + wire.micros(duration)
        self.quiesce()
        while self._fire(end):
            pass
        self._now = end

    def _entity(self, kind: str, id: str) -> _Entity:
        return self._entities.setdefault((kind, id), _Entity())

    def _next_due(self) -> int | None:
        """Drops the outdated items from the top of the heap, and returns the time of the first other one."""
        while self._due:
            due, address, name = self._due[0]
            entity = self._entities.get(address)
            if entity and (current := entity.pending.get(name) or entity.timers.get(name)) and current[0] == due:
                return due
            heappop(self._due)
        return None

    def _set_timer(self, address: tuple[str, str], name: str, due: int, timer: wire.Timer, cause: str) -> None:
        self._entity(*address).timers[name] = (due, timer, cause)
        heappush(self._due, (due, address, name))

    def _fire(self, end: int) -> bool:
        first = self._next_due()
        if self._expiring and self._expiring[0][0] <= (end if first is None else min(end, first)):
            due, answer = self._expiring.pop(0)
            self._now = max(self._now, due)
            self._queue.append(answer)
            self.quiesce()
            return True
        if first is None or first > end:
            return False
        due, (kind, id), name = self._due[0]
        entity, self._now = self._entity(kind, id), max(self._now, due)
        if name in entity.pending:
            _, command, _ = entity.pending[name]
            if ("deadline", command["type"]) in self._app._kinds[kind]._handlers:
                self._queue.append(_Message(kind, id, {"handler": "deadline", "message": command, "due": due}, name))
                self.quiesce()
            self._give_up(entity, name, "REPLY_TIMEOUT")
        else:
            _, timer, cause = entity.timers.pop(name)
            if timer["every"]:
                self._set_timer((kind, id), name, due + timer["every"], timer, "")
            if "event" in timer:
                self._emit(_Message(kind, id, {}, cause), {"to": timer["to"], "message": timer["event"]})
            else:
                step: wire.Step = {"handler": "command", "message": timer["command"], "caller": {"timer": name}}
                step["due"] = due
                self._queue.append(_Message(kind, id, step, cause))
        self.quiesce()
        return True

    def _give_up(self, entity: _Entity, name: str, reason: str) -> None:
        if name in entity.pending:
            fallback = entity.pending.pop(name)[2]
            self._outcomes[name] = OutcomeUnknownError(reason) if fallback is None else fallback

    def _run(self, m: _Message) -> wire.Result:
        entity, step = self._entity(m.kind, m.id), m.step
        role, name = step["handler"], step["message"]["type"]
        if role != "answer" and (role, name) not in self._app._kinds[m.kind]._handlers:
            raise AssertionError(f"the kind {m.kind} has no handler for the {role} {name}")
        step["all_pending"] = [{"name": n, "command": command} for n, (_, command, _) in entity.pending.items()]
        step["pending"] = [waiting for waiting in step["all_pending"] if waiting["name"] == m.cause]
        task: wire.Task = {"tenant": "default", "kind": m.kind, "id": m.id, "time": self._now, "steps": [step]}
        task["exists"], task["state"] = entity.state is not None, entity.state or b""
        tables = self._app._kinds[m.kind]._tables
        task["pages"] = [{"table": table, "entries": entity.tables.get(table, [])} for table in tables]
        json_step.generated = False
        (result,), (again,) = self._app._run_task(task), self._app._run_task(task)
        if "error" in result or "need" in result:
            raise AssertionError(f"the handler of {name} failed: {result.get('error', 'it uses a foreign table')}")
        if result != again and not json_step.generated:
            raise AssertionError(f"the handler of {name} depends on more than its arguments: {result}, then {again}")
        if self._check_limits and (problem := exceeded_limit(result)):
            raise NotExecutedError("TOO_LARGE", problem)
        if "next" in result or "signals" in result:
            raise AssertionError(f"{name} uses a saga, which World does not run: test it with writ.testing.Runtime")
        for to, event in [(e["to"], e["message"]["type"]) for e in result.get("events", [])]:
            own = self._app._kinds[m.kind]
            if ("answer", f"{to['kind']} {event}") in own._handlers and (to["kind"], event) not in own._requests:
                raise AssertionError(f"World does not run requests to entities: test {name} with writ.testing.Runtime")
            if to["kind"] in self._app._kinds and ("event", event) not in self._app._kinds[to["kind"]]._handlers:
                raise AssertionError(f"the kind {to['kind']} has no handler for the event {event}")
        if wire.succeeded(result) and role != "query":
            self._commit(m, entity, result)
        return result

    def _commit(self, m: _Message, entity: _Entity, result: wire.Result) -> None:
        entity.state = result.get("state", entity.state or b"")
        for entry in result.get("entries", []):
            entries = entity.tables.setdefault(entry["table"], [])
            at = bisect_left(entries, entry["key"], key=lambda stored: stored["key"])
            if at < len(entries) and entries[at]["key"] == entry["key"]:
                del entries[at]
            if "value" in entry:
                entries.insert(at, entry)
        for line in result.get("journal", []):
            kept = entity.journals.setdefault(line["journal"], [])
            if "event" in line:
                kept.append(line["event"]["data"])
            else:
                kept.clear()
        for change in result.get("timers", []):
            old = entity.timers.pop(change["name"], None)
            if timer := change.get("set"):
                due = timer.get("at") or self._now + timer["after"]
                if not (timer["cron"] or timer["months"]):
                    self._set_timer((m.kind, m.id), change["name"], due, timer, m.cause)
            elif old and "move_to" in change:
                self._set_timer((m.kind, m.id), change["name"], change["move_to"], old[1], old[2])
        for done in result.get("completions", []):
            del entity.pending[done["name"]]
            self._outcomes[done["name"]] = done.get("reject") or done["reply"]
        if "reply_later" in result:
            entity.pending[m.cause] = (self._now + result["reply_later"], m.step["message"], result.get("reply"))
            heappush(self._due, (self._now + result["reply_later"], (m.kind, m.id), m.cause))
        for emission in result.get("events", []):
            self._emit(m, emission)
        if "delete" in result:
            for name in list(entity.pending):
                self._give_up(entity, name, "REPLY_ABANDONED")
            del self._entities[m.kind, m.id]

    def _emit(self, m: _Message, emission: wire.Emission) -> None:
        to, event = emission["to"], emission["message"]
        if to["kind"] in self._app._kinds:
            if "deadline" in emission:
                raise AssertionError(f"the event to {to['kind']} has a deadline: only a request to a sink can have one")
            step: wire.Step = {"handler": "event", "message": event, "source": {"kind": m.kind, "id": m.id}}
            self._queue.append(_Message(to["kind"], to["id"], step, m.cause))
            return
        self._sent.append(emission)
        respond = self._sinks.get((to["kind"], event["type"]))
        if ("answer", f"{to['kind']} {event['type']}") not in self._app._kinds[m.kind]._handlers:
            return
        expired: wire.RawAnswer = {"declined": "not sent: its deadline has passed", "expired": True}
        step = {"handler": "answer", "message": event, "source": to, "answer": expired}
        answer, deadline = _Message(m.kind, m.id, step, m.cause), emission.get("deadline")
        if deadline and deadline <= self._now:
            self._queue.append(answer)
        elif respond:
            step["answer"] = respond(event["data"])
            self._queue.append(answer)
        elif deadline:
            insort(self._expiring, (deadline, answer), key=lambda entry: entry[0])


def _answered(result: wire.Result) -> wire.Result:
    if "invalid" in result:
        raise NotExecutedError("INVALID", "; ".join(f"{p['field']} {p['problem']}" for p in result["invalid"]))
    if "not_yet" in result:
        raise NotExecutedError("NOT_YET", result["not_yet"]["message"], {"waits_for": result["not_yet"]["reason"]})
    return result


def _reply[R](cls: type[R], outcome: bytes | wire.Rejection | OutcomeUnknownError) -> R:
    if isinstance(outcome, bytes):
        return unmarshal(cls, outcome)
    if isinstance(outcome, OutcomeUnknownError):
        raise outcome
    raise RejectedError(outcome["reason"] or "REJECTED", outcome["message"], outcome["details"])
