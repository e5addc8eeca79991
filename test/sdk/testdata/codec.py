"""Prints a manifest. Then it re-encodes each line of hex with the full type, and with one that knows no field."""

import enum
import sys
from dataclasses import dataclass
from datetime import datetime
from typing import Annotated

import writ


class Color(enum.IntEnum):
    NONE = 0
    RED = 1


@dataclass
class All:
    a_int32: Annotated[int, 1, "int32"]
    a_sint32: Annotated[int, 2, "sint32"]
    a_sfixed32: Annotated[int, 3, "sfixed32"]
    a_uint32: Annotated[int, 4, "uint32"]
    a_fixed32: Annotated[int, 5, "fixed32"]
    a_int64: Annotated[int, 6, "int64"]
    a_sint64: Annotated[int, 7, "sint64"]
    a_sfixed64: Annotated[int, 8, "sfixed64"]
    a_uint64: Annotated[int, 9, "uint64"]
    a_fixed64: Annotated[int, 10, "fixed64"]
    single: Annotated[float, 11, "float"]
    flag: Annotated[bool, 12]
    text: Annotated[str, 13]
    blob: Annotated[bytes, 14]
    color: Annotated[Color, 15]
    maybe: Annotated[int | None, 16]
    at: Annotated[datetime | None, 17]
    child: Annotated["All | None", 18]
    doubles: Annotated[list[float], 19]
    numbers: Annotated[list[int], 20, "sint64"]
    texts: Annotated[list[str], 21]
    by_name: Annotated[dict[str, "All"], 536870911]


app = writ.App("codec.v1")


@app.kind("all", All).event
def ignore(c: writ.Context, state: All, event: All) -> None:
    pass


print(app.manifest())
for line in sys.stdin:
    for cls in (All, writ.Empty):
        try:
            print(writ.marshal(writ.unmarshal(cls, bytes.fromhex(line))).hex())
        except ValueError:
            print("refused")
