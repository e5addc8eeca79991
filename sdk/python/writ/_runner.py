"""Decides in which threads a worker's sink functions run, so that they delay neither handlers nor each other."""

import asyncio
import decimal
import functools
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import Context
from typing import NamedTuple

from . import _protocol as wire
from ._dial import clear_tls_errors
from ._functions import Function, Run, loop_for
from ._threads import Backlog, Threads

_MAX_IDLE_THREADS = 128

End = Callable[[wire.Result], None]


class _Call(NamedTuple):
    run: Run
    context: Context
    end: End


class Runner:
    """A plain function gets a thread. An async one gets one only to decode its request, and to send its result."""

    def __init__(
        self,
        find: Callable[[wire.Call], Function],
        loop: asyncio.AbstractEventLoop | None,
        reuse_threads: bool,
        arithmetic: decimal.Context,
    ) -> None:
        self.loop = loop
        """The program's own loop, on which its async functions run."""
        self._find, self._arithmetic = find, arithmetic
        self._threads = Threads(_MAX_IDLE_THREADS if reuse_threads else 0)
        self._backlog = Backlog()
        self._waiting: dict[Future[object], _Call] = {}  # whoever removes a call ends it

    def start(self, raw: wire.Call, end: End) -> None:
        """Runs a call in the background, and passes its result to end."""
        function = self._find(raw)
        begin = functools.partial(self._begin, _Call(Run(function, raw, loop=self.loop), Context(), end))
        if function.is_async:
            return self._backlog.put(begin)
        try:
            self._threads.start(begin)
        except RuntimeError as error:
            end({"not_yet": {"pause": 0, "reason": "WORKER", "message": str(error)}})

    def check(self) -> None:
        """Ends the calls whose loop was closed, and helps those that are held up. Call it ten times per second."""
        if self._waiting and loop_for(self.loop).is_closed():
            for future in self._waiting.copy():
                self._wake(future)
        self._backlog.check()

    def _begin(self, call: _Call) -> None:
        call.context.run(decimal.setcontext, self._arithmetic.copy())
        outcome = call.context.run(call.run.begin)
        if not isinstance(outcome, Future):
            return call.end(outcome)
        self._waiting[outcome] = call
        outcome.add_done_callback(self._wake)

    def _wake(self, future: Future[object]) -> None:
        """Is called on the function's loop, so it does none of the work."""
        if call := self._waiting.pop(future, None):
            self._backlog.put(functools.partial(_finish, call, future))


def _finish(call: _Call, future: Future[object]) -> None:
    call.end(call.context.run(call.run.finish, future))
    clear_tls_errors()  # the next result may be for another node
