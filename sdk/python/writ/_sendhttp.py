"""Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply."""

import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from datetime import timedelta
from http.client import HTTPConnection, HTTPMessage, HTTPResponse, HTTPSConnection
from threading import Event
from typing import IO, cast
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import HTTPHandler, HTTPRedirectHandler, HTTPSHandler, Request, build_opener

from ._context import NotYet

# The wait for a connection must end before the sink's timeout, which puts a call in doubt.
_CONNECT_TIMEOUT = 10.0

# The names of the headers that may hold a secret.
_CREDENTIAL = re.compile(
    "(?!.*idempoten).*(auth|cookie|credential|key|password|referer|secret|session|signature|token)"
)

# Each running call has an event, which is set when it follows a 302 or 303.
_current: ContextVar[Event] = ContextVar("redirected")
_running: set[Event] = set()


@contextmanager
def watch_redirects() -> Iterator[Event]:
    """Yields an event that is set once the call in the block may have followed a 302 or 303."""
    redirected = Event()
    token = _current.set(redirected)
    _running.add(redirected)
    try:
        yield redirected
    finally:
        _running.discard(redirected)
        _current.reset(token)


def _note_redirect() -> None:
    own = _current.get(None)
    # A thread that the function has started lacks its context, so it may work for any call.
    for redirected in [own] if own and own in _running else _running.copy():
        redirected.set()


class _Redirects(HTTPRedirectHandler):
    """Follows the redirects of one request."""

    def __init__(self, first: Request) -> None:
        self._host = urlsplit(first.full_url).hostname

    def redirect_request(
        self, req: Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> Request | None:
        if code == 301 and req.get_method() not in ("GET", "HEAD"):  # urllib would make it a GET
            raise HTTPError(req.full_url, code, msg, headers, fp)
        following = super().redirect_request(req, fp, code, msg, headers, newurl)
        if code in (302, 303):  # receivers also send these after the request has taken effect
            _note_redirect()
        if following and not f".{urlsplit(newurl).hostname}".endswith(f".{self._host}"):
            following.headers = {k: v for k, v in following.headers.items() if not _CREDENTIAL.match(k.lower())}
        return following


def send_http(request: Request, *, timeout: float, context: ssl.SSLContext | None = None) -> HTTPResponse:
    """Works like urllib.request.urlopen, for a sink function.

    If no connection was made, the request has certainly had no effect, and send_http raises NotYet. The call can then
    still expire at its deadline. Any other exception leaves the outcome unknown. Use send_http only for a function's
    first request that has an effect.

    Unlike urlopen, it raises HTTPError instead of turning a POST into a GET after a 301, and passes no credentials on
    to an unrelated host. Once it has followed a 302 or 303, NotYet leaves the outcome unknown.
    """
    # The exception alone does not tell: after a redirect, urllib connects again, and that can fail.
    connected = False

    class Plain(HTTPConnection):
        def connect(self) -> None:
            nonlocal connected
            self.timeout = min(timeout / 2, _CONNECT_TIMEOUT)
            super().connect()
            connected = True
            cast(socket.socket, self.sock).settimeout(timeout)

    class Secure(Plain, HTTPSConnection):
        pass

    class Handler(HTTPHandler, HTTPSHandler):
        def http_open(self, req: Request) -> HTTPResponse:
            return self.do_open(Plain, req)

        def https_open(self, req: Request) -> HTTPResponse:
            return self.do_open(lambda host, *_, **__: Secure(host, context=context), req)

    try:
        return cast(HTTPResponse, build_opener(Handler(), _Redirects(request)).open(request, timeout=timeout))
    except URLError as error:
        if connected:
            raise
        unsent = NotYet(timedelta(seconds=1), "NO_CONNECTION", f"{request.host.rpartition('@')[2]}: {error.reason}")
        unsent.result["not_yet"]["unreachable"] = True
        raise unsent from error
