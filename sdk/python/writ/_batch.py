"""Sends many commands in few requests, and retries those that need it. It does no I/O, so both clients share it."""

import base64
import dataclasses
import json
import time
from collections.abc import Callable, Iterable, Iterator
from datetime import datetime
from itertools import islice
from typing import NamedTuple, Self, cast
from uuid import UUID

from . import _requests as requests
from ._errors import BatchError, NotExecutedError, OutcomeUnknownError, WritError
from ._json import decode, encode, format_time
from ._kind import Command
from ._retry import (
    LAST_ATTEMPT,
    MIN_PAUSE,
    RETRIED,
    Body,
    Call,
    Cluster,
    Node,
    Problem,
    Request,
    Response,
    TransportError,
    integer,
    parse_object,
    problem_of,
    stored_error,
    waits_for_entity,
)

# The most commands of one call. All are held in memory, so an endless iterator must end in an error.
MAX_ITEMS = 1_000_000
# The most commands and bytes of one request. A node that refuses a request unread, as for an expired token, may reset
# the connection if more than 256 KiB are left.
_MAX_COMMANDS, _MAX_BYTES = 1000, 200_000

_JSON_LINES = "application/x-ndjson"
_NO_ROUTE = "GET /v1/openapi.json lists"  # part of what 0.13.0 answers to a path that it does not know
_REQUEST = Request("POST", "/v1/:batch", lambda *_: None, {"Content-Type": _JSON_LINES}, key="")
_WAITING: Problem = "NOT_EXECUTED", "the command's turn has not come within the timeout", {}
_quoted = json.JSONEncoder(ensure_ascii=False).encode


class BatchItem[C](NamedTuple):
    """One command of call_many, with the arguments of call. A plain tuple of its first fields works too."""

    id: str
    message: C
    key: str | UUID | None = None
    issued_at: datetime | None = None
    if_version: int | None = None


type Items[C] = Iterable[
    BatchItem[C] | tuple[str, C] | tuple[str, C, str | UUID | None] | tuple[str, C, str | UUID | None, datetime | None]
]


def items_of[C](items: Items[C]) -> list[BatchItem[C]]:
    """Reads the whole input of call_many."""
    given = list(islice(items, MAX_ITEMS + 1))
    if len(given) > MAX_ITEMS:
        advice = "divide a longer or endless input, as with itertools.batched"
        raise ValueError(f"call_many takes at most {MAX_ITEMS:,} commands, and has sent none: {advice}")
    for i, item in enumerate(given):
        if not (isinstance(item, tuple) and 2 <= len(item) <= len(BatchItem._fields)):
            raise TypeError(f"item {i} of call_many must be a tuple (id, message, key) or a writ.BatchItem")
    return [BatchItem(*item) for item in given]


def replies_of[T](results: list[T | WritError]) -> list[T]:
    """Returns the results of call_many if all are replies, and otherwise raises BatchError."""
    errors = {i: result for i, result in enumerate(results) if isinstance(result, WritError)}
    if not errors:
        return cast(list[T], results)
    i, first = next(iter(errors.items()))
    detail = f"{len(errors)} of {len(results)} commands have failed; the first is item {i}: {first.detail}"
    if unknown := sum(isinstance(error, OutcomeUnknownError) for error in errors.values()):
        detail += f"; {unknown} may have taken effect"
    error = BatchError(first.reason, detail, first.metadata)
    error.results, error.errors = list(results), errors
    raise error


@dataclasses.dataclass(slots=True, eq=False)
class _Command:
    """A command, and what its attempts have shown."""

    id: str
    key: str
    issued_at: datetime | None
    line: bytes
    """Its line of the request. Until its batch begins, that lacks its end, which may have to give the time."""
    attempts: int = 0
    in_doubt: bool = False
    problem: Problem | None = None
    """Why its latest attempt was refused, if that had a line of its own."""
    due: float = 0
    result: object = None

    def fail(self, error: WritError) -> None:
        error.attempts, error.key, error.issued_at = self.attempts, self.key, self.issued_at
        self.result = error

    def give_up(self, problem: Problem) -> None:
        # A later refusal says nothing about an attempt whose answer was lost.
        self.fail((OutcomeUnknownError if self.in_doubt else NotExecutedError)(*problem))


def _command[C](kind: str, item: BatchItem[C]) -> _Command:
    name, key = requests.name_of(item.message.__class__), requests.key_of(item.key)
    requests.check_names(kind, item.id, name)
    line = f'{{"kind":{_quoted(kind)},"id":{_quoted(item.id)},"key":{_quoted(key)},"command":{{"@type":{_quoted(name)}'
    if (binary := requests.protobuf_of(item.message)) is not None:
        line += f',"value":"{base64.b64encode(binary).decode()}"}},"encoding":"protobuf"'
    else:
        fields = encode(item.message).decode()[1:]
        line += fields if fields == "}" else "," + fields
    if item.issued_at is not None:
        line += f',"issued_at":"{format_time(item.issued_at)}"'
    if item.if_version is not None:
        line += f',"if_version":{_quoted(item.if_version)}'
    return _Command(item.id, key, item.issued_at, line.encode())


