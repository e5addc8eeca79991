"""Builds the requests of the HTTP API, and parses their responses."""

import json
import re
import uuid
from collections.abc import Iterator
from datetime import datetime
from typing import Literal, cast
from urllib.parse import quote, quote_plus

from ._classes import is_record
from ._codec import FieldError, marshal
from ._json import Json, decode, encode, format_time
from ._results import Changes, Entity, JournalEntry, JournalPage, KeyOutcome, Outcome, Reply, Selection
from ._retry import Body, Call, Cluster, Request, Response, integer, parse_object, printable, stored_error

# These match what needs no escapes, because quote and urlencode are slow. A segment of only dots does need them.
_is_plain_segment = re.compile(r"(?!\.+$)[\w.~-]+", re.ASCII).fullmatch
_is_plain_value = re.compile(r"[\w.~:-]*", re.ASCII).fullmatch


def check_names(*segments: str) -> None:
    for segment in segments:
        if not (isinstance(segment, str) and segment):
            raise ValueError(f"the kind, id and message name must be strings that are not empty: got {segments}")


def _escape(segment: str) -> str:
    # Dots are escaped too, so that the ids "." and ".." are not taken for directories.
    return quote(segment, safe="") if segment.strip(".") else segment.replace(".", "%2E")


def _path(*segments: str, suffix: str = "", **parameters: str | int | None) -> str:
    check_names(*segments)
    path, separator = "/v1/" + "/".join([s if _is_plain_segment(s) else _escape(s) for s in segments]) + suffix, "?"
    for name, value in parameters.items():
        if value is not None and value is not False:
            text = "true" if value is True else str(value)
            path, separator = f"{path}{separator}{name}={text if _is_plain_value(text) else quote_plus(text)}", "&"
    return path


def _checked_key(key: str) -> str:
    if not isinstance(key, str):
        raise TypeError(f"the idempotency key is a {type(key).__name__}: convert it with str()")
    return printable("the idempotency key", key)


def key_of(given: str | uuid.UUID | None) -> str:
    """Returns a command's idempotency key, which it generates if none is given."""
    key = uuid.uuid4() if given is None else given
    return str(key) if isinstance(key, uuid.UUID) else _checked_key(key)


def _key_header(key: str) -> dict[str, str]:
    # The quoted form keeps commas, spaces and words such as "null" unambiguous.
    return {"Idempotency-Key": json.dumps(_checked_key(key))}


def name_of(cls: type) -> str:
    return str(vars(cls).get("proto_name", cls.__name__))


def typed[T](request: Request[T], message: object = None) -> Request[T]:
    """Changes a request so that it carries protobuf, which matches fields by their numbers as workers do."""
    request.body = None if message is None else protobuf_of(message)
    if message is not None and request.body is None:
        request.body = encode(message)
    else:
        request.path += "&encoding=protobuf" if "?" in request.path else "?encoding=protobuf"
    return request


def protobuf_of(message: object) -> bytes | None:
    """Encodes a message, or returns None if it must be sent as JSON."""
    try:
        return marshal(message)
    except FieldError:  # the value of a JSON field would be changed
        raise
    except ValueError:  # the node converts a value of another type, such as "5", or refuses it as INVALID
        return None


def _message(message: object, fields: object) -> tuple[str, bytes]:
    if isinstance(message, str):
        return message, encode(fields)
    if fields is None and is_record(message.__class__):
        return name_of(message.__class__), encode(message)
    raise TypeError("give the message as a dataclass instance, or as its name followed by its fields")


def _outcome(body: Body, key: str, attempts: int) -> Outcome:
    at = body.get("accepted_at")
    accepted_at = datetime.fromisoformat(at) if isinstance(at, str) else None
    replayed, not_compared = body["replayed"] is True, body.get("not_compared") is True
    return Outcome(body.get("reply"), replayed, integer(body, "version"), accepted_at, key, attempts, not_compared)


def submit(
    kind: str,
    id: str,
    command: object,
    fields: object,
    key: str | uuid.UUID | None,
    issued_at: datetime,
    if_version: int | None,
) -> Request[Outcome]:
    name, body = _message(command, fields)
    used = key_of(key)
    path = _path(kind, id, name, issued_at=format_time(issued_at), if_version=if_version)
    return Request(
        "POST",
        path,
        lambda b, n: _outcome(b, used, n),
        _key_header(used),
        body,
        used,
        issued_at,
        (f"{kind}/{id}", used),
        (kind, id),
    )


def ask(
    what: Literal["outcome", "cancel"], kind: str, id: str, command: str, key: str, issued_at: datetime | None
) -> Request[KeyOutcome]:
    def parse(body: Body, attempts: int) -> KeyOutcome:
        state = str(body["state"])
        if body["executed"] == "yes":
            return KeyOutcome(state, "yes", _outcome(body, key, attempts), None)
        error = stored_error(body) if body.get("rejected") else None
        if error:
            error.key = key
        return KeyOutcome(state, "no" if body["executed"] == "no" else "unknown", None, error)

    path = _path(kind, id, command, what, issued_at=format_time(issued_at) if issued_at else None)
    method = "GET" if what == "outcome" else "POST"
    return Request(method, path, parse, _key_header(key), subject=(f"{kind}/{id}", key), entity=(kind, id))


