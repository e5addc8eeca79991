"""Receives the webhooks of a sink and prints each event once: webhook.py PORT."""

import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

# A real receiver stores the id in the same transaction as the event's effect.
seen = set()


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        event = self.headers["Webhook-Id"]
        if event not in seen:
            seen.add(event)
            print(event, body.decode(), flush=True)
        self.send_response(204)
        self.end_headers()


HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver).serve_forever()
