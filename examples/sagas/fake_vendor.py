"""Plays the vendor on port 8091. It declines the card "expired" and the address "nowhere". GET lists its books."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer

books: dict[str, str] = {}  # by idempotency key


class Vendor(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if fields.get("card") == "expired":
            self.answer(402, {"reason": "CARD_DECLINED"})
        elif fields.get("address") == "nowhere":
            self.answer(402, {"reason": "NO_ROUTE"})
        else:
            key = self.headers["Idempotency-Key"]
            books[key] = self.path
            self.answer(200, {"id": key})

    def do_GET(self) -> None:
        self.answer(200, list(books.values()))

    def answer(self, status: int, body: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode() + b"\n")


HTTPServer(("127.0.0.1", 8091), Vendor).serve_forever()
