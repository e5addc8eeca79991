"""Decides where a call's attempts go and when it ends. It does no I/O, so both clients share it."""

import ipaddress
import json
import logging
import os
import random
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple
from urllib.parse import quote, unquote, urlsplit

from ._budget import RetryBudget
from ._errors import NotExecutedError, OutcomeUnknownError, RejectedError, WritError
from ._json import Json
from ._routes import Routes
from ._tls import TlsFiles
from ._token import TokenSource, authorization
from ._tracing import current_traceparent

Body = dict[str, Json]
Problem = tuple[str, str, dict[str, str]]
"""The reason, the detail and the metadata of an error."""

log = logging.getLogger("writ")

RETRIED = frozenset({"NOT_EXECUTED", "OVERLOADED", "NOT_YET", "OUTCOME_UNKNOWN", "IN_FLIGHT"})

# The first attempts are short, so that a frozen node is left quickly. Later ones outlast the 30 seconds
# for which a node waits for a deferred reply.
MIN_ATTEMPT, MAX_ATTEMPT = 5.0, 35.0
_SIMULATED_ATTEMPT = 86400.0  # a handler may be stopped in a debugger
MIN_PAUSE, MAX_PAUSE = 0.025, 2.0

# No retry starts this close to the deadline. Cutting it off would turn "not executed" into "unknown".
LAST_ATTEMPT = 0.25

# For this long after its first failure, a call retries without a token of the budget, unless a node says that it
# is overloaded. That covers an election, so that an empty budget does not slow a failover.
FAILOVER_PERIOD = 5.0

# A node sends a batch at least every five seconds, so a stream that is silent for this long is dead.
MAX_SILENCE = 20.0

# A node reads this many bytes of a request's path and headers. Beyond that, it may reset the connection.
MAX_HEAD = 64 << 10

# The most idle connections that a client keeps per node.
MAX_IDLE = 64


class Node(NamedTuple):
    url: str
    host: str
    port: int
    prefix: str
    tls: ssl.SSLContext | TlsFiles | None


class Cluster:
    """The addresses and credentials of a client."""

    def __init__(
        self,
        urls: Sequence[str] | None,
        tokens: TokenSource | None,
        tenant: str | None,
        tls: ssl.SSLContext | TlsFiles | None,
        traceparent: Callable[[], str | None] | None = None,
        insecure: bool = False,
    ) -> None:
        self._insecure = insecure
        self.traceparent = traceparent or current_traceparent
        urls = os.environ.get("WRIT_URL", "") if urls is None else urls
        urls = [u.strip() for u in (urls.split(",") if isinstance(urls, str) else urls) if u.strip()]
        if not urls:
            raise ValueError("give the URL of at least one node, such as http://localhost:7401, or set WRIT_URL")
        if tls is None and any(url.startswith("https:") for url in urls):
            tls = TlsFiles()
        self.nodes = [_parse_node(url, tls) for url in urls]
        self.preferred = random.randrange(len(self.nodes))
        """The node for calls that need no leader, or whose leader is not known. It is the last to have answered one."""
        self.routes = Routes(len(self.nodes))
        self.budget, self.outcome_budget = RetryBudget(), RetryBudget()
        self.headers = {"Content-Type": "application/json"}
        self.tokens = tokens or TokenSource(None, None)
        self.own_tenant: str | None = None
        """The latest tenant that a node has named, escaped as in a header. It is empty if the lookup has named none."""
        self.virtual_time: Callable[[], datetime | None] = lambda: None
        """The clock of a test's Runtime, if that is the cluster. It then makes the retries itself."""
        if tenant is not None:
            self.headers["Writ-Tenant"] = quote(printable("the tenant", tenant, ascii_only=False), safe="")

    def issued_at(self, given: datetime | None) -> datetime:
        """Returns the time of a command's first attempt."""
        return given or self.virtual_time() or datetime.now(UTC)

    def check_privacy(self, *nodes: Node) -> None:
        """Raises ValueError if others could read the token on its way to one of the nodes."""
        if self._insecure or not (self.tokens.value or self.tokens.changes):
            return
        for node in nodes:
            if not (_is_verified(node.tls) or _is_local(node.host)):
                advice = "use https:// and verify the certificate, or on a trusted network pass insecure=True"
                problem = f"{node.url} would get the token without verified TLS"
                raise ValueError(f"{problem}: {advice} (for a worker, set WRIT_INSECURE=true)")


