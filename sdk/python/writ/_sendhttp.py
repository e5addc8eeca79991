"""Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply."""

import asyncio
import functools
import os
import re
import socket
import ssl
import sys
import threading
import time
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import timedelta
from http.client import HTTPConnection, HTTPMessage, HTTPResponse, HTTPSConnection
from typing import IO, TYPE_CHECKING, cast
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import (
    AbstractHTTPHandler,
    HTTPHandler,
    HTTPRedirectHandler,
    HTTPSHandler,
    OpenerDirector,
    Request,
    build_opener,
)
from weakref import WeakKeyDictionary, WeakSet

from . import _dial as dial
from . import _keepalive as keepalive
from ._context import NotYet
from ._tls import https_context

if TYPE_CHECKING:
    from http.client import _DataType

# The names of the headers that may hold a secret.
_CREDENTIAL = re.compile(
    "(?!.*idempoten).*(auth|cookie|credential|key|password|referer|secret|session|signature|token)"
)

# A connection is reused for at most this many seconds, so that a new address or certificate takes effect.
_MAX_CONNECTION_AGE = 60

# A body up to this size is copied, so that one write sends it with its headers.
_SMALL_BODY = 16 << 10

_PROXY_VARIABLES = ("http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY")


class NoConnection(NotYet):
    """Says that a sink function has made no connection to a host, so that this attempt has had no effect.

    Writ retries with growing pauses until the request's deadline, and reports the sink as failing. Raise it only if the
    client sends each request once: otherwise a refused retry can hide a request that has arrived.
    """

    def __init__(self, host: str) -> None:
        super().__init__(timedelta(seconds=1), "NO_CONNECTION", host)
        self.result["not_yet"]["unreachable"] = True


class Attempt:
    """Surrounds one run of a sink function."""

    def __init__(self, repeatable: bool) -> None:
        self.repeatable = repeatable
        """Whether the call is repeated after a lost reply. Only then may it risk a connection that has been idle."""
        self.redirected = False
        """Whether the function may have followed a 302 or 303."""
        self.thread: threading.Thread | None = None
        self.loop: asyncio.AbstractEventLoop | None = None
        """Where the function runs. An async one has only a loop."""

    def begin(self) -> None:
        self.thread = threading.current_thread()
        self._token = _current.set(self)
        _running.add(self)

    def end(self) -> None:
        _running.discard(self)
        _current.reset(self._token)


@dataclass
class _Exchange:
    """A request with its redirects."""

    url: str
    context: ssl.SSLContext | None
    timeout: float
    connected: bool = False  # an exception alone does not tell, because urllib connects again after a redirect


_current: ContextVar[Attempt] = ContextVar("attempt")
_running: set[Attempt] = set()
_exchange: ContextVar[_Exchange] = ContextVar("exchange")
_first_users: WeakKeyDictionary[ssl.SSLContext, Attempt] = WeakKeyDictionary()
# Several calls have used each of these contexts, so further ones can use its connections.
_shared_contexts: WeakSet[ssl.SSLContext] = WeakSet()


def _own_attempt() -> Attempt | None:
    """Returns the call for which this code runs, if that is certain."""
    attempt = _current.get(None)
    if attempt is None or attempt not in _running:
        return None
    if not sys.flags.thread_inherit_context:
        return attempt
    # A thread keeps the context of the call that has started it, also while it works for another.
    is_own = (
        asyncio._get_running_loop() is attempt.loop if attempt.loop else threading.current_thread() is attempt.thread
    )
    return attempt if is_own else None


def _note_redirect() -> None:
    own = _own_attempt()
    # A thread that a function has started may work for any call.
    for attempt in [own] if own else _running.copy():
        attempt.redirected = True


class _Redirects(HTTPRedirectHandler):
    def redirect_request(
        self, req: Request, fp: IO[bytes], code: int, msg: str, headers: HTTPMessage, newurl: str
    ) -> Request | None:
        if code == 301 and req.get_method() not in ("GET", "HEAD"):  # urllib would make it a GET
            raise HTTPError(req.full_url, code, msg, headers, fp)
        following = super().redirect_request(req, fp, code, msg, headers, newurl)
        if code in (302, 303):  # receivers also send these after the request has taken effect
            _note_redirect()
        if following and not f".{urlsplit(newurl).hostname}".endswith(f".{urlsplit(_exchange.get().url).hostname}"):
            following.headers = {k: v for k, v in following.headers.items() if not _CREDENTIAL.match(k.lower())}
        return following


