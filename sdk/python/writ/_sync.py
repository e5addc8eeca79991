"""The blocking client."""

import builtins
import functools
import os
import ssl
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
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
from ._sockets import Connection, Pool, refresh_routes
from ._tls import TlsFiles
from ._token import TokenSource


class Client:
    """A client for one cluster. It is safe to share between threads, and to inherit by a fork.

    nodes are the URLs of the nodes' HTTP APIs. By default, they are in the environment variable WRIT_URL, separated by
    commas. tenant acts for another tenant than the token's own.
    tls verifies https nodes; the default trusts the system's authorities. timeout is the number of
    seconds for which a call is retried. traceparent returns the caller's current W3C trace context; the
    default asks OpenTelemetry, if the program uses it.

    token is the bearer token, or a function that returns the current one. token_file names a file that holds it. A
    client that is in use loads it again every second, and at once if a node refuses it. It keeps the last good token
    if that fails. The function runs in a thread of its own, one call at a time. It should cache its token, replace it
    before it expires, and have a timeout.

    A token is sent beyond loopback only over verified TLS. insecure lifts that rule, as for a mesh that adds TLS.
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
        self._pool = Pool()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the idle connections."""
        self._pool.close()

    def submit(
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
        """Sends a command, and retries it on all nodes until its outcome is known or the timeout ends.

        command is a dataclass instance whose class has the command's name, or that name followed by
        fields. A missing key is generated, which protects only the retries of this call. To survive a
        crash of your program, store a key and issued_at first, and pass both to every call.

        It raises RejectedError, NotExecutedError or OutcomeUnknownError.
        """
        return self._run(
            requests.submit(kind, id, command, fields, key, self._cluster.issued_at(issued_at), if_version), timeout
        )

    def call[S, C, T](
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
        return self._run_as(request, lambda outcome: decode(command.reply, outcome.reply), timeout)

    def call_many[S, C, T](
        self, command: Command[S, C, T], items: Items[C], *, timeout: float | None = None
    ) -> builtins.list[T]:
        """Sends many commands of one type in few requests, and returns their replies in the order of the input.

        Each item is a tuple (id, message, key), or a BatchItem. The commands run in no order, even for one entity,
        and each succeeds or fails by itself. If any has failed, it raises BatchError, which has all results.

        It reads and checks the whole input first, up to a million commands. It then sends up to 1,000 at a time, and
        retries those that need it until the timeout, which begins anew for each such part. If a whole part gets
        no outcome, the rest is not sent.
        """
        batches = Batches(self._cluster, command, items, self._timeout if timeout is None else timeout)
        for part in batches:
            try:
                others = [dial.in_thread(functools.partial(self._finish, batch)) for batch in part[1:]]
                self._finish(part[0])
                for other in others:
                    other.result()
            except BaseException:  # such as KeyboardInterrupt, after which the threads must not go on retrying
                for batch in part:
                    batch.abandon()
                raise
        return batches.replies()

    def ask[S, C, T](self, query: Query[S, C, T], id: str, message: C, *, stale: bool = False) -> T:
        """Runs a query that an App declares, and returns its typed reply."""
        request = requests.query(query.kind.name, id, requests.name_of(message.__class__), None, None, stale)
        return self._run_as(requests.typed(request, message), lambda reply: decode(query.reply, reply.value))

    def get[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> S:
        """Returns the typed state of an entity whose kind an App declares."""
        return (self.get_versioned(kind, id, stale=stale))[0]

    def find[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> S | None:
        """Is like get, but returns None if the entity does not exist. See Reply.exists."""
        request = requests.typed(requests.read(kind.name, id, None, stale))
        state, reply = self._run_as(request, lambda reply: (decode(kind.state, reply.value), reply))
        return state if reply.exists else None

    def get_versioned[S](self, kind: Kind[S], id: str, *, stale: bool = False) -> tuple[S, int]:
        """Is like get, and also returns the version, for if_version."""
        request = requests.typed(requests.read(kind.name, id, None, stale))
        return self._run_as(request, lambda reply: (decode(kind.state, reply.value), reply.version))

    def states[S](self, kind: Kind[S], where: Selection = Selection()) -> Iterator[tuple[str, S]]:
        """Is like list for a kind that an App declares, and yields each entity's id and typed state."""
        token = None
        while token != "":
            request = requests.typed(requests.page(kind.name, where, True, 1000, token))
            found, token = self._run_as(request, lambda page: (kind._decode_states(page[0]), page[1]))
            yield from found

    def journal[S, T](self, kind: Kind[S], id: str, journal: Journal[T]) -> Iterator[T]:
        """Yields the events in an entity's journal, oldest first."""
        for entry in self.journal_entries(kind, id, journal):
            yield entry.event

    def journal_entries[S, T](
        self,
        kind: Kind[S],
        id: str,
        journal: Journal[T],
        *,
        cursor: str | None = None,
        from_sequence: int | None = None,
        page_size: int | None = None,
    ) -> Iterator[JournalEntry[T]]:
        """Yields a journal's entries up to the last one, and continues on another node after a failure.

        It starts after cursor, or else at from_sequence, or else at the oldest entry that is left. It never skips an
        entry, but raises an error with the reason EXPIRED if the next one has been removed.
        """
        while True:
            page = self.journal_page(kind, id, journal, cursor=cursor, from_sequence=from_sequence, page_size=page_size)
            yield from page.entries
            if not page.entries:
                return
            cursor = page.cursor

    def journal_page[S, T](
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
        return self._run_as(request, lambda page: requests.decode_page(journal.event, page))

    def outcome(self, kind: str, id: str, command: str, key: str, *, issued_at: datetime | None = None) -> KeyOutcome:
        """Looks up what happened to a key, without sending its command."""
        return self._run(requests.ask("outcome", kind, id, command, key, issued_at))

    def cancel(self, kind: str, id: str, command: str, key: str, *, issued_at: datetime | None = None) -> KeyOutcome:
        """Prevents a key from being executed. If it already was, the result has its outcome."""
        return self._run(requests.ask("cancel", kind, id, command, key, issued_at))

    def read(self, kind: str, id: str, *, min_version: int | None = None, stale: bool = False) -> Reply:
        """Returns an entity's state. With min_version, it waits until the entity has that version."""
        return self._run(requests.read(kind, id, min_version, stale))

    def query(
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
        return self._run(requests.query(kind, id, query, fields, min_version, stale))

    def count(self, kind: str, where: Selection = Selection()) -> int:
        """Counts the selected entities."""
        return self._run(requests.count(kind, where))

    def list(
        self, kind: str, where: Selection = Selection(), *, states: bool = True, page_size: int = 1000
    ) -> Iterator[Entity]:
        """Yields the selected entities, and fetches them page by page."""
        token = None
        while token != "":
            entities, token = self._run(requests.page(kind, where, states, page_size, token))
            yield from entities

    def watch(
        self, kind: str, id: str | None = None, *, cursor: str | None = None, existing: bool = False
    ) -> Generator[Changes]:
        """Yields the changes to a kind or to one entity, and reconnects where it stopped.

        With existing, it starts with all entities. An idle stream yields empty batches.
        """
        watch = requests.Watch(self._cluster, kind, id, cursor, existing, self._timeout)
        openings: dial.Openings[Connection] = dial.Openings()
        with closing(openings):
            while True:
                _sleep(watch.authorize())
                try:
                    with closing(Connection.open(openings, watch.call, *watch.call.begin())) as connection:
                        end = yield from _follow(connection, watch)
                    pauses = watch.call.refused(end) if end else iter(())
                except TransportError as error:
                    pauses = watch.call.failed(error)
                _sleep(pauses)

    def _run[T](self, request: Request[T], timeout: float | None = None) -> T:
        return self._run_as(request, lambda result: result, timeout)

    def _run_as[T, U](self, request: Request[T], convert: Callable[[T], U], timeout: float | None = None) -> U:
        call = Call(self._cluster, request, self._timeout if timeout is None else timeout)
        return call.decode(convert, self._complete(call))

    def _finish(self, batch: Batch) -> None:
        with batch:
            self._complete(batch)

    def _complete[T](self, call: Call[T]) -> T:
        openings: dial.Openings[Connection] = dial.Openings()
        with closing(openings):
            while True:
                _sleep(call.authorize())
                try:
                    response = self._attempt(call, openings)
                except TransportError as error:
                    _sleep(call.failed(error))
                    continue
                if result := call.result(response):
                    return result[0]
                _sleep(call.refused(response))

    def _attempt[T](self, call: Call[T], openings: dial.Openings[Connection]) -> Response:
        refresh_routes(self._cluster)
        node, limit = call.begin()
        connection = None
        try:
            idle = None if call.needs_new_connection else self._pool.take(node)
            connection = idle or Connection.open(openings, call, node, limit)
            response = connection.exchange(call, limit)
            call.check_subject(response)
        except BaseException as error:
            if connection:
                connection.close()
            if connection and isinstance(error, TransportError):
                self._pool.discard(connection.node)
            raise
        finally:
            call.end()
        self._pool.put(connection)
        return response


def _follow(connection: Connection, watch: requests.Watch) -> Generator[Changes, None, Response | None]:
    """Yields the batches of one connection, and returns the error that ends it, or None if it has an outdated token."""
    connection.send(watch.call.outgoing, watch.call.headers, MAX_SILENCE)
    if connection.parser.status != 200:
        return connection.read(MAX_SILENCE)
    while True:
        event = watch.on_line(connection.readline(MAX_SILENCE))
        if isinstance(event, Response):
            return event
        if event:
            yield event
            if not watch.advance(event):
                return None


def _sleep(pauses: Iterator[float]) -> None:
    for pause in pauses:
        time.sleep(pause)
