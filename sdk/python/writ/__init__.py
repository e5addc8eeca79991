"""Client and worker for Writ, a cluster of entities whose commands take effect once.

    with writ.Client(["http://localhost:7401"]) as client:
        client.submit("account", "alice", "Deposit", {"amount_minor": 500, "currency": "EUR"}, key="order-1")

AsyncClient has the same methods for asyncio. App declares kinds and runs their handlers, and writ.testing tests them.
The package needs only the standard library.
"""

import builtins as _builtins
from pkgutil import extend_path as _extend_path

if not hasattr(_builtins, "frozendict"):  # a project has a copy of this package, so pip has not checked the version
    raise ImportError("writ needs Python 3.15 or later: upgrade the interpreter")

from ._app import App
from ._async import AsyncClient
from ._batch import BatchItem
from ._codec import marshal, unmarshal
from ._context import (
    Address,
    Answer,
    Caller,
    Code,
    Context,
    Ignore,
    Invalid,
    Journal,
    NotYet,
    Pending,
    Reject,
    Rejection,
    Table,
    UnknownAnswer,
)
from ._cron import check_calendar
from ._declarations import AsJson, Empty, FormerNames, Required, skip_revalidation
from ._errors import BatchError, NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._functions import Notice, SinkCall
from ._json import Json, decode
from ._kind import Command, Kind, Query, Requester, Saga, Sink, Source
from ._marks import replace
from ._results import Changes, Entity, JournalEntry, JournalPage, KeyOutcome, Outcome, Reply, Selection
from ._sendhttp import NoConnection, send_http
from ._steps import (
    Callee,
    ForeignCommand,
    ForeignQuery,
    Join,
    Next,
    Recovery,
    Request,
    Result,
    Step,
    Undo,
    gather,
    sleep,
    wait,
)
from ._sync import Client
from ._tls import TlsFiles
from ._webhooks import sign_webhook
from ._worker import Worker

# protoc writes gRPC stubs into another directory named writ, which this package would otherwise hide.
__path__ = _extend_path(__path__, __name__)

__all__ = [
    "Address",
    "Answer",
    "App",
    "AsJson",
    "AsyncClient",
    "BatchError",
    "BatchItem",
    "Callee",
    "Caller",
    "Changes",
    "Client",
    "Code",
    "Command",
    "Context",
    "Empty",
    "Entity",
    "ForeignCommand",
    "ForeignQuery",
    "FormerNames",
    "Ignore",
    "Invalid",
    "Join",
    "Journal",
    "JournalEntry",
    "JournalPage",
    "Json",
    "KeyOutcome",
    "Kind",
    "Next",
    "NoConnection",
    "NotExecutedError",
    "NotYet",
    "Notice",
    "Outcome",
    "OutcomeUnknownError",
    "Pending",
    "Query",
    "Recovery",
    "Reject",
    "RejectedError",
    "Rejection",
    "Reply",
    "Request",
    "Requester",
    "Required",
    "Result",
    "Saga",
    "Selection",
    "Sink",
    "SinkCall",
    "Source",
    "Step",
    "Table",
    "TlsFiles",
    "Undo",
    "UnknownAnswer",
    "Worker",
    "WritError",
    "check_calendar",
    "decode",
    "gather",
    "marshal",
    "replace",
    "send_http",
    "sign_webhook",
    "skip_revalidation",
    "sleep",
    "unmarshal",
    "wait",
]
