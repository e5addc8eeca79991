"""A worker's connection to one node: the HTTP upgrade, and the frames that follow it."""

import io
import json
import re
import socket
import ssl
import struct
import threading
from collections.abc import Mapping
from contextlib import closing, suppress
from typing import IO, TYPE_CHECKING, Literal, NamedTuple, TypedDict, cast

from . import _dial as dial
from . import _protocol as wire
from ._checks import amounts
from ._retry import Node, log, parse_object
from ._tls import context_of

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

_SIZES = struct.Struct(">II")
_MAX_FRAME, _MAX_HEADER, _MAX_COMMAS = 32 << 20, 4 << 20, 1 << 18
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"')
_MAX_SILENCE = 15.0
_CONNECT_PATIENCE = 5.0
_SPANS = frozenset(("data", "state", "key", "from", "to", "body"))


class Frame(TypedDict, total=False):
    type: str
    node: str
    nodes: list[dict[str, str]]
    current: bool
    tasks: list[wire.Task]
    call: wire.Call
    number: int
    ticket: str
    fence: int
    done: list[int]
    reports: bool
    renewals: bool
    forget: bool
    announce: bool
    reason: str


class _Oversized(ValueError):
    """A frame exceeds a limit of the protocol."""


def read_frame(reader: IO[bytes]) -> dict[str, object]:
    def read(size: int) -> bytes:
        data = reader.read(size)
        if len(data) < size:
            raise ConnectionError("the node closed the connection")
        return data

    header_size, data_size = _SIZES.unpack(read(_SIZES.size))
    if header_size + data_size > _MAX_FRAME:
        raise ValueError("the node sent an oversized frame")
    header, data = read(header_size), read(data_size)

    def resolve(fields: dict[str, object]) -> dict[str, object]:
        for name in _SPANS.intersection(fields):
            if isinstance(span := fields[name], list):
                start, end = span[0], span[0] + span[1]
                fields[name] = data[start:end]
        return fields

    return cast(dict[str, object], json.loads(header, object_hook=resolve))


def encode_frame(frame: Mapping[str, object]) -> bytes:
    """Returns the bytes of a frame. It raises ValueError or TypeError if a node would refuse them."""
    data = bytearray()

    def span(payload: bytes) -> tuple[int, int]:
        data.extend(payload)
        return len(data) - len(payload), len(payload)

    header = json.dumps(frame, default=span, separators=(",", ":"), allow_nan=False).encode()
    if len(header) > _MAX_HEADER or len(header) + len(data) > _MAX_FRAME:
        raise _Oversized("it exceeds the limit of a frame, which is 32 MiB, and 4 MiB for its header")
    if header.count(b",") > _MAX_COMMAS and _STRING.sub(b"", header).count(b",") > _MAX_COMMAS:
        raise _Oversized(f"it exceeds the limit of a frame, which is {_MAX_COMMAS} values")
    return _SIZES.pack(len(header), len(data)) + header + data


def encode_results(results: list[list[wire.Result]], may_skip: bool, seconds: float = 0) -> bytes:
    """Returns a frame of results. If they do not fit, it has only the first, which fails if it alone does not."""
    with suppress(ValueError, TypeError):
        return encode_frame({"type": "results", "results": results, "took": max(1, round(seconds * 1e6))})
    later: wire.Result = {"not_yet": {"pause": 0, "reason": "WORKER", "message": "other results filled the frame"}}
    others = [[] if may_skip else [later]] * (len(results) - 1)
    try:
        return encode_frame({"type": "results", "results": [results[0][:1], *others]})
    except (ValueError, TypeError) as error:
        log.error("writ: the result of a handler cannot be sent: %s", error)
        failed: wire.Result = {"error": f"its result cannot be sent: {error}"}
        if isinstance(error, _Oversized):
            failed["too_large"] = amounts(results[0][0])
        return encode_frame({"type": "results", "results": [[failed], *others]})