class _Plain(HTTPConnection):
    response_class = keepalive.Response
    _parts: list[bytes] | None = None

    def endheaders(self, message_body: _DataType | None = None, *, encode_chunked: bool = False) -> None:
        """Writes a small body together with the headers, which saves both sides a wakeup."""
        if not isinstance(message_body, bytes) or len(message_body) > _SMALL_BODY:
            return super().endheaders(message_body, encode_chunked=encode_chunked)
        parts = self._parts = []
        super().endheaders(message_body, encode_chunked=encode_chunked)
        self._parts = None
        self.send(b"".join(parts))

    def send(self, data: _DataType | str) -> None:
        if self._parts is None:
            super().send(data)
        else:
            self._parts.append(cast(bytes, data))

    def connect(self) -> None:
        exchange = _exchange.get()
        # The wait for a connection must end before the sink's timeout, which puts a call in doubt.
        timeout = min(exchange.timeout / 2, dial.CONNECT_TIMEOUT)
        peers: list[dial.Peer] = []

        def race(address: tuple[str, int], *_: object) -> socket.socket:
            sock, peer = dial.race(dial.resolve(*address), timeout)
            peers.append(peer)
            return sock

        self._create_connection = race
        super().connect()
        for peer in peers:
            dial.acquit(peer)
        exchange.connected = True
        cast(socket.socket, self.sock).settimeout(exchange.timeout)


class _Secure(_Plain, HTTPSConnection):
    pass


class _Handler(HTTPHandler, HTTPSHandler):
    def __init__(self) -> None:
        AbstractHTTPHandler.__init__(self)  # that of HTTPSHandler loads all certificates

    def http_open(self, req: Request) -> HTTPResponse:
        return self._send(req, _Plain(req.host), None)

    def https_open(self, req: Request) -> HTTPResponse:
        context = _exchange.get().context or https_context(busy=len(_running) > 1)
        return self._send(req, _Secure(req.host, context=context), context)

    def _send(self, req: Request, connection: _Plain, context: ssl.SSLContext | None) -> HTTPResponse:
        attempt = _own_attempt()
        proxied = not req.full_url.startswith(f"{req.type}://{req.host}{req.selector}")
        if not attempt or not attempt.repeatable or proxied or req.has_header("Connection"):
            keepalive.close_others(keepalive.Destination(req.host))
            return self.do_open(lambda *_, **__: connection, req)
        if context and _first_users.setdefault(context, attempt) is not attempt:
            _shared_contexts.add(context)
        settings = os.getpid(), time.monotonic() // _MAX_CONNECTION_AGE
        try:
            return _send_and_keep(req, connection, keepalive.Destination(req.host, context, settings))
        except BaseException:
            connection.close()
            raise


def _send_and_keep(req: Request, connection: _Plain, destination: keepalive.Destination) -> HTTPResponse:
    """Is like urllib's do_open, but takes an idle connection, and leaves it open."""
    exchange = _exchange.get()
    # Concurrent calls with different client certificates would otherwise keep closing each other's connections.
    spared = _shared_contexts if len(_running) > 1 else ()
    if idle := keepalive.take(destination, spared):
        connection.sock = idle
        exchange.connected = True
        if idle.gettimeout() != exchange.timeout:
            idle.settimeout(exchange.timeout)
    headers = {name.title(): value for name, value in {**req.headers, **req.unredirected_hdrs}.items()}
    chunked = "Transfer-Encoding" in headers
    try:
        connection.request(req.get_method(), req.selector, req.data, headers, encode_chunked=chunked)
    except OSError as error:
        raise URLError(error) from error
    release = functools.partial(keepalive.put, destination, connection.sock)
    response = cast(keepalive.Response, connection.getresponse())
    response.release = release
    vars(response).update(url=req.full_url, msg=response.reason)  # as urlopen does
    return response


@functools.lru_cache(maxsize=1)
def _opener(*proxies: str | None) -> OpenerDirector:
    """Returns a shared opener. It reads the proxies when it is made, so other ones need a new one."""
    return build_opener(_Handler(), _Redirects())


def send_http(request: Request, *, timeout: float, context: ssl.SSLContext | None = None) -> HTTPResponse:
    """Works like urllib.request.urlopen, for a sink function.

    If no connection was made, the request has certainly had no effect, and send_http raises NoConnection. The call can
    then still expire at its deadline. Any other exception leaves the outcome unknown. Use send_http only for a
    function's first request that has an effect.

    Unlike urlopen, it raises HTTPError instead of turning a POST into a GET after a 301, and passes no credentials on
    to an unrelated host. Once it has followed a 302 or 303, NotYet leaves the outcome unknown. If the sink has a
    key_window, it reuses the connections whose responses were read to the end.
    """
    exchange = _Exchange(request.full_url, context, timeout)
    token = _exchange.set(exchange)
    try:
        return cast(HTTPResponse, _opener(*map(os.environ.get, _PROXY_VARIABLES)).open(request, timeout=timeout))
    except URLError as error:
        if exchange.connected:
            raise
        raise NoConnection(f"{request.host.rpartition('@')[2]}: {error.reason}") from error
    finally:
        _exchange.reset(token)