def _is_verified(tls: ssl.SSLContext | TlsFiles | None) -> bool:
    return isinstance(tls, TlsFiles) or tls is not None and tls.check_hostname  # that implies a verified certificate


def _is_local(host: str) -> bool:
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return host == "localhost"
    return address.is_loopback or address.is_unspecified


def _parse_node(url: str, tls: ssl.SSLContext | TlsFiles | None) -> Node:
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query or parts.username:
        raise ValueError(f"{url!r} is not the URL of a node's HTTP port: write it as http://localhost:7401")
    secure = parts.scheme == "https"
    if tls is not None and not secure:
        raise ValueError(f"{url!r} would not use TLS: write https://")
    return Node(url, parts.hostname, parts.port or (443 if secure else 80), parts.path.rstrip("/"), tls)


def printable(what: str, text: str, ascii_only: bool = True) -> str:
    """Returns text if it can be sent in a header. The error never repeats it, because it may be secret."""
    if not (text and text.isprintable() and (text.isascii() or not ascii_only)):
        raise ValueError(f"{what} must not be empty, and must be printable{' ASCII' if ascii_only else ''}")
    return text


@dataclass(slots=True)
class Request[T]:
    method: str
    path: str
    parse: Callable[[Body, int], T]
    """Builds the result from the response and the number of attempts."""
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes | None = None
    key: str | None = None
    """Set only for a command."""
    issued_at: datetime | None = None
    subject: tuple[str, str] = ("", "")
    """What the response must repeat: the entity as kind/id, and the key."""
    entity: tuple[str, str] | None = None
    """The kind and the id whose leader should get the request. A stale read has none, and can go to any replica."""
    waits: bool = False
    """Whether it waits for a version, so that a late answer says nothing about the node."""


_TENANT_LOOKUP = Request("GET", "/v1/", lambda *_: None)


class Response(NamedTuple):
    status: int
    retry_after: str | None
    body: bytes
    entity: str | None = None
    key: str | None = None
    tenant: str | None = None


class TransportError(Exception):
    """An attempt got no complete response."""

    def __init__(self, cause: BaseException, sent: bool) -> None:
        super().__init__(str(cause) or type(cause).__name__)
        self.sent = sent
        self.permanent = isinstance(cause, ssl.SSLCertVerificationError)


def stored_error(body: Body) -> RejectedError | OutcomeUnknownError:
    """Converts a stored rejection. An unfinished deferred reply is stored as one, but may have taken effect."""
    if body.get("executed") != "no":
        return OutcomeUnknownError(*problem_of(body))
    error = RejectedError(*problem_of(body))
    error.replayed, error.version = body.get("replayed") is True, integer(body, "version")
    error.not_compared = body.get("not_compared") is True
    return error


def problem_of(body: Body) -> Problem:
    metadata = body.get("metadata")
    details = {name: str(value) for name, value in metadata.items()} if isinstance(metadata, dict) else {}
    return str(body.get("reason", "")), str(body.get("detail", "")), details


def waits_for_entity(problem: Problem) -> bool:
    """Reports whether a refusal is the entity's own answer, which is no sign of a failure or of overload."""
    return problem[0] == "NOT_YET" or "pending_until" in problem[2]


def _refuses_token(status: int, body: Body | None) -> bool:
    """Reports whether a node, or a proxy before it, has not accepted a token. A stream's end has only the reason."""
    return status == 401 or body is not None and body.get("reason") == "UNAUTHENTICATED" and not body.get("rejected")