def _reply(body: Body, name: str) -> Reply:
    exists = body.get("exists")
    return Reply(body[name], integer(body, "version"), exists if isinstance(exists, bool) else None)


def read(kind: str, id: str, min_version: int | None, stale: bool) -> Request[Reply]:
    path = _path(kind, id, min_version=min_version, stale=stale)
    subject, entity, waits = (f"{kind}/{id}", ""), None if stale else (kind, id), bool(min_version)
    return Request("GET", path, lambda b, _: _reply(b, "state"), subject=subject, entity=entity, waits=waits)


def query(kind: str, id: str, query: object, fields: object, min_version: int | None, stale: bool) -> Request[Reply]:
    name, body = _message(query, fields)
    path = _path(kind, id, name, "query", min_version=min_version, stale=stale)
    subject, entity, waits = (f"{kind}/{id}", ""), None if stale else (kind, id), bool(min_version)
    return Request("POST", path, lambda b, _: _reply(b, "reply"), {}, body, subject=subject, entity=entity, waits=waits)


def _selection(s: Selection) -> dict[str, str | int | None]:
    return {
        "prefix": s.prefix,
        "index": s.index,
        "value": s.value,
        "from": s.start,
        "to": s.end,
        "deleted": s.deleted,
        "stale": s.stale,
    }


def _entities(items: Json) -> list[Entity]:
    if not isinstance(items, list):
        raise TypeError("entities is not a list")
    return [_entity(item) for item in items if isinstance(item, dict)]


def _entity(e: Body) -> Entity:
    index_value = str(e["index_value"]) if "index_value" in e else None
    return Entity(str(e["id"]), integer(e, "version"), e.get("state"), e.get("deleted") is True, index_value)


def page(kind: str, where: Selection, states: bool, size: int, token: str | None) -> Request[tuple[list[Entity], str]]:
    path = _path(kind, suffix="", states=states, page_size=size, page_token=token, **_selection(where))
    return Request("GET", path, lambda b, _: (_entities(b["entities"]), str(b.get("next_page_token", ""))))


def journal(
    kind: str, id: str, name: str, cursor: str | None, from_sequence: int | None, size: int | None
) -> Request[JournalPage[Json]]:
    """Reads a page of a journal, whose events stay encoded."""

    def entry(e: Body) -> JournalEntry[Json]:
        sequence, version = int(str(e["sequence"])), int(str(e["version"]))
        return JournalEntry(e["event"], sequence, datetime.fromisoformat(str(e["time"])), version, str(e["cursor"]))

    def parse(body: Body, _: int) -> JournalPage[Json]:
        entries = [entry(e) for e in cast(list[Json], body["entries"]) if isinstance(e, dict)]
        first, last = int(str(body["first_sequence"])), int(str(body["last_sequence"]))
        return JournalPage(entries, str(body["cursor"]), first, last)

    start = None if cursor else from_sequence
    path = _path(kind, suffix=":journal", id=id, journal=name, cursor=cursor, from_sequence=start, page_size=size)
    return typed(Request("GET", path, parse))


def decode_page[T](event: type[T], page: JournalPage[Json]) -> JournalPage[T]:
    entries = [JournalEntry(decode(event, e.event), e.sequence, e.time, e.version, e.cursor) for e in page.entries]
    return JournalPage(entries, page.cursor, page.first, page.last)


def count(kind: str, where: Selection) -> Request[int]:
    return Request("GET", _path(kind, suffix=":count", **_selection(where)), lambda b, _: int(str(b["count"])))


def _changes(body: Body, _: int) -> Changes:
    return Changes(_entities(body["entities"]), str(body["cursor"]), body["caught_up"] is True)


class Watch:
    """The position of a change stream, and the attempts to reopen it there."""

    def __init__(
        self, cluster: Cluster, kind: str, id: str | None, cursor: str | None, existing: bool, timeout: float
    ) -> None:
        self._cluster, self._timeout = cluster, timeout
        self._kind, self._id, self._existing = kind, id, existing
        self.call = self._call_from(cursor)
        self._batches = 0  # of the current connection

    def _call_from(self, cursor: str | None) -> Call[Changes]:
        path = _path(self._kind, suffix=":watch", id=self._id, cursor=cursor, existing=self._existing and not cursor)
        return Call(self._cluster, Request("GET", path, _changes), self._timeout)

    def authorize(self) -> Iterator[float]:
        """Yields pauses until the next connection has its bearer token."""
        self._batches = 0
        return self.call.authorize()

    def on_line(self, line: bytes) -> Changes | Response | None:
        """Parses a line of server-sent events. A Response is the error that ends the stream."""
        if not (line.startswith(b"data: ") and line.endswith(b"\n")):
            return None
        data = line.removeprefix(b"data: ")
        body = parse_object(data)
        if body and "reason" in body:
            return Response(503, None, json.dumps({**body, "executed": "no"}).encode())
        result = self.call.result(Response(200, None, data))
        return result[0] if result else Response(200, None, b"")

    def advance(self, changes: Changes) -> bool:
        """Records that the caller has handled a batch, and restarts the timeout.

        It returns False if a new token should replace the connection. That waits for more than the first, empty batch,
        so that frequent renewals cannot starve a slow caller.
        """
        token = self.call.token
        self.call = self._call_from(changes.cursor)
        self.call.token = token
        self._batches += 1
        return self._batches == 1 or self._cluster.tokens.latest() == token
