"""Lets the real clients call a Runtime, through a server on loopback that passes their requests on."""

import json
import threading
from collections.abc import Callable, Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

type Answer = tuple[int, Mapping[str, str], bytes]
"""The status, the headers and the body of a response."""


class StandIn:
    """Serves until it is closed. forward answers a request, given its method, path, headers and body."""

    def __init__(self, forward: Callable[[str, str, dict[str, str], bytes], Answer]) -> None:
        def answer(handler: BaseHTTPRequestHandler) -> Answer:
            body = handler.rfile.read(int(handler.headers.get("Content-Length", 0)))
            try:
                return forward(handler.command, handler.path, dict(handler.headers), body)
            except Exception as error:
                problem = {"executed": "unknown", "reason": "RUNTIME_FAILED", "detail": str(error)}
                return 500, {}, json.dumps(problem).encode()

        class Handler(BaseHTTPRequestHandler):
            wbufsize = -1  # one write for each response

            def do_GET(self) -> None:
                status, headers, body = answer(self)
                self.send_response_only(status)
                for name, value in {**headers, "Content-Length": str(len(body)), "Connection": "close"}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            do_POST = do_GET

        class Server(ThreadingHTTPServer):
            request_queue_size = 4096  # a test may send many commands at once

            def server_bind(self) -> None:
                self.socket.bind(self.server_address)  # the default would look up the host's name

        self._server = Server(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.socket.getsockname()[1]}"
        threading.Thread(target=self._server.serve_forever, args=(0.02,), daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()
