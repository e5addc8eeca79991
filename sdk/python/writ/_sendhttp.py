"""Sends the HTTP requests of sink functions, and tells a failure to connect from a lost reply."""

import socket
import ssl
from datetime import timedelta
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from typing import cast
from urllib.error import URLError
from urllib.request import HTTPHandler, HTTPSHandler, Request, build_opener

from ._context import NotYet

# The wait for a connection must end before the sink's timeout, which puts a call in doubt.
_CONNECT_TIMEOUT = 10.0


def send_http(request: Request, *, timeout: float, context: ssl.SSLContext | None = None) -> HTTPResponse:
    """Works like urllib.request.urlopen, for a sink function.

    If no connection was made, the request has certainly had no effect, and send_http raises NotYet. The call can then
    still expire at its deadline. Any other exception leaves the outcome unknown. Use send_http only for a function's
    first request that has an effect.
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
        return cast(HTTPResponse, build_opener(Handler()).open(request, timeout=timeout))
    except URLError as error:
        if connected:
            raise
        unsent = NotYet(timedelta(seconds=1), "NO_CONNECTION", f"{request.host.rpartition('@')[2]}: {error.reason}")
        unsent.result["not_yet"]["unreachable"] = True
        raise unsent from error
