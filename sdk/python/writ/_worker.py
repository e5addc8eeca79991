"""Keeps a worker connected to every node, and runs their tasks one at a time."""

import faulthandler
import hashlib
import logging
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import closing
from urllib.parse import quote, urlencode, urlsplit

from . import _protocol as wire
from ._link import Frame, Link
from ._retry import Cluster, Node

log = logging.getLogger("writ")

# A node waits this long for an answer. A handler that takes longer cannot be interrupted, so the process ends.
_STUCK = 5.0
_TICK = 0.1


class Worker:
    """Each connection has a thread. The main thread is the watchdog."""

    def __init__(
        self, cluster: Cluster, app: str, manifest: str, run_task: Callable[[wire.Task], list[wire.Result]]
    ) -> None:
        name = quote(f"{socket.gethostname()}-{os.getpid()}")[-255:]
        self._query = urlencode({"app": app, "manifest": hashlib.sha256(manifest.encode()).hexdigest(), "name": name})
        self._cluster, self._run_task = cluster, run_task
        self._stopping = False
        self._handling = threading.Lock()
        self._finished = 0  # tasks
        self._lock = threading.Lock()  # guards the next three fields
        self._threads: dict[Node, threading.Thread] = {}
        self._connected: set[str] = set()  # node ids
        self._listed: dict[Node, set[Node]] = {}  # the latest list from each open connection

    def run(self) -> None:
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._stop)
        with self._lock:
            for node in self._cluster.nodes:
                self._start(node, "")
        seen = -1
        while not self._stopping or self._connected:
            # faulthandler's timer also fires if a handler holds the interpreter lock. It prints all stacks.
            if (seen != self._finished or not self._handling.locked()) and sys.gettrace() is None:
                faulthandler.dump_traceback_later(_STUCK + _TICK, exit=True)
            seen = self._finished
            time.sleep(_TICK)
        faulthandler.cancel_dump_traceback_later()

    def _stop(self, *_: object) -> None:
        self._stopping = True

    def _start(self, node: Node, id: str) -> None:
        if node not in self._threads:
            self._threads[node] = threading.Thread(target=self._keep, args=(node, id), daemon=True)
            self._threads[node].start()

    def _keep(self, node: Node, id: str) -> None:
        """Reconnects to a node for as long as it is configured or listed, unless another address reaches it."""
        pause, reported = 0.05, ""
        while not self._stopping:
            with self._lock:
                if node not in self._cluster.nodes and self._listed and node not in set().union(*self._listed.values()):
                    del self._threads[node]
                    return
            try:
                if id not in self._connected:
                    with closing(Link(node)) as link:
                        link.upgrade(self._query, self._cluster.headers)
                        first = link.receive()
                        id, pause, reported = first.get("node", ""), 0.05, ""
                        self._serve_once(node, link, first)
            except (OSError, ValueError) as error:
                if str(error) != reported and not self._stopping:
                    log.warning("writ: no connection to %s, retrying: %s", node.url, reported := str(error))
            time.sleep(pause)
            pause = min(2 * pause, 1)

    def _serve_once(self, node: Node, link: Link, first: Frame) -> None:
        id = first.get("node", "")
        with self._lock:
            duplicate = id in self._connected
            self._connected.add(id)
        if duplicate:  # the node may already have sent tasks, so leave in good order
            self._serve(node, link, first, True)
            return
        try:
            self._serve(node, link, first, False)
        finally:
            with self._lock:
                self._connected.discard(id)
                self._listed.pop(node, None)

    def _serve(self, node: Node, link: Link, frame: Frame, duplicate: bool) -> None:
        left, idle = False, 0
        while frame.get("type") != "bye":
            if frame.get("type") == "ping":
                link.send({"type": "pong"})
                if not duplicate:
                    self._learn(node, frame.get("nodes", []))
                idle = 0 if frame.get("current") else idle + 1
                if idle == 5:
                    log.warning(
                        'writ: %s sends no tasks, because this version is not current: run "writ deploy"', node.url
                    )
            elif frame.get("type") == "tasks":
                link.send({"type": "results", "results": self._work(link, frame)})
            if (self._stopping or duplicate) and not left:  # a ping gets here within two seconds
                link.send({"type": "leave"})
                left = True
            frame = link.receive()
        if not left:
            raise ConnectionError(frame.get("reason", ""))

    def _work(self, link: Link, frame: Frame) -> list[list[wire.Result]]:
        results = []
        with self._handling:
            if frame.get("announce"):
                link.send({"type": "started"})
            for task in frame.get("tasks", []):
                results.append(self._run_task(task))
                self._finished += 1
        return results

    def _learn(self, origin: Node, nodes: list[dict[str, str]]) -> None:
        with self._lock:
            self._listed[origin] = set()
            for listed in nodes:
                url = urlsplit(f"{'https' if origin.tls else 'http'}://{listed.get('address', '')}")
                if url.hostname and url.port:
                    node = Node(url.geturl(), url.hostname, url.port, "", origin.tls)
                    self._listed[origin].add(node)
                    self._start(node, listed["id"])
