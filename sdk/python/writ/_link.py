"""A worker's connection to one node: the HTTP upgrade, and the frames that follow it."""

import json
import socket
import struct
from collections.abc import Mapping
from typing import TypedDict, cast

from . import _protocol as wire
from ._retry import Node, parse_object

_SIZES = struct.Struct(">II")
_MAX_FRAME = 32 << 20
_MAX_SILENCE = 15.0
_SPANS = frozenset(("data", "state", "key", "from", "to", "body"))


class Frame(TypedDict, total=False):
    type: str
    node: str
    nodes: list[dict[str, str]]
    current: bool
    tasks: list[wire.Task]
    announce: bool
    reason: str


class Link:
    """Its methods raise OSError or ValueError, after which the connection is useless."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._socket = socket.create_connection((node.host, node.port), timeout=5)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if node.tls:
            self._socket = node.tls.wrap_socket(self._socket, server_hostname=node.host)
        self._socket.settimeout(_MAX_SILENCE)
        self._reader = self._socket.makefile("rb")

    def close(self) -> None:
        self._reader.close()
        self._socket.close()

    def upgrade(self, query: str, headers: Mapping[str, str]) -> None:
        node = self._node
        host = f"[{node.host}]" if ":" in node.host else node.host
        fields = {**headers, "Host": f"{host}:{node.port}", "Connection": "Upgrade", "Upgrade": "writ-worker/1"}
        lines = [f"GET {node.prefix}/worker?{query} HTTP/1.1", *(f"{k}: {v}" for k, v in fields.items()), "", ""]
        self._socket.sendall("\r\n".join(lines).encode())
        status, length = self._reader.readline(4096).decode("latin-1").strip().partition(" ")[2], 0
        while line := self._reader.readline(4096).strip().lower():
            if line.startswith(b"content-length:"):
                length = int(line.partition(b":")[2])
        if not status.startswith("101"):
            body = self._reader.read(max(0, min(length, 4096)))
            detail = (parse_object(body) or {}).get("detail") or body.decode(errors="replace").strip()
            raise ConnectionError(f"the node answered {status or 'nothing'}: {detail}")

    def receive(self) -> Frame:
        header_size, data_size = _SIZES.unpack(self._read(_SIZES.size))
        if header_size + data_size > _MAX_FRAME:
            raise ValueError("the node sent an oversized frame")
        header, data = self._read(header_size), self._read(data_size)

        def resolve(fields: dict[str, object]) -> dict[str, object]:
            for name in _SPANS.intersection(fields):
                if isinstance(span := fields[name], list):
                    start, end = span[0], span[0] + span[1]
                    fields[name] = data[start:end]
            return fields

        return cast(Frame, json.loads(header, object_hook=resolve))

    def send(self, frame: Mapping[str, object]) -> None:
        data = bytearray()

        def span(payload: bytes) -> tuple[int, int]:
            data.extend(payload)
            return len(data) - len(payload), len(payload)

        header = json.dumps(frame, default=span, separators=(",", ":")).encode()
        self._socket.sendall(_SIZES.pack(len(header), len(data)) + header + data)

    def _read(self, size: int) -> bytes:
        data = self._reader.read(size)
        if len(data) < size:
            raise ConnectionError("the node closed the connection")
        return data
