"""Keeps the idle connections of send_http.

It takes no lock, because the garbage collector can close a response at any time. Whoever pops a socket owns it.
"""

import os
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from http.client import HTTPResponse

_MAX_IDLE = 256
# Many servers close an idle connection after five seconds. A request that crosses that close would be in doubt.
_IDLE_SECONDS = 4.0

_idle: dict[socket.socket, tuple[object, float]] = {}  # the destination and the expiry of each, oldest first
_sweepers: dict[int, threading.Thread] = {}  # by process


class Response(HTTPResponse):
    """A response that gives up its connection when it has been read or closed."""

    release: Callable[[bool], None] | None = None
    """Is called once, with whether the connection can take another request."""

    def read(self, amt: int | None = None) -> bytes:
        try:
            data = super().read(amt)
        except BaseException:
            self._release(False)
            raise
        if self.isclosed():
            self._release(not self.length)
        return data

    def close(self) -> None:
        super().close()
        self._release(self.length == 0 and not self.chunked)

    def _release(self, complete: bool) -> None:
        release, self.release = self.release, None
        if release:
            release(complete and not self.will_close and self.status >= 200)


def take(destination: object) -> socket.socket | None:
    """Returns an open connection, if there is one."""
    if os.getpid() not in _sweepers:
        sweeper = threading.Thread(target=_sweep, daemon=True)
        if _sweepers.setdefault(os.getpid(), sweeper) is sweeper:
            sweeper.start()
    for sock, (its_destination, expiry) in reversed(_idle.copy().items()):
        if its_destination == destination and _idle.pop(sock, None) is not None:
            if time.monotonic() < expiry and _is_silent(sock):
                return sock
            sock.close()
    return None


def put(destination: object, sock: socket.socket, reusable: bool) -> None:
    if reusable and len(_idle) < _MAX_IDLE:
        _idle[sock] = destination, time.monotonic() + _IDLE_SECONDS
    else:
        sock.close()


def _is_silent(sock: socket.socket) -> bool:
    """Reports whether the server has neither closed an idle connection nor sent anything on it."""
    if sock.fileno() < 0 or isinstance(sock, ssl.SSLSocket) and sock.pending():
        return False
    if not hasattr(select, "poll"):
        return not select.select([sock], [], [], 0)[0]
    poll = select.poll()  # select cannot take a descriptor above 1023
    poll.register(sock, select.POLLIN)
    return not poll.poll(0)


def _close_expired(now: float) -> None:
    for sock, (_, expiry) in _idle.copy().items():
        if expiry <= now and _idle.pop(sock, None) is not None:
            sock.close()


def _sweep() -> None:
    while True:
        time.sleep(1)
        _close_expired(time.monotonic())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: _close_expired(float("inf")))
