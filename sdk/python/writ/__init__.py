"""Client for Writ, a cluster of entities whose commands take effect once.

    with writ.Client(["http://localhost:7401"]) as client:
        client.submit("account", "alice", "Deposit", {"amount_minor": 500, "currency": "EUR"}, key="order-1")

AsyncClient has the same methods for asyncio. The package needs only the standard library.
"""

from ._async import AsyncClient
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._json import Json, decode
from ._results import Changes, Entity, KeyOutcome, Outcome, Reply, Selection
from ._sync import Client

__all__ = [
    "AsyncClient",
    "Changes",
    "Client",
    "Entity",
    "Json",
    "KeyOutcome",
    "NotExecutedError",
    "Outcome",
    "OutcomeUnknownError",
    "RejectedError",
    "Reply",
    "Selection",
    "WritError",
    "decode",
]
