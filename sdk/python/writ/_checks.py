"""The checks that a node applies to a handler's result. Workers and World apply them first, with a traceback."""

import re
from collections.abc import Collection

from . import _protocol as wire
from ._context import Code
from ._cron import check_calendar
from ._kind import Kind

_DAY = 24 * 3600 * 10**6


def check_result[S](
    result: wire.Result, role: str, kind: Kind[S], messages: Collection[str], destinations: Collection[str]
) -> None:
    """Raises ValueError for a result that every node refuses, whatever its limits are."""

    def check_event(to: wire.Address, event: wire.Packed) -> None:
        name = event["type"]
        if name not in messages and not name.startswith(("google.protobuf.", "writ.sink.v1.")):
            raise ValueError(f"the app does not declare {name}: decorate its class with @app.message")
        declared = (to["kind"], name) in kind._requests or to["kind"] in destinations or "*" in destinations
        if not declared or to["kind"].startswith("writ."):
            raise ValueError(f"{to['kind']!r} is neither a kind of the app nor a sink for {name}: add it to emits_to")
        if not to["id"]:
            raise ValueError(f"{name} is sent to an empty id: reject the commands that would lead to this")

    if "ignore" in result and role in ("command", "query"):
        raise ValueError("only the handler of an event can raise Ignore")
    if "reject" in result and role != "query":
        _check_rejection(result["reject"])
    for completion in result.get("completions", ()):
        if "reject" in completion:
            _check_rejection(completion["reject"])
    if "reply_later" in result and not (role == "command" and 0 < result["reply_later"] <= _DAY):
        raise ValueError("only a command can reply later, and its deadline must be within 24 hours")
    for emission in result.get("events", ()):
        check_event(emission["to"], emission["message"])
    for request in [result["undo"]] if "undo" in result else result.get("next", {}).get("requests", []):
        check_event(request["to"], request["message"])
    for change in result.get("timers", ()):
        if not 0 < len(change["name"].encode()) <= 200 or change["name"].startswith("writ.schedule/"):
            raise ValueError("a timer's name has 1 to 200 bytes, and does not begin with writ.schedule/")
        if timer := change.get("set"):
            _check_timer(timer)
            if "event" in timer:
                check_event(timer["to"], timer["event"])
            elif ("command", timer["command"]["type"]) not in kind._handlers:
                raise ValueError(f"the kind {kind.name} has no handler for the timer's {timer['command']['type']}")
    for entry in result.get("entries", ()):
        if "value" in entry and (held := kind._tables.get(entry["table"])) not in (None, entry["value"]["type"]):
            raise ValueError(f"the table {entry['table']} holds a {held}, not a {entry['value']['type']}")
    for line in result.get("journal", ()):
        held = kind._journals.get(line["journal"])
        if not held or "event" in line and line["event"]["type"] != held:
            raise ValueError(f"the kind {kind.name} has no journal {line['journal']} with events of that type")


def _check_rejection(rejection: wire.Rejection) -> None:
    if not re.fullmatch("[A-Z0-9_]*", rejection["reason"]):
        raise ValueError('a reason has capital letters, digits and underscores: write Reject("TOO_LOW", "Bid more")')
    if rejection["code"] not in (0, *Code):
        raise ValueError(f"{rejection['code']} is not a member of writ.Code")
    if len(rejection["details"]) > 8:
        raise ValueError("a rejection has at most 8 details")
    for name in rejection["details"]:
        if not re.fullmatch("[a-z0-9_]{1,24}", name) or name in ("outcome", "version", "accepted_at"):
            raise ValueError(
                f"a detail is named {name!r}: use 1 to 24 lowercase letters, digits and underscores,"
                " and not outcome, version or accepted_at"
            )


def _check_timer(timer: wire.Timer) -> None:
    every, cron, months = timer["every"], timer["cron"], timer["months"]
    if sum(map(bool, (every, cron, months))) > 1 or timer["zone"] and not (cron or months):
        raise ValueError("set only one of every, cron and months, and zone only with cron or months")
    if every and every < 1000 or not 0 <= months <= 1200:
        raise ValueError("every must be at least 1 ms, and months from 1 to 1200")
    if "anchor" in timer and not (months and 1700 <= wire.moment(timer["anchor"]).year <= 2261):
        raise ValueError("set anchor only with months, and to a year from 1700 to 2261")
    if timer["catch_up"] not in ("once", "skip", "all"):
        raise ValueError("catch_up must be once, skip or all")
    check_calendar(cron, timer["zone"])


def amounts(result: wire.Result) -> dict[str, int]:
    """Measures a result against the limits that an operator can set, by their names."""
    events, entries = result.get("events", []), result.get("entries", [])
    values = {(e["table"], e["key"]): len(e.get("value", {}).get("data", b"")) for e in entries}
    timers = {change["name"]: change.get("set", {}) for change in result.get("timers", [])}
    messages = [e["message"] for e in events] + [t.get("event") or t.get("command", {}) for t in timers.values()]
    sizes = [len(message.get("data", b"")) for message in messages]
    journal = sum(len(line.get("event", {}).get("data", b"")) for line in result.get("journal", []))
    state, reply = len(result.get("state", b"")), len(result.get("reply", b""))
    return {
        "entities.State": max([state, *values.values()]),
        "entities.Reply": reply,
        "entities.Event": max(sizes, default=0),
        "entities.Rows": len(events),
        "entities.Timers": len(timers),
        "entities.Entries": len(values),
        "entities.Record": state + reply + journal + sum(sizes) + sum(values.values()),
    }


def exceeded_limit(result: wire.Result) -> str | None:
    """Describes the first of a node's default limits that a result exceeds."""
    events, entries, measured = result.get("events", []), result.get("entries", []), amounts(result)
    measured["entities.Name"] = max((len(e["to"]["id"].encode()) for e in events), default=0)
    measured["of a table's key"] = max((len(e["key"]) for e in entries if "value" in e), default=0)
    for what, name, limit in (
        ("bytes of state or of a table's entry", "entities.State", 4 << 20),
        ("bytes of reply", "entities.Reply", 4 << 20),
        ("bytes in an event", "entities.Event", 4 << 20),
        ("bytes in an id", "entities.Name", 255),
        ("bytes in a table's key", "of a table's key", 1024),
        ("events", "entities.Rows", 1000),
        ("changed timers", "entities.Timers", 1000),
        ("changed table entries", "entities.Entries", 10_000),
        ("bytes of changes", "entities.Record", 12 << 20),
    ):
        if measured[name] > limit:
            return f"the handler produced {measured[name]} {what}, and a node's limit is {limit} (limit {name})"
    return None
