"""The client for asyncio."""

import asyncio
import builtins
import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import closing
from datetime import datetime
from uuid import UUID

from . import _dial as dial
from . import _requests as requests
from ._batch import Batch, Batches, Items
from ._context import Journal
from ._json import decode
from ._kind import Command, Kind, Query
from ._results import Changes, Entity, JournalEntry, JournalPage, KeyOutcome, Outcome, Reply, Selection
from ._retry import MAX_SILENCE, Call, Cluster, Request, Response, TransportError
from ._sockets import refresh_routes
from ._streams import Connection, Pools, within
from ._tls import TlsFiles
from ._token import TokenSource


class AsyncClient:
    """A client for one cluster, with the arguments and methods of Client. Any event loop may use it.

    If a task is cancelled during submit, its command may still take effect. Pass a key of your own if
    you need to find out.
    """

    def __init__(
        self,
        nodes: Sequence[str] | None = None,
        *,
        token: str | Callable[[], str] | None = None,
        token_file: str | os.PathLike[str] | None = None,
        tenant: str | None = None,
        tls: ssl.SSLContext | TlsFiles | None = None,
        insecure: bool = False,
        timeout: float = 60,
        traceparent: Callable[[], str | None] | None = None,
    ) -> None:
        self._cluster = Cluster(nodes, TokenSource(token, token_file), tenant, tls, traceparent, insecure)
        self._cluster.check_privacy(*self._cluster.nodes)
        self._timeout = timeout
        self._pools = Pools()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the idle connections of the running event loop."""
        (await self._pools.of_running_loop()).close()

    async def submit(
        self,
        kind: str,
        id: str,
        command: object,
        fields: Mapping[str, object] | None = None,
        *,
        key: str | UUID | None = None,
        issued_at: datetime | None = None,
        if_version: int | None = None,
        timeout: float | None = None,
    ) -> Outcome:
        """Sends a command until its outcome is known. See Client.submit."""
        return await self._run(
            requests.submit(kind, id, command, fields, key, self._cluster.issued_at(issued_at), if_version), timeout
        )

    async def call[S, C, T](
        self,
        command: Command[S, C, T],
        id: str,
        message: C,
        *,
        key: str | UUID | None = None,
        issued_at: datetime | None = None,
        if_version: int | None = None,
        timeout: float | None = None,
    ) -> T:
        """Is like submit for a command that an App declares, and returns its typed reply."""
        name = requests.name_of(message.__class__)
        request = requests.typed(
            requests.submit(command.kind.name, id, name, None, key, self._cluster.issued_at(issued_at), if_version),
            message,
        )
        return await self._run_as(request, lambda outcome: decode(command.reply, outcome.reply), timeout)

    async def call_many[S, C, T](
        self, command: Command[S, C, T], items: Items[C], *, timeout: float | None = None
    ) -> builtins.list[T]:
        """Sends many commands of one type in few requests. See Client.call_many."""
        batches = Batches(self._cluster, command, items, self._timeout if timeout is None else timeout)
        for part in batches:
            async with asyncio.TaskGroup() as others:
                for batch in part[1:]:
                    others.create_task(self._finish(batch))
                await self._finish(part[0])
        return batches.replies()

    async def ask[S, C, T](self, query: Query[S, C, T], id: str, message: C, *, stale: bool = False) -> T:
        """Runs a query that an App declares, and returns its typed reply."""
        request = requests.query(query.kind.name, id, requests.name_of(message.__class__), None, None, stale)
        return await self._run_as(requests.typed(request, message), lambda reply: decode(query.reply, reply.value))

    async def get[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> S:
        """Returns the typed state of an entity whose kind an App declares."""
        return (await self.get_versioned(kind, id, stale=stale))[0]

    async def find[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> S | None:
        """Is like get, but returns None if the entity does not exist. See Reply.exists."""
        request = requests.typed(requests.read(kind.name, id, None, stale))
        state, reply = await self._run_as(request, lambda reply: (decode(kind.state, reply.value), reply))
        return state if reply.exists else None

    async def get_versioned[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> tuple[S, int]:
        """Is like get, and also returns the version, for if_version."""
        request = requests.typed(requests.read(kind.name, id, None, stale))
        return await self._run_as(request, lambda reply: (decode(kind.state, reply.value), reply.version))

    async def states[S](self, kind: Kind[S], where: Selection = Selection()) -> AsyncIterator[tuple[str, S]]:
        """Is like list for a kind that an App declares, and yields each entity's id and typed state."""
        token = None
        while token != "":
            request = requests.typed(requests.page(kind.name, where, True, 1000, token))
            found, token = await self._run_as(request, lambda page: (kind._decode_states(page[0]), page[1]))
            for pair in found:
                yield pair

    async def journal[S, T](self, kind: Kind[S], id: str, journal: Journal[T]) -> AsyncIterator[T]:
        """Yields the events in an entity's journal, oldest first."""
        async for entry in self.journal_entries(kind, id, journal):
            yield entry.event

    async def journal_entries[S, T](
        self,
        kind: Kind[S],
        id: str,
        journal: Journal[T],
        *,
        cursor: str | None = None,
        from_sequence: int | None = None,
        page_size: int | None = None,
    ) -> AsyncIterator[JournalEntry[T]]:
        """Yields a journal's entries up to the last one, and continues on another node after a failure.

        It starts after cursor, or else at from_sequence, or else at the oldest entry that is left. It never skips an
        entry, but raises an error with the reason EXPIRED if the next one has been removed.
        """
        while True:
            page = await self.journal_page(
                kind, id, journal, cursor=cursor, from_sequence=from_sequence, page_size=page_size
            )
            for entry in page.entries:
                yield entry
            if not page.entries:
                return
            cursor = page.cursor

    async def journal_page[S, T](
        self,
        kind: Kind[S],
        id: str,
        journal: Journal[T],
        *,
        cursor: str | None = None,
        from_sequence: int | None = None,
        page_size: int | None = None,
    ) -> JournalPage[T]:
        """Fetches one page of journal_entries."""
        request = requests.journal(kind.name, id, journal.name, cursor, from_sequence, page_size)
        return await self._run_as(request, lambda page: requests.decode_page(journal.event, page))

    async def outcome(
        self, kind: str, id: str, command: str, key: str, *, issued_at: datetime | None = None
    ) -> KeyOutcome:
        """Looks up what happened to a key, without sending its command."""
        return await self._run(requests.ask("outcome", kind, id, command, key, issued_at))

    async def cancel(
        self, kind: str, id: str, command: str, key: str, *, issued_at: datetime | None = None
    ) -> KeyOutcome:
        """Prevents a key from being executed. If it already was, the result has its outcome."""
        return await self._run(requests.ask("cancel", kind, id, command, key, issued_at))

    async def read(self, kind: str, id: str, *, min_version: int | None = None, stale: bool = False) -> Reply:
        """Returns an entity's state. With min_version, it waits until the entity has that version."""
        return await self._run(requests.read(kind, id, min_version, stale))

    async def query(
        self,
        kind: str,
        id: str,
        query: object,
        fields: Mapping[str, object] | None = None,
        *,
        min_version: int | None = None,
        stale: bool = False,
    ) -> Reply:
        """Runs a query, given like the command of submit."""
        return await self._run(requests.query(kind, id, query, fields, min_version, stale))

    async def count(self, kind: str, where: Selection = Selection()) -> int:
        """Counts the selected entities."""
        return await self._run(requests.count(kind, where))

    async def list(
        self, kind: str, where: Selection = Selection(), *, states: bool = True, page_size: int = 1000
    ) -> AsyncIterator[Entity]:
        """Yields the selected entities, and fetches them page by page."""
        token = None
        while token != "":
            entities, token = await self._run(requests.page(kind, where, states, page_size, token))
            for entity in entities:
                yield entity

    async def watch(
        self, kind: str, id: str | None = None, *, cursor: str | None = None, existing: bool = False
    ) -> AsyncGenerator[Changes]:
        """Yields the changes to a kind or to one entity. See Client.watch."""
        watch = requests.Watch(self._cluster, kind, id, cursor, existing, self._timeout)
        openings: dial.Openings[Connection] = dial.Openings()
        with closing(openings):
            while True:
                await _sleep(watch.authorize())
                node, limit = watch.call.begin()
                try:
                    with closing(await Connection.open(openings, watch.call, node, limit)) as connection:
                        await within(MAX_SILENCE, connection.send(watch.call))
                        while isinstance(event := await _next_event(connection, watch), Changes):
                            yield event
                            if not watch.advance(event):
                                break
                    pauses = watch.call.refused(event) if isinstance(event, Response) else iter(())
                except TransportError as error:
                    pauses = watch.call.failed(error)
                await _sleep(pauses)

    async def _run[T](self, request: Request[T], timeout: float | None = None) -> T:
        return await self._run_as(request, lambda result: result, timeout)

    async def _run_as[T, U](self, request: Request[T], convert: Callable[[T], U], timeout: float | None = None) -> U:
        call = Call(self._cluster, request, self._timeout if timeout is None else timeout)
        return call.decode(convert, await self._complete(call))

    async def _finish(self, batch: Batch) -> None:
        with batch:
            await self._complete(batch)

    async def _complete[T](self, call: Call[T]) -> T:
        openings: dial.Openings[Connection] = dial.Openings()
        with closing(openings):
            while True:
                await _sleep(call.authorize())
                try:
                    response = await self._attempt(call, openings)
                except TransportError as error:
                    await _sleep(call.failed(error))
                    continue
                if result := call.result(response):
                    return result[0]
                await _sleep(call.refused(response))

    async def _attempt[T](self, call: Call[T], openings: dial.Openings[Connection]) -> Response:
        refresh_routes(self._cluster)
        node, limit = call.begin()
        pool, connection = await self._pools.of_running_loop(), None
        try:
            idle = None if call.needs_new_connection else pool.take(node)
            connection = idle or await Connection.open(openings, call, node, limit)
            response = await connection.exchange(call, limit)
            call.check_subject(response)
        except BaseException as error:
            call.unanswered()  # also if the caller's own timeout has cancelled the task
            if connection:
                connection.close()
            if connection and isinstance(error, TransportError):
                dial.suspect(connection.peer)
                pool.discard(connection.node)
            raise
        finally:
            call.end()
        pool.put(connection)
        return response


async def _next_event(connection: Connection, watch: requests.Watch) -> Changes | Response:
    return await within(MAX_SILENCE, _read_event(connection, watch))


async def _read_event(connection: Connection, watch: requests.Watch) -> Changes | Response:
    if connection.parser.status != 200:
        return await connection.read()
    while True:
        if event := watch.on_line(await connection.readline()):
            return event


async def _sleep(pauses: Iterator[float]) -> None:
    for pause in pauses:
        await asyncio.sleep(pause)
