"""The results of calls."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Literal

from ._errors import OutcomeUnknownError, RejectedError, WritError
from ._json import Json


@dataclass(frozen=True)
class Outcome:
    """An executed command."""

    reply: Json
    replayed: bool
    """True if an earlier attempt with the same key executed it."""
    version: int
    accepted_at: datetime | None
    key: str
    attempts: int
    not_compared: bool = False
    """True for a replay whose fields were not compared with the first attempt's, because their schema has changed."""


@dataclass(frozen=True)
class KeyOutcome:
    """What is known about an idempotency key."""

    state: str
    """EXECUTED, REJECTED, CANCELLED, IN_FLIGHT or NEVER_SEEN."""
    executed: Literal["yes", "no", "unknown"]
    outcome: Outcome | None
    error: RejectedError | OutcomeUnknownError | None
    """The error that a retry of the command would raise, if the outcome is a stored one."""


@dataclass(frozen=True)
class Reply:
    """An entity's state, or its answer to a query."""

    value: Json
    version: int
    """0 if the entity has never received a command or an event. A rejection raises it too."""
    _exists: bool | None = field(default=None, repr=False, compare=False)

    @property
    def exists(self) -> bool:
        """Whether the entity has a state. It has none if it is new or deleted, or if all its messages were rejected.

        It raises WritError if a node of 0.13.0 has served the read.
        """
        if self._exists is None:
            detail = "the node has not said whether the entity exists: upgrade all nodes to 0.14.0 or later"
            raise WritError("NOT_EXECUTED", detail)
        return self._exists


@dataclass(frozen=True)
class Entity:
    """An entity in a list or a change stream."""

    id: str
    version: int
    state: Json
    deleted: bool
    index_value: str | None


@dataclass(frozen=True)
class Changes:
    """A batch of a change stream. Store cursor to continue after it."""

    entities: list[Entity]
    cursor: str
    caught_up: bool


@dataclass(frozen=True)
class JournalEntry[T]:
    """An entry of a journal. Store cursor to continue after it."""

    event: T
    sequence: int
    time: datetime
    version: int
    """The entity's version after the message that appended the entry."""
    cursor: str


@dataclass(frozen=True)
class JournalPage[T]:
    """Consecutive entries of a journal. Store cursor to continue after them, even if there are none."""

    entries: list[JournalEntry[T]]
    cursor: str
    first: int
    """The sequence number of the oldest entry that the journal holds."""
    last: int
    """The sequence number of the newest entry."""

    @property
    def more(self) -> bool:
        """Whether the journal had entries after this page."""
        return bool(self.entries) and self.entries[-1].sequence < self.last


@dataclass(frozen=True)
class Selection:
    """Selects entities of a kind, by the prefix of their id or by an index."""

    prefix: str | None = None
    index: str | None = None
    value: str | None = None
    start: str | None = None
    """The lowest index value, inclusive."""
    end: str | None = None
    """The highest index value, exclusive."""
    deleted: bool = False
    stale: bool = False
    """Lets any replica answer, so that the result may be out of date."""
