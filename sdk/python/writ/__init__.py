"""Client and worker for Writ, a cluster of entities whose commands take effect once.

    with writ.Client(["http://localhost:7401"]) as client:
        client.submit("account", "alice", "Deposit", {"amount_minor": 500, "currency": "EUR"}, key="order-1")

AsyncClient has the same methods for asyncio. App declares kinds and runs their handlers, and writ.testing tests them.
The package needs only the standard library.
"""

from pkgutil import extend_path as _extend_path

from ._app import App, Empty
from ._async import AsyncClient
from ._codec import marshal, unmarshal
from ._context import Address, Answer, Caller, Code, Context, Ignore, Invalid, Journal, NotYet, Pending, Reject, Table
from ._cron import check_calendar
from ._declarations import FormerNames, Required
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._functions import SinkCall
from ._json import Json, decode
from ._kind import Command, Kind, Query, Sink, Source
from ._results import Changes, Entity, KeyOutcome, Outcome, Reply, Selection
from ._sync import Client
from ._worker import Worker

# protoc writes gRPC stubs into another directory named writ, which this package would otherwise hide.
__path__ = _extend_path(__path__, __name__)

__all__ = [
    "Address",
    "Answer",
    "App",
    "AsyncClient",
    "Caller",
    "Changes",
    "Client",
    "Code",
    "Command",
    "Context",
    "Empty",
    "Entity",
    "FormerNames",
    "Ignore",
    "Invalid",
    "Journal",
    "Json",
    "KeyOutcome",
    "Kind",
    "NotExecutedError",
    "NotYet",
    "Outcome",
    "OutcomeUnknownError",
    "Pending",
    "Query",
    "Reject",
    "RejectedError",
    "Reply",
    "Required",
    "Selection",
    "Sink",
    "SinkCall",
    "Source",
    "Table",
    "Worker",
    "WritError",
    "check_calendar",
    "decode",
    "marshal",
    "unmarshal",
]
