"""Plays a payment processor on port 8090. It declines the card "expired", and names each receipt after its key."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer


class Processor(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        payment = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.send_response(402 if payment.get("card") == "expired" else 200)
        self.end_headers()
        self.wfile.write(json.dumps({"id": "receipt-for-" + self.headers["Idempotency-Key"]}).encode())


HTTPServer(("127.0.0.1", 8090), Processor).serve_forever()
