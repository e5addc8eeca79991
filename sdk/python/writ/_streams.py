"""The connections of AsyncClient."""

import asyncio
import os
from collections.abc import AsyncGenerator, Awaitable

from . import _dial as dial
from ._batch import Batch
from ._http import PIECE_BYTES, Parser, encode_request
from ._retry import MAX_IDLE, Call, Node, Response, TransportError
from ._tls import context_of


async def within[T](timeout: float, operation: Awaitable[T], sent: bool = True) -> T:
    """Awaits I/O, and turns its failures and malformed responses into a TransportError."""
    try:
        return await asyncio.wait_for(operation, timeout)
    except (TimeoutError, OSError, EOFError, ValueError) as error:
        raise TransportError(error, sent) from error


class Connection:
    """A connection to one node, for one request at a time."""

    def __init__(self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.node = node
        self.parser = Parser()
        self.peer: dial.Peer = writer.get_extra_info("peername")
        self._reader, self._writer = reader, writer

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
        return not closed and self.parser.leaves_connection_usable

    async def exchange[T](self, call: Call[T], timeout: float) -> Response:
        """Sends a request and reads its response. A batch may take longer than the timeout, while lines arrive."""
        if not isinstance(call, Batch):
            return await within(timeout, self._exchange(call))
        await within(timeout, self.send(call))
        parser = self.parser
        if call.has_lines(parser.status, parser.headers.get("content-type")):
            call.feed(parser.take_body())
            while not parser.is_complete:
                await within(call.limit(), self._receive())
                call.feed(parser.take_body())
        return await within(call.limit(), self.read())

    async def _exchange[T](self, call: Call[T]) -> Response:
        await self.send(call)
        return await self.read()

    async def send[T](self, call: Call[T]) -> None:
        """Sends a request, and reads the status and the headers of its response."""
        self.parser = Parser()
        self._writer.write(encode_request(self.node, call.outgoing, call.headers))
        await self._writer.drain()
        while not self.parser.status:
            await self._receive()

    async def read(self) -> Response:
        """Reads the whole body."""
        while not self.parser.is_complete:
            await self._receive()
        return self.parser.response()

    async def readline(self) -> bytes:
        """Reads the next line of the body, and raises EOFError after the last one."""
        while not (line := self.parser.take_line()):
            await self._receive()
        return line

    async def _receive(self) -> None:
        self.parser.feed(await self._reader.read(PIECE_BYTES))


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