class Batches[S, C, T]:
    """The batches of one call_many. It encodes all commands first, so that bad input raises before any is sent."""

    def __init__(self, cluster: Cluster, command: Command[S, C, T], items: Items[C], timeout: float) -> None:
        self._cluster, self._kind, self._reply, self._timeout = cluster, command.kind.name, command.reply, timeout
        self._commands: list[_Command] = []
        for i, item in enumerate(items_of(items)):
            try:
                self._commands.append(_command(command.kind.name, item))
            except Exception as error:
                error.add_note(f"This is item {i} of call_many. No command has been sent.")
                raise

    def __iter__(self) -> Iterator[list[Batch]]:
        """Yields each part of the input after the previous one has ended. It stops if a whole part has got no outcome.

        A part has a batch for each leader. Those must run at the same time, because one command may wait for another.
        """
        start = 0
        while start < len(self._commands):
            by_leader: dict[int | None, list[_Command]] = {}
            for command in _fitting(self._commands[start : start + _MAX_COMMANDS], _MAX_BYTES):
                by_leader.setdefault(self._cluster.routes.leader(self._kind, command.id), []).append(command)
                start += 1
            part = [
                Batch(self._cluster, self._kind, each, self._reply_of, self._timeout) for each in by_leader.values()
            ]
            yield part
            if (error := part[0].breakdown) and all(batch.breakdown for batch in part):
                detail = f"the command was not sent, because the commands before it have failed: {error.detail}"
                for command in self._commands[start:]:
                    command.give_up((error.reason, detail, error.metadata))
                return

    def _reply_of(self, body: Body) -> T:
        return decode(self._reply, body.get("reply"))

    def replies(self) -> list[T]:
        return replies_of([cast(T | WritError, command.result) for command in self._commands])


def _fitting(commands: list[_Command], room: int) -> list[_Command]:
    """Returns the first commands that fit into a number of bytes, and at least one."""
    for i, command in enumerate(commands):
        room -= len(command.line)
        if room < 0:
            return commands[: max(1, i)]
    return commands


