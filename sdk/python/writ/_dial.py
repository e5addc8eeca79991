"""Opens TCP connections. It races the addresses of a name, and lets a slow attempt continue while the next one runs.

It takes no lock. At worst, two threads look up the same name.
"""

import asyncio
import functools
import ipaddress
import itertools
import os
import select
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Callable
from concurrent import futures
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from typing import NamedTuple, Protocol

# The limit of a lookup or a handshake. It outlasts two name servers that are down.
CONNECT_TIMEOUT = 15.0
# How long one address is tried before the next joins the race, as in RFC 8305.
_ADDRESS_DELAY = 0.25
# How long a lookup of a node may take before the previous answer is used.
_FRESH_WAIT = 0.1
# How long an address that has not answered is tried last.
_SUSPECT_SECONDS = 30.0
_MAX_REMEMBERED = 4096


class Closable(Protocol):
    def close(self) -> None: ...


Peer = tuple[str, int] | tuple[str, int, int, int] | tuple[int, bytes]


class Address(NamedTuple):
    family: socket.AddressFamily
    peer: Peer


class _Lookup(NamedTuple):
    began: float
    previous: list[Address] | None
    result: Future[list[Address]]

    def patience(self) -> float:
        return CONNECT_TIMEOUT if self.previous is None else max(0.0, self.began + _FRESH_WAIT - time.monotonic())

    def answer(self) -> list[Address]:
        if self.result.done():
            return self.result.result()
        if self.previous is None:
            raise TimeoutError("no answer from the name servers")
        return self.previous


_lookups: dict[tuple[str, int], _Lookup] = {}  # the latest of each node
_suspects: dict[Peer, float] = {}  # with the time from which each is suspect


def in_thread[T](work: Callable[[], T]) -> Future[T]:
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        threading.Thread(target=run, daemon=True).start()
    except RuntimeError:  # the interpreter is exiting
        run()
    return future


def resolve(host: str, port: int) -> list[Address]:
    found = socket.getaddrinfo(host, port, 0, socket.SOCK_STREAM)
    return [Address(family, peer) for family, _, _, _, peer in found]


def _is_literal(host: str) -> bool:
    with suppress(ValueError):
        return bool(ipaddress.ip_address(host))
    return False


def _begin_lookup(host: str, port: int) -> _Lookup:
    """Returns the running lookup of a node, and starts one if there is none."""
    last = _lookups.get((host, port))
    if last and not last.result.done():
        return last
    previous = last.result.result() if last and not last.result.exception() else None

    def look_up() -> list[Address]:
        try:
            return resolve(host, port)
        except socket.gaierror as error:
            if previous is None or error.errno == socket.EAI_NONAME:
                raise
            return previous

    if len(_lookups) >= _MAX_REMEMBERED:
        _lookups.clear()
    lookup = _lookups[host, port] = _Lookup(time.monotonic(), previous, in_thread(look_up))
    return lookup


def _resolve_node(host: str, port: int) -> list[Address]:
    """Is like resolve, but the previous answer stands in for a slow or failed one, so that a failover need not wait.

    Do not use it for other servers, at whose former address a deposed primary may answer.
    """
    if _is_literal(host):
        return resolve(host, port)
    lookup = _begin_lookup(host, port)
    futures.wait([lookup.result], lookup.patience())
    return lookup.answer()


async def resolve_node_async(host: str, port: int) -> list[Address]:
    if _is_literal(host):
        return resolve(host, port)
    lookup = _begin_lookup(host, port)
    result = asyncio.wrap_future(lookup.result)
    try:
        await asyncio.wait([result], timeout=lookup.patience())
    finally:
        if not result.cancel():
            result.exception()  # or asyncio would log it
    return lookup.answer()


def suspect(peer: Peer, after: float = 0) -> None:
    """Makes new connections try an address last, unless it is acquitted within the given time."""
    if len(_suspects) >= _MAX_REMEMBERED:
        _suspects.clear()
    if not after or not _suspect_since(peer):
        _suspects[peer] = time.monotonic() + after


def acquit(peer: Peer) -> None:
    _suspects.pop(peer, None)


def _suspect_since(peer: Peer) -> float:
    since = _suspects.get(peer, 0.0)
    return since if 0 <= time.monotonic() - since < _SUSPECT_SECONDS else 0.0


def _in_order(addresses: list[Address]) -> list[Address]:
    """Alternates between the families, and puts the suspects last."""
    preferred = [a for a in addresses if a.family == addresses[0].family]
    other = [a for a in addresses if a.family != addresses[0].family]
    mixed = [a for pair in itertools.zip_longest(preferred, other) for a in pair if a]
    return sorted(mixed, key=lambda a: _suspect_since(a.peer))