def may_pass(status: int) -> bool:
    """Reports whether a proxy's status stands for a temporary problem."""
    return status >= 500 or status in (408, 429)


def integer(body: Body, name: str) -> int:
    value = body.get(name)
    return value if isinstance(value, int) else 0


def parse_object(text: bytes) -> Body | None:
    try:
        value: Json = json.loads(text)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


class Call[T]:
    """The attempts of one request. After each failure, its methods yield pauses or raise the final error.

    A command's key is unknown in any other tenant, to which a new token or a changed rule can lead. So its attempts
    expect the tenant of the client's token, which the first one may have to look up.
    """

    def __init__(self, cluster: Cluster, request: Request[T], timeout: float) -> None:
        if not timeout > 0:
            raise ValueError(f"the timeout is {timeout}: give a positive number of seconds")
        self.request = request
        self.outgoing: Request[T] | Request[None] = request
        """What the current attempt sends."""
        self.headers: dict[str, str] = {}
        self._shared_headers = dict(cluster.headers)
        self._keeps_tenant = request.key is not None and "Writ-Tenant" not in cluster.headers
        self.needs_new_connection = False
        """Set once an attempt has got no answer, because the idle connections may have met the same fate."""
        self.token = ""
        """The bearer token of the current attempt."""
        self._renewed = False  # set if that replaces one for which the previous attempt was refused
        self._cluster = cluster
        self._simulated = cluster.virtual_time() is not None
        self._leader = cluster.routes.leader(*request.entity) if request.entity else None
        self._index = cluster.routes.pick(cluster.preferred if self._leader is None else self._leader)
        self._awaited: int | None = None  # the node whose silence the current attempt measures
        self._deadline = time.monotonic() + timeout
        self._attempts = 0
        self._attempt_limit = MIN_ATTEMPT
        self._pause = MIN_PAUSE
        self._in_doubt = False
        self._tenant = ""  # the one in which the attempts are executed, as far as that is known
        self._attempt_began = 0.0
        self._failing_since: float | None = None
        self._needs_token = False
        self._untrusted: set[int] = set()
        if traceparent := cluster.traceparent():
            self._shared_headers["traceparent"] = printable("the traceparent", traceparent)
        if (size := len(request.path) + sum(map(len, request.headers.values()))) > MAX_HEAD:
            detail = f"the request's path and headers have {size} bytes, limit of HTTP headers is {MAX_HEAD}"
            metadata = {"limit": "of HTTP headers", "max": str(MAX_HEAD), "size": str(size)}
            error = WritError if request.key is None else NotExecutedError
            raise self._describe(error("TOO_LARGE", f"{detail}: shorten the id or the key", metadata))

    @property
    def _looks_up(self) -> bool:
        return self.outgoing is _TENANT_LOOKUP

    def authorize(self) -> Iterator[float]:
        """Yields pauses until the next attempt has its bearer token, and prepares that attempt."""
        tokens = self._cluster.tokens
        yield from tokens.refresh(self._deadline)
        while tokens.missing:
            yield from self._retry(("NOT_EXECUTED", tokens.absence(), {}), True)
            yield from tokens.refresh(self._deadline)
        self.token = tokens.value
        known = self._cluster.own_tenant
        self.outgoing = _TENANT_LOOKUP if self._keeps_tenant and self.token and known is None else self.request
        self.headers = {**self._shared_headers, **self.outgoing.headers, **authorization(self.token)}
        if self._keeps_tenant and not (self._in_doubt and self._tenant):
            self._tenant = known or ""
        if self._tenant and (self.token or self._in_doubt):
            self.headers["Writ-Expected-Tenant"] = self._tenant

    def begin(self) -> tuple[Node, float]:
        """Returns the node and the time limit of the next attempt."""
        self._attempts += 1
        self._attempt_began = time.monotonic()
        if self.request.entity and not self.request.waits:
            self._awaited = self._index
            self._cluster.routes.begin_wait(self._index, self._attempt_began)
        return self._cluster.nodes[self._index], self.limit()

    def end(self) -> None:
        """Is called when an attempt has ended, in whichever way."""
        if self._awaited is not None:
            self._cluster.routes.end_wait(self._awaited)

    def limit(self) -> float:
        """Returns for how long the current attempt may wait for the node."""
        if self._simulated:
            return _SIMULATED_ATTEMPT
        return max(0.001, min(self._attempt_limit, self._deadline - time.monotonic()))

    def connected_to(self, node: Node) -> None:
        """Continues the attempt on a node, whose slow connection may be from an earlier attempt."""
        if self._cluster.nodes[self._index] != node:
            self._index = self._cluster.nodes.index(node)

    def check_subject(self, response: Response) -> None:
        """Raises TransportError if the response belongs to another request."""
        if response.entity and (unquote(response.entity), unquote(response.key or "")) != self.outgoing.subject:
            raise TransportError(ValueError("the response belongs to another request"), sent=True)

    def decode[U](self, convert: Callable[[T], U], result: T) -> U:
        """Converts a result to its declared type. A failure must not pass for a refusal of the command."""
        try:
            return convert(result)
        except Exception as error:
            if self.request.key is None:
                raise self._describe(WritError("UNREADABLE_REPLY", str(error))) from error
            detail = f"the command was executed, but its reply does not fit the declared type: {error}"
            raise self._describe(OutcomeUnknownError("UNREADABLE_REPLY", detail)) from error

    def unanswered(self) -> None:
        """Makes later calls begin at another node."""
        self._cluster.routes.failed(self._index)
        if self._cluster.preferred == self._index:
            self._cluster.preferred = (self._index + 1) % len(self._cluster.nodes)

    def result(self, response: Response) -> tuple[T] | None:
        """Returns the result in a tuple, or None if the response is not a success from Writ."""
        self._cluster.routes.answered(self._index)
        if response.tenant and "Writ-Tenant" not in self._shared_headers:
            self._cluster.own_tenant = response.tenant
        body = parse_object(response.body) if response.status == 200 and not self._looks_up else None
        if body is None or self.request.key is not None and body.get("executed") != "yes":
            return None
        try:
            result = self.request.parse(body, self._attempts)
        except KeyError, TypeError, ValueError:
            return None
        self.succeeded()
        return (result,)

    def succeeded(self) -> None:
        if self._index != self._leader:  # or stale reads would change their replica, and often go back in time
            self._cluster.preferred = self._index
        self._answered()

    def refused(self, response: Response) -> Iterator[float]:
        if self._looks_up and (response.tenant or not may_pass(response.status) and response.status != 401):
            # A proxy may not pass the lookup on. The answer to the command then names the tenant.
            self._cluster.own_tenant = self._cluster.own_tenant or ""
            self._renewed = False
            self._attempts -= 1  # only a failed lookup counts
            return
        body, tokens = parse_object(response.body), self._cluster.tokens
        # Never renew twice in a row, because a function may return another bad token each time.
        renews = _refuses_token(response.status, body) and not self._renewed
        if renews:
            yield from tokens.reload(self.token, self._deadline)
        self._renewed = renews and tokens.value != self.token and time.monotonic() + LAST_ATTEMPT < self._deadline
        if not self._renewed:
            yield from self._handle_refusal(response, body)

    def _handle_refusal(self, response: Response, body: Body | None) -> Iterator[float]:
        if body is None or not body.get("reason") or body.get("executed") not in ("no", "unknown"):
            if response.status in (414, 431):  # the request was not read
                detail = f"the request's path and headers exceed a proxy's limit, or a node's of {MAX_HEAD} bytes"
                return self._retry(("TOO_LARGE", detail, {"limit": "of HTTP headers"}), False)
            # A proxy may have passed the request on before it failed.
            self._doubt(True)
            self.unanswered()
            detail = f"{self._cluster.nodes[self._index].url} answered with status {response.status}, but not as Writ"
            return self._retry(("", detail, {}), may_pass(response.status))
        if body.get("rejected"):
            self._answered()
            raise self._describe(stored_error(body))
        if "Writ-Expected-Tenant" in self.headers and "expected_tenant" in (metadata := problem_of(body)[2]):
            # The node has refused this attempt, but cannot know of the earlier ones.
            self._cluster.own_tenant = quote(metadata.get("tenant", ""), safe="")
            return self._retry(problem_of(body), not self._in_doubt, same_node=True)
        self._doubt(body["executed"] == "unknown", response.tenant)
        wait = float(response.retry_after) if response.retry_after and response.retry_after.isdecimal() else 0
        return self._retry(problem_of(body), str(body["reason"]) in RETRIED, wait)

    def failed(self, error: TransportError) -> Iterator[float]:
        self._doubt(error.sent)
        self.unanswered()
        if error.sent:
            self.needs_new_connection = True
            self._attempt_limit = min(2 * self._attempt_limit, MAX_ATTEMPT)
        if error.permanent:
            self._untrusted.add(self._index)
        detail = f"no answer from {self._cluster.nodes[self._index].url}: {error}"
        return self._retry(("", detail, {}), len(self._untrusted) < len(self._cluster.nodes))

    def _doubt(self, may_be_executed: bool, tenant: str | None = None) -> None:
        """Records whether an attempt may have been executed, and the tenant that its answer has named."""
        self._in_doubt |= may_be_executed and not self._looks_up
        if may_be_executed and tenant and self._keeps_tenant:
            self._tenant = tenant

    def _retry(self, problem: Problem, helps: bool, wait: float = 0, same_node: bool = False) -> Iterator[float]:
        """Yields pauses until the retry budget allows another attempt."""
        now = time.monotonic()
        # An attempt that has timed out may have waited for a deferred reply, and its growing limit bounds the load.
        if not helps or waits_for_entity(problem) or now - self._attempt_began >= MIN_ATTEMPT:
            self._answered()
        else:
            self._failing_since = self._failing_since or now
            self._needs_token |= problem[0] == "OVERLOADED" or now - self._failing_since > FAILOVER_PERIOD
            if problem[0] != "OVERLOADED":
                self._cluster.routes.forget()
        wait += random.uniform(0, self._pause)
        while helps and not self._simulated and time.monotonic() + wait + LAST_ATTEMPT < self._deadline:
            self._pause = min(2 * self._pause, MAX_PAUSE)
            log.debug("writ: retrying %s in %.2f s: %s %s", self.request.path, wait, *problem[:2])
            yield wait
            if not self._needs_token or self._budget().take():
                self._index = self._index if same_node else self._next_node(problem)
                return
            wait = random.uniform(0, self._pause)
        if self.request.key is None:
            raise self._describe(WritError(*problem))
        # A later refusal says nothing about an attempt whose answer was lost.
        raise self._describe((OutcomeUnknownError if self._in_doubt else NotExecutedError)(*problem))

    def _next_node(self, problem: Problem) -> int:
        routes, entity = self._cluster.routes, self.request.entity
        # Another node would only forward such a call, and does not know of its earlier attempts.
        stays = problem[0] == "OVERLOADED" or "pending_until" in problem[2]
        leader = routes.leader(*entity) if entity and stays else None
        return routes.pick(self._index + 1, leaving=self._index) if leader is None else routes.pick(leader)

    def _budget(self) -> RetryBudget:
        """A command that may need only its outcome does not compete with a crowd of refused calls for tokens."""
        return self._cluster.outcome_budget if self._in_doubt and self.request.key is not None else self._cluster.budget

    def _answered(self) -> None:
        self._budget().answered(self._needs_token)
        self._needs_token = False
        self._failing_since = None

    def _describe(self, error: WritError) -> WritError:
        error.attempts, error.key, error.issued_at = self._attempts, self.request.key, self.request.issued_at
        return error
