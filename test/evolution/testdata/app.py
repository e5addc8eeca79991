"""The handlers of a generated app. The test appends its messages and kinds."""

import base64
import enum
import json
from dataclasses import dataclass, fields, is_dataclass, make_dataclass
from datetime import date, datetime, timedelta  # noqa: F401
from decimal import Decimal  # noqa: F401
from typing import Annotated, Literal  # noqa: F401
from uuid import UUID  # noqa: F401

import writ

app = writ.App("app")


@dataclass
class Look:
    pass


@dataclass
class Seen:
    json: Annotated[str, 1]


def zero(of):
    """Returns a type's zero, as the default that lets a command omit its field."""
    return writ.unmarshal(make_dataclass("Zero", [("value", Annotated[of, 1])]), b"").value


def leaves(value):
    if is_dataclass(value):
        value = [getattr(value, f.name) for f in fields(value)]
    if isinstance(value, dict):
        value = list(value.values())
    if value is None or isinstance(value, list):
        return [leaf for item in value or [] for leaf in leaves(item)]
    if isinstance(value, enum.Enum):
        return [{"type": "str", "text": value.name if isinstance(value, int) else value.value, "member": value.name}]
    text = {
        bool: json.dumps,
        float: "{:g}".format,
        bytes: lambda v: base64.b64encode(v).decode(),
        datetime: "{:%Y-%m-%dT%H:%M:%SZ}".format,
        timedelta: lambda v: f"{v.total_seconds():.0f}s",
    }.get(type(value), str)
    return [{"type": type(value).__name__, "text": text(value)}]


def define(name, State, Put, indexes):
    kind = app.kind(name, State)
    table = kind.table("copies", State)
    for index, path in indexes.items():
        kind.index(index, path)

    @kind.command
    def put(c: writ.Context, state: State, cmd: Put) -> Look:
        vars(state).update(vars(writ.unmarshal(State, writ.marshal(cmd))))
        table.put(c, "copy", state)
        return Look()

    @kind.query
    def look(c: writ.Context, state: State, query: Look) -> Seen:
        field = c.id.partition("-")[0]
        return Seen(json.dumps([leaves(getattr(m, field, None)) for m in (state, table.get(c, "copy") or state)]))