class _TlsStream(io.RawIOBase):
    """Holds a lock while it reads, but not while it waits. OpenSSL cannot read and write in two threads at once.

    The socket stays non-blocking. That saves system calls, each of which makes the threads of a busy worker switch.
    """

    def __init__(self, tls: socket.socket, lock: threading.Lock) -> None:
        self._tls, self._lock = tls, lock
        tls.settimeout(0)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        while True:
            with self._lock, suppress(ssl.SSLWantReadError):
                return self._tls.recv_into(buffer)
            dial.await_node(self._tls, _MAX_SILENCE)

    def sendall(self, data: bytes) -> None:
        """The caller holds the lock."""
        dial.send_all(self._tls, data, _MAX_SILENCE)


class _Connection(NamedTuple):
    sock: socket.socket
    peer: dial.Peer

    def close(self) -> None:
        self.sock.close()


def _connect(node: Node, server_name: str) -> _Connection:
    """Makes another attempt whenever the earlier ones are slow, so that a node that has moved is found."""
    tls = context_of(node.tls) if node.tls else None
    openings: dial.Openings[_Connection] = dial.Openings()

    def connect() -> _Connection:
        return _Connection(*dial.connect_node(node.host, node.port, tls, server_name))

    with closing(openings):
        for _ in range(int(dial.CONNECT_TIMEOUT / _CONNECT_PATIENCE) - 1):
            with suppress(TimeoutError):
                return openings.open(connect, _CONNECT_PATIENCE)
        return openings.open(connect, _CONNECT_PATIENCE)


class Link:
    """Its methods raise OSError or ValueError, after which the connection is useless. Any thread may send."""

    def __init__(self, node: Node, server_name: str) -> None:
        self._node, self.server_name = node, server_name
        self.takes_calls = True  # false once the worker is stopping
        self.token = ""  # the one with which the worker has connected
        self.closed = False
        self.report_due = threading.Event()  # wakes the thread that reports the worker's state
        self.reporting = threading.Lock()  # held from the reading of that state until it is reported
        self.reported: dict[object, Mapping[str, object]] = {}  # the latest report of each type
        self._socket, self._peer = _connect(node, server_name)
        self._socket.settimeout(_MAX_SILENCE)
        self._lock = threading.Lock()
        stream = _TlsStream(self._socket, self._lock) if node.tls else None
        self._reader = io.BufferedReader(stream) if stream else self._socket.makefile("rb")
        self._writer = stream or self._socket

    def close(self) -> None:
        self.closed = True
        self.report_due.set()
        self._reader.close()
        with self._lock:
            self._socket.close()

    def upgrade(self, query: str, headers: Mapping[str, str]) -> None:
        node = self._node
        host = f"[{node.host}]" if ":" in node.host else node.host
        fields = {**headers, "Host": f"{host}:{node.port}", "Connection": "Upgrade", "Upgrade": "writ-worker/1"}
        lines = [f"GET {node.prefix}/worker?{query} HTTP/1.1", *(f"{k}: {v}" for k, v in fields.items()), "", ""]
        dial.suspect(self._peer, after=_CONNECT_PATIENCE)  # a frozen node still accepts connections
        self.send("\r\n".join(lines).encode())
        status, length = self._reader.readline(4096).decode("latin-1").strip().partition(" ")[2], 0
        dial.acquit(self._peer)
        while line := self._reader.readline(4096).strip().lower():
            if line.startswith(b"content-length:"):
                length = int(line.partition(b":")[2])
        if not status.startswith("101"):
            body = self._reader.read(max(0, min(length, 4096)))
            detail = (parse_object(body) or {}).get("detail") or body.decode(errors="replace").strip()
            raise ConnectionError(f"the node answered {status or 'nothing'}: {detail}")

    def receive(self) -> Frame:
        return cast(Frame, read_frame(self._reader))

    def send(self, frame: bytes) -> None:
        with self._lock:
            self._writer.sendall(frame)

    def report(self, frame: Mapping[str, object]) -> None:
        """Sends a frame, unless it equals the latest of its type. The caller holds reporting."""
        if self.reported.get(frame["type"]) != frame:
            self.send(encode_frame(frame))
            self.reported[frame["type"]] = frame

    def signal(self, type: Literal["pong", "started", "leave"]) -> None:
        self.send(encode_frame({"type": type}))
