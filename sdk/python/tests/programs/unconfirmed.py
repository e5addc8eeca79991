"""Checks that a worker logs the keys of unconfirmed results, also if their functions return after its stop."""

import unittest

from writ._calls import Calls
from writ._limits import Limits


class Link:
    takes_calls = True


ends = {}
calls = Calls(lambda raw, end: ends.update({raw["key"]: end}), Limits({}))
link = Link()
call = {"sink": "s", "tenant": "t", "id": "i", "source": {"kind": "k"}, "timeout": 0, "message": {"type": "m"}}
for number, key in enumerate(["kept", "late"]):
    calls.begin(link, "n1", call | {"number": number, "key": key, "ticket": key})
calls.detach(link)
with unittest.TestCase().assertLogs("writ") as logged:
    ends["kept"]({"reply": b""})
    calls.expire(stopped=True)
    ends["late"]({"reply": b""})
assert [record.args[1] for record in logged.records] == ["kept", "late"], logged.output
