"""The tasks and results of the worker protocol. Here payloads are bytes; _link converts them to and from spans."""

from datetime import UTC, datetime, timedelta
from typing import TypedDict

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def micros(value: datetime | timedelta) -> int:
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{value} has no time zone: set tzinfo")
    return (value - _EPOCH if isinstance(value, datetime) else value) // timedelta(microseconds=1)


def moment(value: int) -> datetime:
    return _EPOCH + timedelta(microseconds=value)


class Packed(TypedDict, total=False):
    type: str
    data: bytes


class Address(TypedDict):
    kind: str
    id: str


class Entry(TypedDict, total=False):
    table: str
    key: bytes
    value: Packed


Page = TypedDict("Page", {"table": str, "from": bytes, "to": bytes, "entries": list[Entry]}, total=False)


class Waiting(TypedDict):
    name: str
    command: Packed


class Rejection(TypedDict):
    code: int
    reason: str
    message: str
    details: dict[str, str]


class RequestResult(TypedDict, total=False):
    reply: Packed
    refusal: Rejection
    body: bytes


class SagaInput(TypedDict, total=False):
    step: str
    inputs: list[Packed]
    results: list[RequestResult]
    refusal: Rejection


class RawAnswer(TypedDict, total=False):
    reply: Packed
    declined: str
    settled: bool
    expired: bool
    id: str
    status: int
    headers: dict[str, str]
    body: bytes
    rejection: Rejection
    unknown: bool


class SagaState(TypedDict):
    saga: str
    label: str
    running: bool


class Step(TypedDict, total=False):
    handler: str
    message: Packed
    caller: dict[str, str]
    source: Address
    due: int
    undo: bool
    traceparent: str
    pending: list[Waiting]
    all_pending: list[Waiting]
    answer: RawAnswer
    requester: Address
    saga: SagaInput
    sagas: list[SagaState]


class Task(TypedDict, total=False):
    tenant: str
    kind: str
    id: str
    time: int
    exists: bool
    state: bytes
    pages: list[Page]
    steps: list[Step]
    saga_trees: bool


class Call(TypedDict, total=False):
    number: int
    sink: str
    id: str
    tenant: str
    source: Address
    message: Packed
    key: str
    in_doubt: bool
    attempt: int
    deadline: int
    timeout: int
    traceparent: str
    ticket: str
    stamp: str
    key_window: int
    unwanted: object  # the worker adds the call's Notice


class Emission(TypedDict, total=False):
    to: Address
    message: Packed
    key: str
    deadline: int
    new_chain: bool


class Timer(TypedDict, total=False):
    at: int
    anchor: int
    after: int
    every: int
    command: Packed
    event: Packed
    to: Address
    cron: str
    months: int
    zone: str
    catch_up: str


class TimerChange(TypedDict, total=False):
    name: str
    set: Timer
    move_to: int


class JournalChange(TypedDict, total=False):
    journal: str
    event: Packed


class Completion(TypedDict, total=False):
    name: str
    reply: bytes
    reject: Rejection


class Postponement(TypedDict, total=False):
    pause: int
    reason: str
    message: str
    unreachable: bool
    full: bool


class Request(TypedDict, total=False):
    to: Address
    message: Packed
    key: str
    timeout: int
    undo: Request
    undo_step: str
    harmless: bool
    irreversible: bool
    own_undos: bool
    undo_anyway: bool
    give_up: bool
    query: bool


class Next(TypedDict, total=False):
    action: str
    requests: list[Request]
    duration: int
    then: str
    otherwise: str
    reply: bytes
    deadline: int
    label: str


class Signal(TypedDict, total=False):
    saga: str
    label: str
    step: str
    message: Packed


class Result(TypedDict, total=False):
    reject: Rejection
    invalid: list[dict[str, str]]
    not_yet: Postponement
    ignore: bool
    error: str
    stack: str
    unencodable: bool
    too_large: dict[str, int]
    need: dict[str, object]
    state: bytes
    reply: bytes
    reply_size: int
    delete: bool
    events: list[Emission]
    timers: list[TimerChange]
    entries: list[Entry]
    journal: list[JournalChange]
    reply_later: int
    completions: list[Completion]
    logs: list[dict[str, object]]
    next: Next
    undo: Request
    signals: list[Signal]


def succeeded(result: Result) -> bool:
    return result.keys().isdisjoint(("reject", "invalid", "not_yet", "ignore", "error", "need"))
