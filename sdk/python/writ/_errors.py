"""The errors that a call can raise."""

from datetime import datetime


class WritError(Exception):
    """A call has failed. A command always raises RejectedError, NotExecutedError or OutcomeUnknownError."""

    def __init__(self, reason: str, detail: str = "", metadata: dict[str, str] | None = None) -> None:
        super().__init__(reason, detail, metadata)
        self.reason = reason
        """A stable name such as KEY_REUSED, or the handler's own. It is empty if no node answered."""
        self.detail = detail
        """An explanation for people."""
        self.metadata = metadata or {}
        """Details for programs, such as the name of a limit."""
        self.attempts = 0
        self.key: str | None = None
        """The command's idempotency key. Pass it to a retry, together with issued_at."""
        self.issued_at: datetime | None = None

    def __str__(self) -> str:
        return f"{self.reason}: {self.detail}" if self.reason else self.detail


class RejectedError(WritError):
    """The handler rejected the command. Every retry with the same key gets this answer."""

    replayed = False
    not_compared = False
    """As in Outcome."""
    version = 0


class NotExecutedError(WritError):
    """No attempt of this call executed the command. An earlier call with the same key may have."""


class OutcomeUnknownError(WritError):
    """The command may have taken effect, or may still do so. Never send it with a new key.

    A retry with the same key and issued_at is safe. It fails in the same way if the reason is EXPIRED,
    REPLY_TIMEOUT or REPLY_ABANDONED; read the entity to find out what happened then. With the reason
    UNREADABLE_REPLY, the command was executed, but its reply does not fit the declared type.
    """

    def __str__(self) -> str:
        key = "" if self.key is None else f" with key {self.key!r}"
        return f"the command{key} may have taken effect: {super().__str__()}"


class BatchError(WritError):
    """Some commands of call_many have failed. The others were executed. Its reason is that of the first failure."""

    results: list[object]
    """The reply or the error of each command, in the order of the input."""
    errors: dict[int, WritError]
    """The errors by their places in the input. Each is what call would have raised, with its key and issued_at."""
