"""Checks how often a client that prefers leaders calls a node that does not answer."""

from unittest import mock

from writ._leaders import Leaders

with mock.patch("time.monotonic") as now:
    leaders, probes = Leaders(2), 0
    for now.return_value in range(3600):
        leaders.learn(0, 0, "n1 n2 default 1")
        probes += leaders.choose(0, 0)
    assert 5 < probes < 15, probes
    leaders.learn(1, 0, "n2 n2 default 1")
    assert leaders.choose(0, 0) == leaders.choose(0, 0) == 1
    leaders.avoid(1)
    now.return_value += 3600
    assert leaders.choose(0, 0) == 0, "nobody has named the failed node since"