def _new_socket(address: Address) -> socket.socket:
    sock = socket.socket(address.family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    sock.setblocking(False)
    suspect(address.peer, after=_ADDRESS_DELAY)
    return sock


def race(addresses: list[Address], timeout: float) -> tuple[socket.socket, Peer]:
    """Returns the first connection that succeeds. The caller acquits its peer once the server has answered."""
    waiting, deadline = _in_order(addresses), time.monotonic() + timeout
    failure: OSError = TimeoutError("timed out")
    with selectors.DefaultSelector() as selector, ExitStack() as opened:
        while (waiting or selector.get_map()) and (left := deadline - time.monotonic()) > 0:
            if waiting:
                address = waiting.pop(0)
                try:
                    sock = opened.enter_context(_new_socket(address))
                    with suppress(BlockingIOError):
                        sock.connect(address.peer)
                    selector.register(sock, selectors.EVENT_WRITE, (sock, address.peer))
                except OSError as error:
                    failure = error
                    continue
            for key, _ in selector.select(min(left, _ADDRESS_DELAY) if waiting else left):
                sock, peer = key.data
                selector.unregister(sock)
                if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    failure = OSError(code, os.strerror(code))
                    continue
                winner = socket.socket(sock.family, sock.type, sock.proto, sock.detach())
                winner.settimeout(timeout)
                return winner, peer
        if selector.get_map():
            failure = TimeoutError("timed out")
    raise failure


def connect_node(host: str, port: int, tls: ssl.SSLContext | None, server_name: str) -> tuple[socket.socket, Peer]:
    sock, peer = race(_resolve_node(host, port), CONNECT_TIMEOUT)
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock = tls.wrap_socket(sock, server_hostname=server_name) if tls else sock
    except BaseException:
        sock.close()
        raise
    acquit(peer)
    return sock, peer


async def race_async(addresses: list[Address]) -> tuple[socket.socket, Peer]:
    async def connect(address: Address) -> socket.socket:
        sock = _new_socket(address)
        try:
            await asyncio.get_running_loop().sock_connect(sock, address.peer)
        except BaseException:
            sock.close()
            raise
        return sock

    waiting = _in_order(addresses)
    running: dict[asyncio.Task[socket.socket], Peer] = {}
    failure: BaseException = OSError("the name has no address")
    try:
        while waiting or running:
            if waiting:
                address = waiting.pop(0)
                running[asyncio.ensure_future(connect(address))] = address.peer
            delay = _ADDRESS_DELAY if waiting else None
            done, _ = await asyncio.wait(running, timeout=delay, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                peer = running.pop(task)
                if not (error := task.exception()):
                    return task.result(), peer
                failure = error
        raise failure
    finally:
        for task in running:
            _abandon(task)


def _abandon[C: Closable](attempt: Future[C] | asyncio.Task[C]) -> None:
    def discard(_: object) -> None:
        if not attempt.cancelled() and not attempt.exception():
            attempt.result().close()

    attempt.cancel()
    attempt.add_done_callback(discard)


def is_ready(sock: socket.socket, seconds: float, writing: bool = False) -> bool:
    """Waits until a socket can be read or written, or has failed. Unlike a selector, it takes one system call."""
    if not hasattr(select, "poll"):
        return any(select.select([] if writing else [sock], [sock] if writing else [], [], seconds))
    poll = select.poll()  # select cannot take a descriptor above 1023
    poll.register(sock, select.POLLOUT if writing else select.POLLIN)
    return bool(poll.poll(seconds * 1000))


def await_node(sock: socket.socket, seconds: float, writing: bool = False) -> None:
    """Is like is_ready, but raises TimeoutError."""
    if not is_ready(sock, seconds, writing):
        raise TimeoutError("the node is silent")


def send_all(sock: socket.socket, data: bytes, seconds: float) -> None:
    """Writes to a non-blocking socket. seconds limits each wait."""
    rest = memoryview(data)
    while rest:
        try:
            sent = sock.send(rest)
        except (BlockingIOError, ssl.SSLWantWriteError, ssl.SSLWantReadError) as error:
            await_node(sock, seconds, writing=not isinstance(error, ssl.SSLWantReadError))
        else:
            rest = rest[sent:]


def clear_tls_errors() -> None:
    """Empties this thread's queue of OpenSSL's errors, which a handshake in the thread would do.

    Python can leave a broken pipe there, and then report it for every read from another connection.
    See https://github.com/python/cpython/issues/148594. Loading a damaged certificate is a way to call ERR_clear_error
    that keeps the interpreter lock, so that it makes no threads switch.
    """
    with suppress(ssl.SSLError):
        _blank_context().load_verify_locations(cadata=b"\0")


@functools.cache
def _blank_context() -> ssl.SSLContext:
    return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)


class Openings[C: Closable]:
    """The connections that one call is opening. One that is slow continues while the call tries the next node."""

    def __init__(self) -> None:
        self._threads: set[Future[C]] = set()
        self._tasks: set[asyncio.Task[C]] = set()

    def open(self, connect: Callable[[], C], timeout: float) -> C:
        """Calls connect in a thread. Returns its connection, or an earlier one that is ready first."""
        newest, deadline = in_thread(connect), time.monotonic() + timeout
        self._threads.add(newest)
        clear_tls_errors()
        while done := futures.wait(self._threads, deadline - time.monotonic(), futures.FIRST_COMPLETED).done:
            self._threads.remove(attempt := done.pop())
            if attempt is newest or not attempt.exception():
                return self._take(attempt.result())
        raise TimeoutError("timed out")

    async def open_async(self, newest: asyncio.Task[C], timeout: float) -> C:
        deadline = time.monotonic() + timeout
        self._tasks.add(newest)
        while True:
            left = deadline - time.monotonic()
            done, _ = await asyncio.wait(self._tasks, timeout=left, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                raise TimeoutError("timed out")
            self._tasks.remove(attempt := done.pop())
            if attempt is newest or not attempt.exception():
                return self._take(attempt.result())

    def _take(self, connection: C) -> C:
        self.close()
        return connection

    def close(self) -> None:
        while self._threads:
            _abandon(self._threads.pop())
        while self._tasks:
            _abandon(self._tasks.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_lookups.clear)  # their threads are gone
