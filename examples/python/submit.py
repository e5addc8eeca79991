"""Sends a command over HTTP until its outcome is known. It needs only the standard library.

Copy this file into your program, or try it with a deposit:

    submit.py KEY ISSUED_AT http://localhost:7401 http://localhost:7411
"""

import http.client
import itertools
import json
import os
import random
import sys
import time
import urllib.error
import urllib.request
from urllib.parse import quote


class RetryBudget:
    """Limits the retries after status 429, so that they cannot keep an overloaded cluster down."""

    def __init__(self):
        self.tokens, self.refilled = 100, time.monotonic()

    def take(self):
        now = time.monotonic()
        self.tokens, self.refilled = min(100, self.tokens + 10 * (now - self.refilled)), now
        if self.tokens < 1:
            return False
        self.tokens -= 1
        return True


budget = RetryBudget()  # shared by all calls
calls = itertools.count()  # each call begins at the next node, to spread the load


def submit(nodes, kind, entity_id, command, payload, *, key, issued_at, token=None, seconds=60):
    """Returns the node's answer, whose "executed" is "yes", "no" or "unknown".

    Store key and issued_at (RFC 3339) with your order before the first call. After "unknown",
    or a crash of your own, call again with both unchanged. "no" speaks of this call alone,
    unless the answer is "rejected".
    """
    if not (nodes and key and key.isascii() and issued_at):
        raise ValueError("give nodes, a key in ASCII and issued_at")
    path = "/v1/" + "/".join(quote(part, safe="") for part in (kind, entity_id, command))
    path += "?issued_at=" + quote(issued_at, safe="")
    headers = {"Idempotency-Key": key, "Content-Type": "application/json"}
    if token:
        headers["Authorization"] = "Bearer " + token
    body = json.dumps(payload).encode()
    deadline, pause, doubt = time.monotonic() + seconds, 0.1, False
    overloaded = False
    for n in itertools.count(next(calls)):
        node = nodes[n % len(nodes)]
        status, wait, answer = attempt(urllib.request.Request(node.rstrip("/") + path, body, headers))
        if answer["executed"] == "yes" or answer.get("rejected"):
            budget.tokens += 1.2 if overloaded else 0.2  # an answered retry gets its token back
            return answer
        # A later "no" says nothing about an attempt whose answer was lost.
        doubt = doubt or answer["executed"] == "unknown"
        overloaded = overloaded or status == 429
        while True:
            wait += random.uniform(0, pause)
            if status not in (None, 409, 429, 503, 504) or time.monotonic() + wait > deadline:
                return {**answer, "executed": "unknown" if doubt else "no"}
            time.sleep(wait)
            wait, pause = 0, min(2 * pause, 2)
            if not overloaded or budget.take():
                break


def attempt(request):
    """Returns status, seconds to wait and answer. The status is None unless a node has answered."""
    try:
        try:
            response = urllib.request.urlopen(request, timeout=5)
        except urllib.error.HTTPError as refusal:
            response = refusal
        with response:
            answer = json.load(response)
        if isinstance(answer, dict) and "executed" in answer:
            return response.status, int(response.headers.get("Retry-After", 0)), answer
        detail = f"status {response.status}, not from a node"
    except (OSError, http.client.HTTPException, json.JSONDecodeError, UnicodeDecodeError) as error:
        detail = str(error)
    return None, 0, {"executed": "unknown", "detail": detail}


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    outcome = submit(
        sys.argv[3:],
        "account",
        "alice",
        "Deposit",
        {"amount_minor": 500, "currency": "EUR"},
        key=sys.argv[1],
        issued_at=sys.argv[2],
        token=os.environ.get("WRIT_TOKEN"),
    )
    print(json.dumps(outcome))
    sys.exit(outcome["executed"] != "yes")
