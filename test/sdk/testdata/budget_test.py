"""Checks the retry budgets of the client and of the recipe, on a clock that only their pauses advance."""

import heapq
import json
import random
import time

import submit as recipe
import writ
from writ._retry import Call, Cluster, Request, Response

CALLS = 1000
random.seed(1)
now = time.monotonic()
time.monotonic = lambda: now


def crowd(reason, outage):
    """Returns the attempts of many calls that are refused for a while, and how long after that the last ends."""
    global now
    cluster, end, attempts = Cluster(["http://localhost:1"], None, None, None), now + outage, []

    def run():
        call = Call(cluster, Request("POST", "/", lambda *_: None, key="k"), 60)
        while attempts.append(call.begin()) or now < end:
            yield from call.refused(Response(503, None, json.dumps({"reason": reason, "executed": "no"}).encode()))
        call.succeeded()

    due = [(now, i, run()) for i in range(CALLS)]
    while due:
        now, i, pauses = heapq.heappop(due)
        if (pause := next(pauses, None)) is not None:
            heapq.heappush(due, (now + pause, i, pauses))
    return len(attempts), now - end


attempts, late = crowd("OVERLOADED", 30)
assert attempts <= 2 * CALLS + 100 + 10 * 30 and late < 3, (attempts, late)
attempts, late = crowd("NOT_EXECUTED", 50)
assert 8 * CALLS < attempts < 15 * CALLS and late < 3, (attempts, late)
attempts, _ = crowd("NOT_YET", 30)
assert attempts > 25 * CALLS, attempts
try:
    crowd("OVERLOADED", 100)
    raise AssertionError("a call outlived its timeout")
except writ.NotExecutedError as error:
    assert error.reason == "OVERLOADED", error

# A command that may have been executed retries although the refused calls have spent their budget.
cluster = Cluster(["http://localhost:1"], None, None, None)
while cluster.budget.take():
    pass
call = Call(cluster, Request("POST", "/", lambda *_: None, key="k"), 60)
for body in {"reason": "OUTCOME_UNKNOWN", "executed": "unknown"}, {"reason": "OVERLOADED", "executed": "no"}:
    call.begin()
    pauses = call.refused(Response(503, None, json.dumps(body).encode()))
    assert next(pauses) is not None and next(pauses, None) is None, body


def sleep(seconds):
    global now
    now += seconds


time.sleep, sent = sleep, []
recipe.attempt = lambda request: sent.append(request) or (429, 0, {"executed": "no"})
began = now
for _ in range(CALLS):
    answer = recipe.submit(["http://localhost:1"], "k", "i", "C", {}, key="k", issued_at="t", seconds=0.1)
    assert answer["executed"] == "no"
assert CALLS < len(sent) <= CALLS + 100 + 10 * (now - began), len(sent)
