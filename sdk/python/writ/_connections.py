"""Keeps one connection to each node."""

import ssl
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import NamedTuple
from urllib.parse import urlsplit

from . import _protocol as wire
from ._calls import Calls
from ._link import Frame, Link, encode_frame
from ._retry import Cluster, Node, log
from ._token import authorization

# These limit the search for nodes behind a load balancer: its longest pause, and the connections of one round.
_MAX_SEARCH_PAUSE, _MAX_SEARCH_DIALS = 8, 8
# A stopping worker tries for this long to deliver its results while it has no node.
_STOP_TIME = 40.0
# A new connection waits this long for the first result of a token function.
_TOKEN_TIME = 1.0
_TICK = 0.1


class _View(NamedTuple):
    """What a node's latest ping has said."""

    current: bool
    nodes: dict[Node, str]


class Connections:
    """Each connection has a thread. work answers a frame of tasks."""

    def __init__(self, cluster: Cluster, query: str, work: Callable[[Link, Frame], None], calls: Calls) -> None:
        self._cluster, self._query, self._work, self._calls = cluster, query, work, calls
        self._stopping = threading.Event()
        self._stopped_at = 0.0
        self._finished = threading.Event()
        self._lock = threading.Lock()  # guards the next three fields, and the setting of _finished
        self._links: set[Link] = set()  # those that are served, including duplicates
        self._dialing: set[Node] = set()
        self._views: dict[str, _View] = {}  # by the id of each connected node
        for node in cluster.nodes:
            self._dial(node, "", node.host)
        threading.Thread(target=self._search, daemon=True).start()
        threading.Thread(target=self._expire_calls, daemon=True).start()

    def stop(self) -> None:
        """Takes no more work. The connections stay, and are renewed, while a call or a result is wanted."""
        self._stopped_at = self._stopped_at or time.monotonic()
        self._stopping.set()
        for link in self._links.copy():
            link.report_due.set()

    def finished(self) -> bool:
        return self._finished.is_set()

    def stopped(self) -> bool:
        return self._stopping.is_set()

    def connected(self) -> bool:
        return bool(self._views)

    def outdated(self) -> bool:
        """Reports whether a node has said that the manifest is not the current one."""
        with self._lock:
            return any(not view.current for view in self._views.values())

    def ready(self) -> bool:
        return self.connected() and not (self._stopping.is_set() or self.outdated() or self._missing())

    def _needs_nodes(self) -> bool:
        if not self.stopped():
            return True
        patient = time.monotonic() < self._stopped_at + _STOP_TIME
        return self._calls.holds(patient, self.connected())

    def _missing(self) -> set[str]:
        with self._lock:
            return {id for view in self._views.values() for id in view.nodes.values()} - self._views.keys()

    def _dial(self, node: Node, id: str, origin: str) -> None:
        with self._lock:
            if node not in self._dialing:
                threading.Thread(target=self._keep, args=(node, id, origin), daemon=True).start()
                self._dialing.add(node)

    def _keep(self, node: Node, id: str, origin: str) -> None:
        """Reconnects to a node for as long as it is configured or listed, unless another address reaches it."""
        pause, reported = 0.05, ""
        while not self.finished():
            with self._lock:
                listed = any(node in view.nodes for view in self._views.values())
                if node not in self._cluster.nodes and self._views and not listed:
                    self._dialing.discard(node)
                    return
            try:
                if id not in self._views and self._needs_nodes():
                    self._cluster.check_privacy(node)  # another node may have listed it
                    self._await_token()
                    with closing(_connect(node, origin)) as link:
                        first = self._greet(link)
                        id, pause, reported = first.get("node", ""), 0.05, ""
                        self._serve_once(node, link, first)
            except (OSError, ValueError) as error:
                if str(error) != reported and not self._stopping.is_set():
                    log.warning("writ: no connection to %s, retrying: %s", node.url, reported := str(error))
            except BaseException:  # if the thread ended, the process would stay alive without serving the node
                log.exception("writ: the connection to %s has failed, reconnecting", node.url)
            self._finished.wait(pause)
            pause = min(2 * pause, 1)

    def _search(self) -> None:
        """Dials the configured addresses again while a node is missing, because one may be a load balancer."""
        pause, dialed = 1, 0
        while not self._finished.wait(pause):
            missing = len(self._missing()) if self._needs_nodes() else 0
            pause = min(pause + 1, _MAX_SEARCH_PAUSE) if missing else 1
            for _ in range(missing and min(missing + len(self._views), _MAX_SEARCH_DIALS)):
                dialed += 1
                node = self._cluster.nodes[dialed % len(self._cluster.nodes)]
                threading.Thread(target=self._try, args=(node,), daemon=True).start()

    def _expire_calls(self) -> None:
        while not self._finish():
            self._calls.expire()
            if self._stopping.wait(0.5):
                time.sleep(_TICK)

    def _finish(self) -> bool:
        """Ends a stop if nothing is left to wait for. A connection that is still being opened is then not served."""
        with self._lock:
            if not self._links and not self._needs_nodes():
                self._calls.expire(stopped=True)
                self._finished.set()
        return self.finished()

    def _try(self, node: Node) -> None:
        with suppress(OSError, ValueError), closing(Link(node, node.host)) as link:  # _keep reports the missing node
            self._serve_once(node, link, self._greet(link))

    def _await_token(self) -> None:
        tokens = self._cluster.tokens
        for pause in tokens.refresh(time.monotonic() + _TOKEN_TIME):
            time.sleep(pause)
        if tokens.missing:
            raise ConnectionError(tokens.absence())

    def _greet(self, link: Link) -> Frame:
        link.takes_calls, link.token = not self.stopped(), self._cluster.tokens.latest()
        headers = self._cluster.headers | authorization(link.token)
        link.upgrade(self._query + ("" if link.takes_calls else "&leaving=1"), headers)
        return link.receive()

    def _serve_once(self, node: Node, link: Link, first: Frame) -> None:
        id = first.get("node", "")
        with self._lock:
            if self.finished():
                return
            duplicate = id in self._views
            self._views.setdefault(id, _view(node, first))
            self._links.add(link)
        try:  # the node may already have sent tasks to a duplicate, so that leaves in good order
            with self._calls.limits.attach(link):
                if duplicate:
                    link.signal("leave")
                else:
                    self._start_reports(link, first.get("reports", False), first.get("renewals", False))
                self._serve(node, link, first, None if duplicate else id)
        finally:
            self._calls.detach(link)
            with self._lock:
                self._links.remove(link)
                if not duplicate:
                    del self._views[id]

    def _start_reports(self, link: Link, reads_room: bool, renews: bool) -> None:
        """Tells a node of the free places, a stop and a new token, at each change. A slow node delays no other."""
        link.reported["renew"] = {"type": "renew", "token": link.token}

        def report() -> None:
            with link.reporting:
                if reads_room and (room := self._calls.limits.frame(link)):
                    link.report(room)
                if self.stopped():
                    link.report({"type": "leave", "stay": self._needs_nodes()})
                if renews:
                    link.report({"type": "renew", "token": self._cluster.tokens.latest()})

        def keep_reporting() -> None:
            with suppress(OSError, ValueError):  # reading fails too
                while not link.closed:
                    link.report_due.wait(_TICK)
                    link.report_due.clear()
                    report()

        report()
        threading.Thread(target=keep_reporting, daemon=True).start()

    def _serve(self, node: Node, link: Link, frame: Frame, id: str | None) -> None:
        """Answers a node's frames. id is None for a second connection to the same node."""
        idle, refusal = 0, ""
        name = frame.get("node", "")

        def status() -> dict[str, object]:
            return self._calls.status(link, name, reaches_all=not self._missing())

        while frame.get("type") != "bye":
            if frame.get("type") == "ping":
                if id is not None:
                    view = _view(node, frame)
                    with self._lock:
                        self._views[id] = view
                    for listed, its_id in view.nodes.items():
                        self._dial(listed, its_id, link.server_name)
                orphans = self._calls.orphans()
                link.send(encode_frame({"type": "pong", "status": status() | {"orphans": orphans}}))
                if frame.get("reason", "") not in ("", refusal):
                    log.warning("writ: %s does not accept the new token yet: %s", node.url, frame["reason"])
                refusal = frame.get("reason", "")
                idle = 0 if frame.get("current") else idle + 1
                if idle == 2 and not self.stopped():
                    log.warning(
                        'writ: %s sends no tasks, because this version is not current: run "writ deploy"', node.url
                    )
            elif frame.get("type") == "tasks":
                self._work(link, frame)
            elif frame.get("type") == "call" and self.stopped() and id is not None:
                self._refuse(link, name, frame["call"])
            elif frame.get("type") == "call":
                self._calls.begin(link, name, frame["call"])
            elif frame.get("type") == "claim" and id is None:  # this connection is about to close
                link.send(encode_frame({"type": "gone", "number": frame["number"]}))
            elif frame.get("type") == "claim":
                self._calls.claim(link, frame)
            elif frame.get("type") in ("unwanted", "fetch", "release"):
                if not self._calls.obey(link, frame):
                    link.send(encode_frame({"type": "gone", "number": frame["number"], "status": status()}))
            elif frame.get("type") == "dismiss":
                self._calls.dismiss(frame)
            frame = link.receive()
            self._calls.committed(link, frame.get("done", []))
        if id is not None and not self.stopped():
            raise ConnectionError(frame.get("reason", ""))

    def _refuse(self, link: Link, node: str, call: wire.Call) -> None:
        """Returns a call that has crossed the stop. The node hears of that first, so that it counts no attempt."""
        link.takes_calls = False
        with link.reporting:
            link.report({"type": "leave", "stay": True})  # until the refusal is committed
            self._calls.begin(link, node, call)


def _connect(node: Node, origin: str) -> Link:
    """Connects to a node that was listed by the one named origin."""
    try:
        return Link(node, node.host)
    except ssl.SSLCertVerificationError:
        if origin == node.host:
            raise
    return Link(node, origin)  # nodes behind a load balancer often have a certificate only for its name


def _view(origin: Node, ping: Frame) -> _View:
    nodes = {}
    for listed in ping.get("nodes", []):
        url = urlsplit(f"{'https' if origin.tls else 'http'}://{listed.get('address', '')}")
        if url.hostname and url.port:
            nodes[Node(url.geturl(), url.hostname, url.port, "", origin.tls)] = listed["id"]
    return _View(ping.get("current", False), nodes)
