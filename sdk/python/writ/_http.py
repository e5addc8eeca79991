"""The part of HTTP/1.1 that the clients need. It does no I/O, so both share it.

The standard library has no client for asyncio, and its blocking one takes more CPU time than all the rest of a call.
"""

from collections.abc import Generator, Mapping

from ._retry import MAX_HEAD, Node, Request, Response

PIECE_BYTES = 1 << 16

type _Reading[T] = Generator[None, None, T]
"""Yields whenever it needs more bytes."""


def encode_request[T](node: Node, request: Request[T] | Request[None], headers: Mapping[str, str]) -> bytes:
    host = f"[{node.host}]" if ":" in node.host else node.host
    if not host.isascii():
        host = host.encode("idna").decode()
    port = "" if node.port == (443 if node.tls else 80) else f":{node.port}"
    body = request.body or b""
    length = "" if request.method == "GET" else f"Content-Length: {len(body)}\r\n"
    fields = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    head = f"{request.method} {node.prefix}{request.path} HTTP/1.1\r\nHost: {host}{port}\r\n{length}{fields}\r\n"
    return head.encode() + body


class Parser:
    """Parses one response as its bytes arrive. It raises ValueError if that is malformed, and EOFError if cut off."""

    def __init__(self) -> None:
        self.status = 0
        """It is 0 until the headers have arrived."""
        self.headers: dict[str, str] = {}
        self.is_complete = False
        self._keeps_connection = False
        self._input, self._body = bytearray(), bytearray()
        self._searched = 0  # how much of the body is known to have no line's end
        self._is_closed = False
        self._reading = self._read()

    @property
    def leaves_connection_usable(self) -> bool:
        return self.is_complete and self._keeps_connection and not self._input

    def feed(self, data: bytes) -> None:
        """Takes the next bytes of the connection, or none at its end."""
        self._input += data
        self._is_closed = not data
        next(self._reading, None)
        if self._is_closed and not self.is_complete:
            raise EOFError("the connection was closed before the response had ended")

    def take_body(self) -> bytes:
        """Removes and returns what has arrived of the body."""
        body, self._body = bytes(self._body), bytearray()
        return body

    def take_line(self) -> bytes:
        """Removes and returns the next line of the body if it has arrived. It raises EOFError after the last one."""
        end = self._body.find(b"\n", self._searched) + 1
        if not end and self.is_complete:
            raise EOFError("the stream has ended")
        line = bytes(self._body[:end])
        del self._body[:end]
        self._searched = 0 if end else len(self._body)
        return line

    def response(self) -> Response:
        header = self.headers.get
        subject = header("writ-entity"), header("writ-key"), header("writ-tenant")
        return Response(self.status, header("retry-after"), self.take_body(), *subject)

    def _read(self) -> _Reading[None]:
        status = 100
        while status < 200:  # a proxy may send interim responses
            first, *fields = (yield from self._until(b"\r\n\r\n")).split("\r\n")
            if not first.startswith("HTTP/1."):
                raise ValueError("the response is not HTTP")
            status = int(first[9:12])
        for field in fields:
            name, _, value = field.partition(":")
            self.headers[name.lower()] = value.strip()
        self.status, header = status, self.headers.get
        self._keeps_connection = first.startswith("HTTP/1.1") and "close" not in header("connection", "").lower()
        if header("transfer-encoding", "").lower() == "chunked":
            yield from self._read_chunks()
        elif (length := "0" if status in (204, 304) else header("content-length")) is not None:
            yield from self._read_body(int(length))
        else:
            self._keeps_connection = False
            while not self._is_closed:
                yield from self._read_body(len(self._input))
                yield
        self.is_complete = True

    def _read_chunks(self) -> _Reading[None]:
        while size := int((yield from self._until(b"\r\n")).partition(";")[0], 16):
            yield from self._read_body(size)
            yield from self._until(b"\r\n")
        while (yield from self._until(b"\r\n")):  # trailers
            pass

    def _read_body(self, size: int) -> _Reading[None]:
        if size < 0:
            raise ValueError("the response has a negative length")
        while True:
            piece = self._input[:size]
            del self._input[:size]
            self._body += piece
            if not (size := size - len(piece)):
                return
            yield

    def _until(self, end: bytes) -> _Reading[str]:
        while (at := self._input.find(end)) < 0:
            if len(self._input) > 4 * MAX_HEAD:  # a response repeats the entity and the key, and escapes them
                raise ValueError("the response's headers are too long")
            yield
        text = self._input[:at].decode("latin-1")
        del self._input[: at + len(end)]
        return text
