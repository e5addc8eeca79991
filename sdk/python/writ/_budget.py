"""Limits the retries of all calls of one client, so that they cannot keep an overloaded cluster down."""

import time

BURST = 100
PER_SECOND = 10
PER_ANSWER = 0.2


class RetryBudget:
    """A token bucket. A retry takes a token, and gets it back if it is answered.

    It has no lock, which a fork could inherit while it is held. A race between threads only miscounts a token.
    """

    def __init__(self) -> None:
        self._tokens: float = BURST
        self._refilled = time.monotonic()

    def take(self) -> bool:
        """Takes a token for one retry, or returns False if there is none."""
        now = time.monotonic()
        elapsed, self._refilled = now - self._refilled, now
        self._tokens = min(BURST, self._tokens + PER_SECOND * elapsed)
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def answered(self, took_token: bool) -> None:
        self._tokens = min(BURST, self._tokens + PER_ANSWER + took_token)
