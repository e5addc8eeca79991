"""What a handler can do: the context, refusals, tables, journals, sinks and pending replies."""

import enum
from bisect import bisect_left, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Literal, NamedTuple, NoReturn, Protocol

from . import _protocol as wire
from ._codec import marshal_for
from ._declarations import Empty
from ._jsonfield import Purpose, Readings
from ._rebuilt import marshal_over, note_overwrite, unmarshal_entry
from ._schema import full_name
from ._spans import END, Gaps, Pages

Deadline = datetime | timedelta
CatchUp = Literal["once", "skip", "all"]

_MAX_LOG_LINES = 100


class Code(enum.IntEnum):
    """The status code of a rejection."""

    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11


def _cut(value: object) -> str:
    """Shortens a text to what a node keeps at most."""
    return str(value)[:4096]


class Refusal(Exception):
    """A handler's deliberate decision that a message has no effect."""

    result: wire.Result


class Reject(Refusal):
    """Rejects a command. The rejection is stored, and every retry with the same key gets it."""

    def __init__(
        self,
        reason: str,
        message: str = "",
        *,
        code: Code = Code.FAILED_PRECONDITION,
        details: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(reason, message)
        texts = {str(name): _cut(value) for name, value in (details or {}).items()}
        self.result = {"reject": {"code": int(code), "reason": str(reason), "message": _cut(message), "details": texts}}


@dataclass(frozen=True)
class Rejection:
    """Why a request was refused, or why a saga was undone."""

    reason: str
    """The reason that a handler or a sink function gave, or one of Writ's own, such as SAGA_DEADLINE."""
    message: str
    """An explanation for people."""
    code: int
    """The status code, as in Code."""
    details: dict[str, str]
    """Details for programs."""


def rejection_of(raw: wire.Rejection) -> Rejection:
    return Rejection(raw.get("reason", ""), raw.get("message", ""), raw.get("code", 0), raw.get("details", {}))


class Invalid(Refusal):
    """Refuses a malformed message, and stores nothing. Use Reject for checks that depend on state or time."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(field, problem)
        self.result = {"invalid": [{"field": str(field), "problem": _cut(problem)}]}


class NotYet(Refusal):
    """Asks for the message to be retried after a pause. Nothing is stored.

    A sink function may raise it only if this attempt has had no effect, and its client sends each request once.
    """

    def __init__(self, pause: timedelta, reason: str, message: str = "") -> None:
        super().__init__(reason, message)
        self.result = {"not_yet": {"pause": wire.micros(pause), "reason": str(reason), "message": _cut(message)}}


class Ignore(Refusal):
    """Accepts an event without any effect, and without creating the entity."""

    result: wire.Result = {"ignore": True}


class Missing(BaseException):
    """Aborts a handler that needs data that the node has not sent."""


class Address(NamedTuple):
    """An entity, or an id of a sink."""

    kind: str
    id: str


class Caller(NamedTuple):
    """The sender of a command: a client's token, a source or a timer. At most one field is set."""

    client: str
    source: str
    timer: str


class Named(Protocol):
    name: str


Changes = dict[tuple[str, bytes], wire.Packed | None]


def pack(message: object, package: str) -> wire.Packed:
    return {"data": marshal_for("sent", message), "type": full_name(message.__class__, package)}


def encode_as(cls: type, message: object, purpose: Purpose = "any") -> bytes:
    if message is None and cls is Empty:
        return b""
    if message.__class__ is not cls:
        raise TypeError(f"expected a {cls.__name__}, but got a {type(message).__name__}")
    return marshal_for(purpose, message)


def checked_catch_up(timer: str, catch_up: CatchUp | None) -> CatchUp:
    """Refuses a repeating timer without a choice. A default would either drop bills or multiply polls."""
    if not catch_up:
        choices = '"all" fires for each occurrence that an outage has missed, "skip" for the latest'
        choices += ', and "once" for the oldest, which was the default'
        raise TypeError(f"{timer!r} repeats, so give it catch_up: {choices}")
    return catch_up


def _address(kind: Named | str, id: str) -> wire.Address:
    return {"kind": kind if isinstance(kind, str) else kind.name, "id": _text("the id", id)}


def _text(what: str, value: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"{what} is a {type(value).__name__}: convert it with str()")
    value.encode()  # refuses surrogates, which the node would replace
    return value


def _key_of(entry: wire.Entry) -> bytes:
    return entry.get("key", b"")


class Context:
    """One call of a handler. Its changes commit together with the state, or not at all."""

    def __init__(
        self, package: str, task: wire.Task, step: wire.Step, stored: bytes, exists: bool, earlier: Changes
    ) -> None:
        """Only the library calls this."""
        self.tenant, self.kind, self.id = task.get("tenant", ""), task["kind"], task["id"]
        self.exists = exists
        """Whether the entity had a state before this message. It has no meaning in a query."""
        self._package, self._task, self._step, self._stored = package, task, step, stored
        self._changes = dict(earlier)
        self._order: list[tuple[str, bytes]] | None = None  # the sorted keys of _changes, once a range needs them
        self._pages: dict[str, Pages] = {}
        self._gaps: defaultdict[str, Gaps] = defaultdict(Gaps)
        self._completed: set[str] = set()
        self._result: wire.Result = {}
        self._need: dict[str, object] | None = None

    @property
    def time(self) -> datetime:
        """The leader's clock. Use it in place of datetime.now()."""
        return wire.moment(self._task.get("time", 0))

    @property
    def due(self) -> datetime | None:
        """The time at which the timer was due, if a timer sent the message."""
        return wire.moment(self._step["due"]) if self._step.get("due") else None

    @property
    def source(self) -> Address:
        """The emitter of the event, or who has answered a request. Its fields are empty in a command."""
        return Address(**self._step.get("source", {"kind": "", "id": ""}))

    @property
    def caller(self) -> Caller:
        """The sender of the command."""
        return Caller(*(self._step.get("caller", {}).get(name, "") for name in Caller._fields))

    @property
    def requester(self) -> Address:
        """The entity that has requested the command. Its fields are empty if another caller has sent it."""
        return Address(**self._step.get("requester", {"kind": "", "id": ""}))

    @property
    def traceparent(self) -> str:
        """The W3C trace context of the message, or "". Use it for diagnostics only, never for a decision."""
        return self._step.get("traceparent", "")

    def emit(
        self,
        kind: Named | str,
        id: str,
        event: object,
        *,
        key: str | None = None,
        deadline: Deadline | None = None,
        new_chain: bool = False,
    ) -> None:
        """Sends an event to an entity or a sink. A key names the external effect that the event stands for.

        Only a request to a sink can have a deadline. If it has certainly had no effect by then, it is never sent.

        With `new_chain`, it is the first of a new chain of events. A chain is parked with HOP_LIMIT after 64 events,
        which stops an endless loop. Set it if each answer's handler sends the next request, and the work has an end.
        """
        emission: wire.Emission = {"to": _address(kind, id), "message": pack(event, self._package)}
        if key is not None:
            emission["key"] = _text("the key", key)
        if deadline is not None:
            if not isinstance(deadline, (datetime, timedelta)):
                raise TypeError(f"the deadline is a {type(deadline).__name__}: give a datetime or a timedelta")
            at = self.time + deadline if isinstance(deadline, timedelta) else deadline
            emission["deadline"] = max(1, wire.micros(at))
        if new_chain:
            emission["new_chain"] = True
        self._result.setdefault("events", []).append(emission)

    def set_timer(
        self,
        name: str,
        message: object,
        *,
        at: datetime | None = None,
        after: timedelta = timedelta(),
        to: tuple[Named | str, str] | None = None,
        every: timedelta = timedelta(),
        cron: str = "",
        months: int = 0,
        anchor: datetime | None = None,
        zone: str = "",
        catch_up: CatchUp | None = None,
    ) -> None:
        """Sets or replaces a timer. The message is a command to this entity, or an event to the kind and id in to.

        - `at`: When the timer is due.
        - `after`: How long from now the timer is due, if no time is given.
        - `every`: Repeats at this interval.
        - `cron`: Repeats at the times of a cron expression, such as "0 9 * * MON".
        - `months`: Repeats after this many calendar months.
        - `anchor`: The time from which the months are counted, if that is not the first occurrence.
        - `zone`: The IANA time zone of the calendar. The default is UTC.
        - `catch_up`: After missed occurrences, fires for the oldest ("once"), the latest ("skip"), or "all".
          A repeating timer needs it.
        """
        timer: wire.Timer = {"after": wire.micros(after), "every": wire.micros(every)}
        timer["catch_up"] = checked_catch_up(name, catch_up) if every or cron or months else catch_up or "once"
        if not float(months).is_integer():
            raise ValueError(f"months is {months}: give a whole number")
        timer["cron"], timer["months"], timer["zone"] = str(cron), int(months), str(zone)
        if at:
            timer["at"] = wire.micros(at)
        if anchor:
            timer["anchor"] = wire.micros(anchor)
        if to:
            timer["to"], timer["event"] = _address(*to), pack(message, self._package)
        else:
            timer["command"] = pack(message, self._package)
        self._result.setdefault("timers", []).append({"name": _text("the name", name), "set": timer})

    def move_timer(self, name: str, at: datetime) -> None:
        """Changes when a timer is due. It does nothing if there is no such timer."""
        self._result.setdefault("timers", []).append({"name": _text("the name", name), "move_to": wire.micros(at)})

    def cancel_timer(self, name: str) -> None:
        """Removes a timer, if it exists."""
        self._result.setdefault("timers", []).append({"name": _text("the name", name)})

    def reply_later(self, within: timedelta) -> None:
        """Defers the command's reply. What the handler returns is the fallback at the deadline, and may be None."""
        self._result["reply_later"] = wire.micros(within)

    def delete(self) -> None:
        """Deletes the entity, with its tables, journals and timers."""
        self._result["delete"] = True

    def log(self, message: str, level: Literal["debug", "info", "warn", "error"] = "info", **attrs: object) -> None:
        """Writes a line to the node's log when the handler's changes commit."""
        if not isinstance(level, str):
            raise TypeError('the second argument of log is the level: write c.log("overdue", since=c.time)')
        if len(lines := self._result.setdefault("logs", [])) < _MAX_LOG_LINES:
            lines.append({"level": level, "message": _cut(message), "attrs": {k: _cut(v) for k, v in attrs.items()}})

    def _signal(self, signal: wire.Signal, label: str) -> None:
        signal["label"] = _text("the label", label)
        self._result.setdefault("signals", []).append(signal)

    def _is_running(self, saga: str, label: str) -> bool:
        name = {"saga": saga, "label": _text("the label", label)}
        if self._step["handler"] == "query":
            raise TypeError("a query cannot ask whether a saga is running: keep a status in the state")
        if not self._task.get("saga_trees"):  # World runs no sagas
            return False
        for state in self._step.get("sagas", []):
            if (state["saga"], state["label"]) == (saga, label):
                return state["running"]
        self._abort({"saga": name})

    def _abort(self, need: dict[str, object]) -> NoReturn:
        self._need = self._need or need
        raise Missing

    def _get(self, table: str, key: bytes) -> wire.Packed | None:
        if (table, key) in self._changes:
            return self._changes[table, key]
        page = self._pages_of(table).at(key) or self._abort({"table": table, "from": key, "keys": [key]})
        entries = page.get("entries", [])
        index = bisect_left(entries, key, key=_key_of)
        return entries[index]["value"] if index < len(entries) and _key_of(entries[index]) == key else None

    def _first(self, table: str, start: bytes, end: bytes) -> tuple[bytes, wire.Packed] | None:
        """Returns the first entry with start <= key < end."""
        gaps, key = self._gaps[table], start
        while (key := gaps.after(key)) < end:
            if (table, key) in self._changes:
                if value := self._changes[table, key]:
                    return key, value
                key += b"\0"
                gaps.add(start, key)
                continue
            page = self._pages_of(table).at(key) or self._abort({"table": table, "from": key})
            entries = page.get("entries", [])
            index = bisect_left(entries, key, key=_key_of)
            following = _key_of(entries[index]) if index < len(entries) else page.get("to", END)
            if following == key:
                return key, entries[index]["value"]
            order = self._changed_keys()
            at = bisect_left(order, (table, key))
            key = min(following, order[at][1]) if at < len(order) and order[at][0] == table else following
        return None

    def _last(self, table: str, start: bytes, end: bytes) -> tuple[bytes, wire.Packed] | None:
        """Returns the last entry with start <= key < end."""
        gaps, key = self._gaps[table], end
        while start < (key := gaps.before(key)):
            page = self._page_before(table, start, key)
            entries, floor = page.get("entries", []), max(start, page.get("from", b""))
            index, order = bisect_left(entries, key, key=_key_of), self._changed_keys()
            at = bisect_left(order, (table, key))
            keys = [_key_of(entries[index - 1])] if index else []
            keys += [order[at - 1][1]] if at and order[at - 1][0] == table else []
            if not keys or max(keys) < floor:
                key = floor
            elif (table, key := max(keys)) not in self._changes:
                return key, entries[index - 1]["value"]
            elif value := self._changes[table, key]:
                return key, value
            else:
                gaps.add(key, end)
        return None

    def _changed_keys(self) -> list[tuple[str, bytes]]:
        if self._order is None:
            self._order = sorted(self._changes)
        return self._order

    def _page_before(self, table: str, start: bytes, end: bytes) -> wire.Page:
        """Returns a page that covers the keys just below end."""
        pages = self._pages_of(table)
        if page := pages.before(end):
            return page
        while page := pages.at(start):  # a node refuses a start that it has sent
            start = page["to"]
        self._abort({"table": table, "from": start, "reverse": True, **({} if end == END else {"to": end})})

    def _pages_of(self, table: str) -> Pages:
        if table not in self._pages:
            self._pages[table] = Pages([page for page in self._task.get("pages", []) if page["table"] == table])
        return self._pages[table]

    def _is_loaded(self, table: str, key: bytes) -> bool:
        """Reports whether an entry can be read without asking the node."""
        return (table, key) in self._changes or self._pages_of(table).at(key) is not None

    def _write(self, table: str, key: bytes, value: wire.Packed | None) -> None:
        if self._order is not None and (table, key) not in self._changes:
            insort(self._order, (table, key))
        self._changes[table, key] = value
        entry: wire.Entry = {"table": table, "key": key}
        if value:
            entry["value"] = value
            self._gaps[table].fill(key)
        self._result.setdefault("entries", []).append(entry)

    def _waiting(self, which: Literal["pending", "all_pending"]) -> list[wire.Waiting]:
        if which not in self._step:
            self._abort({"pending": True})
        return [waiting for waiting in self._step[which] if waiting["name"] not in self._completed]


@dataclass(frozen=True)
class Table[V]:
    """Entries that each entity keeps beside its state, ordered by the UTF-8 bytes of their keys."""

    name: str
    value: type[V]

    def get(self, c: Context, key: str) -> V | None:
        """Returns a copy of the entry, if there is one. To store a change, call put."""
        found = c._get(self.name, key.encode())
        return unmarshal_entry(self.value, found.get("data", b""), (self.name, key.encode())) if found else None

    def get_many(self, c: Context, keys: Iterable[str]) -> dict[str, V]:
        """Returns copies of the entries that exist, in the order of the keys. It asks the node at most once."""
        if isinstance(keys, str):
            raise TypeError("get_many takes a list of keys: for one key, call get")
        encoded = {key: key.encode() for key in keys}
        if missing := [key for key in encoded.values() if not c._is_loaded(self.name, key)]:
            c._abort({"table": self.name, "from": min(missing), "keys": missing})
        return {key: value for key in encoded if (value := self.get(c, key)) is not None}

    def put(self, c: Context, key: str, value: V) -> None:
        """Adds or replaces an entry."""

        def stored(readings: Readings) -> bytes:
            # Loading an entry runs the handler again, which is worthwhile only to protect unknown keys.
            if not (c._is_loaded(self.name, key.encode()) or readings.has_unknown_keys()):
                return b""
            old = c._get(self.name, key.encode())
            return old.get("data", b"") if old else b""

        note_overwrite((self.name, key.encode()))
        data = marshal_over(value, stored)
        c._write(self.name, key.encode(), {"data": data, "type": full_name(value.__class__, c._package)})

    def delete(self, c: Context, key: str) -> None:
        """Removes an entry, if it exists."""
        note_overwrite((self.name, key.encode()))
        c._write(self.name, key.encode(), None)

    def range(self, c: Context, start: str = "", end: str = "", *, reverse: bool = False) -> Iterator[tuple[str, V]]:
        """Yields the entries with start <= key < end. An empty end means no upper bound."""
        low, high = start.encode(), end.encode() or END
        while found := (c._last if reverse else c._first)(self.name, low, high):
            yield found[0].decode(), unmarshal_entry(self.value, found[1].get("data", b""), (self.name, found[0]))
            low, high = (low, found[0]) if reverse else (found[0] + b"\0", high)


@dataclass(frozen=True)
class Journal[V]:
    """A history of events that each entity keeps."""

    name: str
    event: type[V]

    def append(self, c: Context, event: V) -> None:
        """Adds an entry, which commits together with the state."""
        c._result.setdefault("journal", []).append({"journal": self.name, "event": pack(event, c._package)})

    def clear(self, c: Context) -> None:
        """Removes all of the entity's entries. Their numbering continues."""
        c._result.setdefault("journal", []).append({"journal": self.name})


@dataclass(frozen=True)
class Answer[C, R]:
    """The outcome of one request to a sink or an entity."""

    request: C
    reply: R
    declined: str | None
    """Why the receiver declined the request, or None if it accepted."""
    settled: bool
    """True if the reply was lost, and an operator decided the outcome."""
    id: str
    status: int
    headers: dict[str, str]
    body: bytes
    expired: bool = False
    """True if the request was declined because its deadline passed before it had any effect."""
    rejection: Rejection | None = None
    """The whole rejection, if an entity has declined the request."""

    if not TYPE_CHECKING:

        @property
        def unknown(self):
            raise AttributeError("an answer is never unknown: move this branch to a handler declared with on_unknown")


@dataclass(frozen=True)
class UnknownAnswer[C]:
    """Says that a request may have had an effect: an entity has not completed its reply, or a sink has given up."""

    request: C
    reason: str
    """REPLY_TIMEOUT, REPLY_ABANDONED or GIVEN_UP."""
    message: str
    """An explanation for people."""


class Pending[C, R]:
    """A command whose reply is deferred. Only its first completion counts."""

    def __init__(self, c: Context, name: str, command: C, reply: type[R]) -> None:
        """Only the library calls this."""
        self.command = command
        self._c, self._name, self._reply = c, name, reply

    def reply(self, reply: R) -> None:
        """Completes the command with a reply."""
        self._complete({"name": self._name, "reply": encode_as(self._reply, reply)})

    def reject(self, rejection: Reject) -> None:
        """Completes the command with a rejection. It undoes nothing that the command has done."""
        self._complete({"name": self._name, "reject": rejection.result["reject"]})

    def _complete(self, completion: wire.Completion) -> None:
        if self._name not in self._c._completed:
            self._c._completed.add(self._name)
            self._c._result.setdefault("completions", []).append(completion)
