"""The part of HTTP/1.1 that AsyncClient needs. The standard library has no client for asyncio."""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable

from . import _dial as dial
from ._batch import Batch
from ._retry import MAX_IDLE, Call, Node, Response, TransportError
from ._tls import context_of

_PIECE_BYTES = 1 << 16


async def within[T](timeout: float, operation: Awaitable[T], sent: bool = True) -> T:
    """Awaits I/O, and turns its failures and malformed responses into a TransportError."""
    try:
        return await asyncio.wait_for(operation, timeout)
    except (TimeoutError, OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
        raise TransportError(error, sent) from error


class Connection:
    """A connection to one node, for one request at a time."""

    def __init__(self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.node = node
        self.status = 0
        self.peer: dial.Peer = writer.get_extra_info("peername")
        self._reader, self._writer = reader, writer
        self._headers: dict[str, str] = {}
        self._left: int | None = 0  # bytes of the body or chunk; None if the body ends with the connection
        self._chunked = False  # more chunks follow
        self._buffer = bytearray()

    @classmethod
    async def open[T](cls, openings: dial.Openings[Connection], call: Call[T], node: Node, wait: float) -> Connection:
        """Connects to a node, unless a slow connection of the call's earlier attempts is ready first."""
        try:
            connection = await openings.open_async(asyncio.ensure_future(cls._connect(node)), wait)
        except OSError as error:
            raise TransportError(error, sent=False) from error
        call.connected_to(connection.node)
        return connection

    @classmethod
    async def _connect(cls, node: Node) -> Connection:
        tls = context_of(node.tls) if node.tls else None
        addresses = await dial.resolve_node_async(node.host, node.port)
        sock, peer = await within(dial.CONNECT_TIMEOUT, dial.race_async(addresses), sent=False)
        streams = asyncio.open_connection(sock=sock, ssl=tls, server_hostname=node.host if tls else None)
        reader, writer = await within(dial.CONNECT_TIMEOUT, streams, sent=False)
        dial.acquit(peer)
        return cls(node, reader, writer)

    def close(self) -> None:
        self._writer.transport.abort()

    def reusable(self) -> bool:
        closed = self._reader.at_eof() or self._writer.is_closing()
        return not closed and self._left == 0 and self._headers.get("connection", "").lower() != "close"

    async def exchange[T](self, call: Call[T], timeout: float) -> Response:
        """Sends a request and reads its response. A batch may take longer than the timeout, while lines arrive."""
        if not isinstance(call, Batch):
            return await within(timeout, self._exchange(call))
        await within(timeout, self.send(call))
        if call.has_lines(self.status, self._headers.get("content-type")):
            while piece := await within(call.limit(), self._piece()):
                call.feed(piece)
        return await within(call.limit(), self.read())

    async def _exchange[T](self, call: Call[T]) -> Response:
        await self.send(call)
        return await self.read()

    async def send[T](self, call: Call[T]) -> None:
        """Sends a request, and reads the status and the headers of its response."""
        request, node = call.outgoing, self.node
        body = request.body or b""
        host = f"[{node.host}]" if ":" in node.host else node.host
        headers = {**call.headers, "Host": f"{host}:{node.port}", "Content-Length": str(len(body))}
        lines = [f"{request.method} {node.prefix}{request.path} HTTP/1.1", *(f"{k}: {v}" for k, v in headers.items())]
        self._writer.write("\r\n".join(lines).encode() + b"\r\n\r\n" + body)
        await self._writer.drain()

        status, *fields = (await self._reader.readuntil(b"\r\n\r\n")).decode("latin-1").strip().split("\r\n")
        self.status = int(status.partition(" ")[2][:3])
        self._headers = {k.lower(): v.strip() for k, _, v in (f.partition(":") for f in fields)}
        self._chunked = self._headers.get("transfer-encoding", "").lower() == "chunked"
        length = self._headers.get("content-length")
        self._left = 0 if self._chunked else None if length is None else int(length)

    async def read(self) -> Response:
        """Reads the whole body."""
        pieces = []
        while piece := await self._piece():
            pieces.append(piece)
        header = self._headers.get
        subject = header("writ-entity"), header("writ-key"), header("writ-tenant")
        return Response(self.status, header("retry-after"), b"".join(pieces), *subject)

    async def readline(self) -> bytes:
        """Reads the next line of the body, and raises EOFError after the last one."""
        searched = 0
        while (end := self._buffer.find(b"\n", searched) + 1) == 0:
            searched = len(self._buffer)
            piece = await self._piece()
            if not piece:
                raise EOFError("the stream has ended")
            self._buffer += piece
        line = bytes(self._buffer[:end])
        del self._buffer[:end]
        return line

    async def _piece(self) -> bytes:
        if self._left is None:
            return await self._reader.read(_PIECE_BYTES)
        if self._left == 0 and self._chunked:
            self._left = int((await self._reader.readline()).partition(b";")[0], 16)
            if self._left == 0:
                self._chunked = False
                while (await self._reader.readline()).strip():  # trailers
                    pass
        piece = await self._reader.readexactly(min(self._left, _PIECE_BYTES))
        self._left -= len(piece)
        if self._left == 0 and self._chunked:
            await self._reader.readexactly(len(b"\r\n"))
        return piece


class Pool:
    """Keeps idle connections for reuse."""

    def __init__(self) -> None:
        self._idle: dict[Node, list[Connection]] = {}

    def take(self, node: Node) -> Connection | None:
        while idle := self._idle.get(node):
            connection = idle.pop()
            if connection.reusable():
                return connection
            connection.close()
        return None

    def put(self, connection: Connection) -> None:
        idle = self._idle.setdefault(connection.node, [])
        if connection.reusable() and len(idle) < MAX_IDLE:
            idle.append(connection)
        else:
            connection.close()

    def discard(self, node: Node) -> None:
        for connection in self._idle.pop(node, []):
            connection.close()

    def close(self) -> None:
        for node in list(self._idle):
            self.discard(node)


class Pools:
    """Keeps a pool for each event loop and process, because a connection works only in the one that opened it."""

    def __init__(self) -> None:
        self._pools: dict[tuple[int, asyncio.AbstractEventLoop], tuple[Pool, AsyncGenerator[None]]] = {}

    async def of_running_loop(self) -> Pool:
        owner = os.getpid(), asyncio.get_running_loop()
        if owner not in self._pools:
            # A parent's pools stay while their loop is open. Closing one would change the selector that they share.
            for other in [key for key in list(self._pools) if key[1].is_closed()]:
                self._pools.pop(other, None)
            pool = Pool()
            self._pools[owner] = pool, _close_with_loop(pool)
            await anext(self._pools[owner][1])
        return self._pools[owner][0]


async def _close_with_loop(pool: Pool) -> AsyncGenerator[None]:
    """Closes a pool while that is still possible: a loop finishes its generators just before it closes."""
    pid = os.getpid()
    try:
        yield
    finally:
        if os.getpid() == pid:
            pool.close()