class Batch(Call[None]):
    """The attempts of commands that share their requests. As a context manager, it gives them the call's final error.

    Call handles what concerns a whole request: the node, the token, the tenant and the pauses. The doubt, the retry
    delay and the token of the retry budget are each command's own.
    """

    def __init__(
        self, cluster: Cluster, kind: str, commands: list[_Command], reply_of: Callable[[Body], object], timeout: float
    ) -> None:
        super().__init__(cluster, dataclasses.replace(_REQUEST, entity=(kind, commands[0].id)), timeout)
        now = cluster.issued_at(None)
        with_time = f',"issued_at":"{format_time(now)}"}}\n'.encode()
        for command in commands:
            command.line += b"}\n" if command.issued_at else with_time
            command.issued_at = command.issued_at or now
        self.breakdown: WritError | None = None
        """The final error, if it has come before any command's outcome."""
        self._reply_of = reply_of
        self._pending = dict.fromkeys(commands)
        self._outcomes = 0
        self._room = 2 * _MAX_BYTES  # shrinks if a node or a proxy refuses a request as too large
        self._too_old: set[int] = set()  # the nodes that lack the route

        # These describe the current attempt.
        self._sent: dict[int, _Command] = {}  # by line, until that is answered
        self._paid, self._payer = False, cluster.budget  # whether each has taken a token, and from which budget
        self._unread: bytearray | None = None  # the beginning of a line; None unless the response has lines

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        if not isinstance(error, WritError):
            return False
        for command in self._pending:
            command.give_up(command.problem or (error.reason, error.detail, error.metadata))
        self.breakdown = error if self._pending and not self._outcomes else None
        return True

    def abandon(self) -> None:
        """Prevents further retries. Any thread may call it."""
        self._deadline = 0

    def begin(self) -> tuple[Node, float]:
        self._sent, self._unread = {}, None
        if not self._looks_up:
            now = max(time.monotonic(), min(command.due for command in self._pending))
            self._paid, self._payer = self._needs_token, self._budget()
            for line, command in enumerate(_fitting([c for c in self._pending if c.due <= now], self._room), 1):
                if line > 1 and self._paid and not self._payer.take():  # Call has taken the first token
                    break
                command.attempts, command.problem = command.attempts + 1, None
                self._sent[line] = command
            self.outgoing = dataclasses.replace(_REQUEST, body=b"".join(c.line for c in self._sent.values()))
        return super().begin()

    def has_lines(self, status: int, content_type: str | None) -> bool:
        """Reports whether the body of a response must be passed to feed."""
        if status == 200 and not self._looks_up and (content_type or "").startswith(_JSON_LINES):
            self._unread = bytearray()
        return self._unread is not None

    def feed(self, piece: bytes) -> None:
        """Takes the next part of a response, whose lines count even if the rest is lost."""
        assert self._unread is not None
        self.end()  # the node is not silent
        self._unread += piece
        if b"\n" in piece:
            *lines, self._unread = self._unread.split(b"\n")
            for line in lines:
                self._take(parse_object(bytes(line)) or {})

    def _take(self, body: Body) -> None:
        line, executed = integer(body, "line"), body.get("executed")
        command = self._sent.get(line)
        # A node cannot repeat the names of a line that it has refused as malformed.
        if not command or (body.get("id", command.id), body.get("key", command.key)) != (command.id, command.key):
            raise TransportError(ValueError("a line of the response belongs to no command of the request"), sent=True)
        if executed != "yes" and not (executed in ("no", "unknown") and body.get("reason")):
            raise TransportError(ValueError("a line of the response has no outcome"), sent=True)
        del self._sent[line]
        if executed == "yes" or body.get("rejected"):
            self._record_outcome(command, body)
        elif self._is_retried(command, body):
            return
        del self._pending[command]
        self._payer.answered(self._paid)
        self._pause, self._failing_since, self._needs_token = MIN_PAUSE, None, False

    def _record_outcome(self, command: _Command, body: Body) -> None:
        self._outcomes += 1
        if body.get("rejected"):
            command.fail(stored_error(body))
            return
        try:
            command.result = self.decode(lambda _: self._reply_of(body), None)
        except WritError as error:
            command.fail(error)

    def _is_retried(self, command: _Command, refusal: Body) -> bool:
        """Schedules a refused command's next attempt, or fails the command if that cannot help."""
        reason, _, metadata = problem = problem_of(refusal)
        # If the token has ended or moved within the request, the next request is refused as a whole, or has a new one.
        lost_token = reason == "UNAUTHENTICATED" or "expected_tenant" in metadata
        command.in_doubt |= refusal["executed"] == "unknown" and not lost_token
        command.problem, command.due = problem, time.monotonic() + integer(refusal, "retry_after")
        if not (reason in RETRIED or lost_token) or command.due + LAST_ATTEMPT >= self._deadline:
            command.give_up(problem)
            return False
        if waits_for_entity(problem):
            self._payer.answered(self._paid)
        return True

    def result(self, response: Response) -> tuple[None] | None:
        super().result(response._replace(body=b""))  # it notes the tenant
        if self._pending:
            return None
        self.succeeded()
        return (None,)

    def refused(self, response: Response) -> Iterator[float]:
        if self._unread is not None and self._sent:
            return self.failed(TransportError(EOFError("the response lacks the lines of some commands"), sent=True))
        if self._unread is not None:
            self._doubt(True, response.tenant)  # no command is left without a line, so this only keeps the tenant
            return self._next_round()
        body = parse_object(response.body) or {}
        if self._sent and response.status == 413:
            return self._shrink(problem_of(body) if body.get("reason") else None)
        if self._sent and response.status == 404 and _NO_ROUTE in str(body.get("detail")):
            self._too_old.add(self._index)
            detail = f"{self._cluster.nodes[self._index].url} takes no batches: upgrade all nodes to 0.14.0 or later"
            return self._retry(("NOT_EXECUTED", detail, {}), len(self._too_old) < len(self._cluster.nodes))
        return super().refused(response)

    def failed(self, error: TransportError) -> Iterator[float]:
        return super().failed(error) if self._pending else self._retry(_WAITING, False)

    def _shrink(self, problem: Problem | None) -> Iterator[float]:
        """Halves the requests after one was too large. A command that is too large by itself fails."""
        if len(self._sent) > 1:
            self._room = len(self.outgoing.body or b"") // 2
        else:
            self._sent[1].give_up(problem or ("TOO_LARGE", "the command exceeds a proxy's limit on requests", {}))
            del self._pending[self._sent[1]]
        self._pause = MIN_PAUSE
        return self._next_round()

    def _next_round(self) -> Iterator[float]:
        """Yields pauses until the first command is due. The worst refusal decides whether retries need tokens."""
        problems = (command.problem or _WAITING for command in self._pending)
        worst = max(problems, key=lambda p: (p[0] == "OVERLOADED", not waits_for_entity(p)), default=_WAITING)
        now = time.monotonic()
        self._attempt_began, self._needs_token, self._renewed = now, False, False
        wait = min((command.due for command in self._pending), default=now) - now
        return self._retry(worst, bool(self._pending), max(0, wait))

    def _doubt(self, may_be_executed: bool, tenant: str | None = None) -> None:
        super()._doubt(may_be_executed, tenant)
        for command in self._sent.values():
            command.in_doubt |= may_be_executed
        self._in_doubt = any(command.in_doubt for command in self._pending)
