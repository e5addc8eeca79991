"""The blocking connections of Client, and the lookups of routes that both clients make in threads."""

import os
import ssl
import threading
from collections.abc import Mapping
from contextlib import closing, suppress

from . import _dial as dial
from ._batch import Batch
from ._http import PIECE_BYTES, Parser, encode_request
from ._retry import MAX_IDLE, Call, Cluster, Node, Request, Response, TransportError, may_pass, parse_object
from ._tls import context_of
from ._token import authorization

IO_ERRORS = OSError, EOFError, ValueError

_ROUTES = Request("GET", "/v1/:routes", lambda *_: None)
_LOOKUP_TIMEOUT = 5.0


class Connection:
    """A connection to one node, for one request at a time. Each timeout limits one wait for the node.

    The socket stays non-blocking. That saves system calls, each of which makes the threads of a busy program switch.
    """

    def __init__(self, node: Node) -> None:
        self.node = node
        self.parser = Parser()
        tls = context_of(node.tls) if node.tls else None
        self._socket, self.peer = dial.connect_node(node.host, node.port, tls, node.host)
        self._socket.settimeout(0)

    @classmethod
    def open[T](cls, openings: dial.Openings[Connection], call: Call[T], node: Node, timeout: float) -> Connection:
        """Connects to a node, unless a slow connection of the call's earlier attempts is ready first."""
        try:
            connection = openings.open(lambda: cls(node), timeout)
        except OSError as error:
            raise TransportError(error, sent=False) from error
        call.connected_to(connection.node)
        return connection

    def close(self) -> None:
        self._socket.close()

    def is_open(self) -> bool:
        """Checks an idle connection. Sending on one that the node has closed would leave the outcome unknown."""
        try:
            self._socket.recv(1)
        except BlockingIOError, ssl.SSLWantReadError:
            return True
        except OSError:
            pass
        return False

    def exchange[T](self, call: Call[T], timeout: float) -> Response:
        """Sends a request and reads its response."""
        self.send(call.outgoing, call.headers, timeout)
        parser = self.parser
        if isinstance(call, Batch) and call.has_lines(parser.status, parser.headers.get("content-type")):
            call.feed(parser.take_body())
            while not parser.is_complete:
                self._receive(call.limit())
                call.feed(parser.take_body())
        return self.read(timeout)

    def send[T](self, request: Request[T] | Request[None], headers: Mapping[str, str], timeout: float) -> None:
        """Sends a request, and reads the status and the headers of its response."""
        self.parser = Parser()
        try:
            dial.send_all(self._socket, encode_request(self.node, request, headers), timeout)
            dial.await_node(self._socket, timeout)
            while not self.parser.status:
                self._receive(timeout)
        except (*IO_ERRORS, TransportError) as error:
            dial.suspect(self.peer)
            raise TransportError(error, sent=True) from error

    def read(self, timeout: float) -> Response:
        """Reads the whole body."""
        while not self.parser.is_complete:
            self._receive(timeout)
        return self.parser.response()

    def readline(self, timeout: float) -> bytes:
        """Reads the next line of the body. Its end is an error."""
        try:
            while not (line := self.parser.take_line()):
                self._receive(timeout)
        except EOFError as error:
            raise TransportError(error, sent=True) from error
        return line

    def _receive(self, timeout: float) -> None:
        try:
            while True:
                try:
                    return self.parser.feed(self._socket.recv(PIECE_BYTES))
                except (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError) as error:
                    dial.await_node(self._socket, timeout, writing=isinstance(error, ssl.SSLWantWriteError))
        except IO_ERRORS as error:
            raise TransportError(error, sent=True) from error


class Pool:
    """Keeps idle connections for reuse."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._idle: dict[Node, list[Connection]] = {}
        self._pid = os.getpid()

    def _leave_parent(self) -> None:
        """Drops the connections that a fork has inherited. Both processes would read each other's responses."""
        if self._pid != os.getpid():
            inherited, self._lock = self._idle, threading.Lock()  # another thread may have held the lock
            self._idle, self._pid = {}, os.getpid()
            _close_all(inherited)

    def take(self, node: Node) -> Connection | None:
        self._leave_parent()
        while connection := self._pop(node):
            if connection.is_open():  # without the lock, because other threads run during a system call
                return connection
            connection.close()
        return None

    def _pop(self, node: Node) -> Connection | None:
        with self._lock:
            idle = self._idle.get(node)
            return idle.pop() if idle else None

    def put(self, connection: Connection) -> None:
        with self._lock:
            idle = self._idle.setdefault(connection.node, [])
            if connection.parser.leaves_connection_usable and len(idle) < MAX_IDLE:
                idle.append(connection)
                return
        connection.close()

    def discard(self, node: Node) -> None:
        with self._lock:
            idle = self._idle.pop(node, [])
        _close_all({node: idle})

    def close(self) -> None:
        self._leave_parent()
        with self._lock:
            idle, self._idle = self._idle, {}
        _close_all(idle)


def _close_all(idle: dict[Node, list[Connection]]) -> None:
    for connections in idle.values():
        for connection in connections:
            connection.close()


def refresh_routes(cluster: Cluster) -> None:
    """Starts the lookups that are due. No call waits for them, or fails with them."""
    for index in cluster.routes.due_lookups():
        with suppress(RuntimeError):  # the interpreter is exiting, or has too many threads
            threading.Thread(target=_look_up, args=(cluster, index), daemon=True).start()


def _look_up(cluster: Cluster, index: int) -> None:
    with suppress(*IO_ERRORS, TransportError), closing(Connection(cluster.nodes[index])) as connection:
        connection.send(_ROUTES, cluster.headers | authorization(cluster.tokens.value), _LOOKUP_TIMEOUT)
        response = connection.read(_LOOKUP_TIMEOUT)
        if response.status != 401 and not may_pass(response.status):
            return cluster.routes.learn(index, parse_object(response.body) or {})
    cluster.routes.lookup_failed(index)
