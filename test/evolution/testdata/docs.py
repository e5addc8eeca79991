"""An app with a JSON field. Its argument is the field's type: any, narrow or text."""

import sys
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated

import writ

Data = {
    "any": Annotated[writ.Json, 1, writ.AsJson],
    "narrow": Annotated[dict[str, int] | None, 1, writ.AsJson],
    "text": Annotated[str | None, 1],
}[sys.argv[1]]


@dataclass
class Doc:
    data: Data = None


@dataclass
class Sign:
    by: Annotated[str, 1] = ""


app = writ.App("app")
docs = app.kind("doc", Doc, window=timedelta(days=4))
bank = docs.sink("bank", Doc, writ.Empty)
route = writ.Source("hooks", {"webhook": {"retry_horizon": "3d"}}).route("doc", {"id": "/id", "fields": "/data"})


@docs.command_with(routes=[route])
def put(c: writ.Context, s: Doc, cmd: Doc) -> Doc:
    s.data = cmd.data
    bank.emit(c, c.id, s)
    return s


@docs.command
def sign(c: writ.Context, s: Doc, cmd: Sign) -> Doc:
    s.data["signed"].append(cmd.by)
    return s


app.run()
