"""Runs the tasks of all nodes one at a time, and watches over the handlers."""

import asyncio
import hashlib
import os
import signal
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import quote, urlencode

from . import _protocol as wire
from ._calls import Calls
from ._connections import Connections
from ._exittimer import ExitTimer
from ._limits import Limits
from ._link import Frame, Link, encode_results
from ._retry import Cluster, log
from ._runner import End, Runner
from ._version import __version__

# A node waits this long for an answer. A handler that takes longer is interrupted.
_STUCK = 5.0
# If it still runs this much later, because it blocks or has caught the exception, the process ends.
_INTERRUPT_TIME = 1.0
# While sink functions run, a node waits this much longer for a late handler, and so does the worker.
_CALL_GRACE = 30.0
_TICK = 0.1
# After this many seconds, a frame's remaining tasks are left to the node, so that its answer is not late.
_FRAME_TIME = 0.5


class HandlerTimeout(BaseException):
    """Interrupts a handler. It is no Exception, so that the handler does not catch it by accident."""

    def __str__(self) -> str:
        return "the handler has run for five seconds"


class _Watchdog:
    """Ends the process if a thread keeps the interpreter lock. No other thread can act then, but an ExitTimer can."""

    def __init__(self) -> None:
        self.enabled = False  # set only if the worker owns its process
        self.timer = ExitTimer()
        self._lock = threading.Lock()
        self._functions: dict[object, float] = {}  # the time at which each running call times out
        self._patient_until = 0.0  # the latest of them

    def beat(self) -> None:
        """Shows that the process is not blocked, and updates its limits."""
        with self._lock:
            self._set_limits()

    def begin_function(self, key: object, timeout: float) -> None:
        """Counts a call, which may keep the lock until its timeout."""
        with self._lock:
            self._functions[key] = times_out = time.monotonic() + timeout
            self._patient_until = max(self._patient_until, times_out)
            self._set_limits()

    def end_function(self, key: object) -> None:
        with self._lock:
            if self._functions.pop(key) == self._patient_until:
                self._patient_until = max(self._functions.values(), default=0)
            self._set_limits()

    def _set_limits(self) -> None:
        if self.enabled:
            limit = _STUCK + 2 * _INTERRUPT_TIME
            self.timer.set_limits(limit + self.grace(), limit + _CALL_GRACE, self._patient_until)
        else:
            self.timer.set_limits(0, 0, 0)

    def grace(self) -> float:
        """Returns how much longer a late handler may take, because an exit would repeat the running calls."""
        return _CALL_GRACE if self._functions else 0


class Worker:
    """A running worker. Create it with App.start."""

    def __init__(
        self,
        cluster: Cluster,
        app: str,
        manifest: str,
        run_task: Callable[[wire.Task, Callable[[], None]], list[wire.Result]],
        runner: Runner,
        limits: Limits,
    ) -> None:
        """Only the library calls this."""
        self._cluster, self._app, self._run_task, self._runner = cluster, app, run_task, runner
        self._limits = limits
        self._hash = hashlib.sha256(manifest.encode()).hexdigest()
        self._connections: Connections | None = None
        self._supervisor: threading.Thread | None = None
        self._stopping = False
        self._handling = threading.Lock()
        self._handler_thread: int | None = None
        self._steps = 0
        self._watchdog = _Watchdog()
        self._debugged = False  # set once a handler has waited in a debugger

    def __enter__(self) -> Worker:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    async def __aenter__(self) -> Worker:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop_async()

    @property
    def ready(self) -> bool:
        """Whether the worker is connected to all live nodes, and its manifest is the current one."""
        alive = self._supervisor is not None and self._supervisor.is_alive()  # a fork inherits no threads
        return alive and not self._stopping and self._connections is not None and self._connections.ready()

    def stop(self) -> None:
        """Begins no more calls, finishes the tasks and the running calls, delivers their results, and disconnects."""
        self._begin_stop()
        if self._runner.loop and self._runner.loop is _running_loop():
            raise RuntimeError("stop would block the loop that the functions need: await worker.stop_async()")
        if self._supervisor:
            self._supervisor.join()

    async def stop_async(self) -> None:
        """Is like stop, but does not block the event loop."""
        self._begin_stop()
        while self._supervisor and self._supervisor.is_alive():  # the functions may need all of the loop's threads
            await asyncio.sleep(_TICK)

    def _begin_stop(self) -> None:
        self._stopping = True
        if self._connections:
            self._connections.stop()

    def _run(self) -> None:
        _on_stop_signals(lambda *_: setattr(self, "_stopping", True))
        watchdog = self._watchdog
        watchdog.timer.open()
        watchdog.enabled = not _debugger_attached()
        watchdog.beat()
        try:
            supervisor = self._start()
            while supervisor.is_alive():
                watchdog.enabled = not _debugger_attached()
                watchdog.timer.check_watcher()
                supervisor.join(_TICK)
        finally:
            watchdog.enabled = False
            watchdog.beat()
            watchdog.timer.close()

    def _start(self) -> threading.Thread:
        self._cluster.check_privacy(*self._cluster.nodes)
        probe = _serve_readiness(self, address) if (address := os.environ.get("WRIT_READY_ADDR")) else None
        name = quote(f"{socket.gethostname()}-{os.getpid()}")[-255:]
        query = urlencode({"app": self._app, "manifest": self._hash, "name": name, "library_version": __version__})
        query += "&functions=1&takeovers=1&reports=1"
        self._connections = Connections(self._cluster, query, self._work, Calls(self._call, self._limits))
        self._supervisor = threading.Thread(target=self._supervise, args=(self._connections, probe), daemon=True)
        self._supervisor.start()
        return self._supervisor

    def _supervise(self, connections: Connections, probe: ThreadingHTTPServer | None) -> None:
        seen, ticks = -1, 0
        stuck, lost = round(_STUCK / _TICK), round((_STUCK + _INTERRUPT_TIME) / _TICK)
        while not self._stopping or not connections.finished():
            if self._stopping:
                self._begin_stop()
            self._watchdog.beat()
            self._runner.check()
            thread = self._handler_thread
            seen, ticks = self._steps, ticks + 1 if thread and seen == self._steps else 0
            if thread and ticks >= stuck and _in_debugger(thread):
                self._debugged, ticks = True, 0
            elif thread != self._handler_thread or seen != self._steps:
                ticks = 0  # the handler has just returned, and an interruption would break its connection
            elif thread and ticks == stuck:
                _interrupt(thread)
            elif thread and ticks >= lost + self._watchdog.grace() / _TICK:
                _exit(thread)
            time.sleep(_TICK)
        if probe:
            probe.shutdown()
            probe.server_close()

    def _work(self, link: Link, frame: Frame) -> None:
        results: list[list[wire.Result]] = []
        end = time.monotonic() + _FRAME_TIME
        with self._handling:
            began = time.perf_counter()
            if frame.get("announce") and not self._debugged:  # the node would take a breakpoint for an endless loop
                link.signal("started")
            try:
                for task in frame.get("tasks", []):
                    late = results and time.monotonic() > end
                    results.append([] if late else self._run_task(task, self._begin_step))
            finally:
                self._handler_thread = None
                self._watchdog.timer.set_handler(0)
            took = time.perf_counter() - began
        link.send(encode_results(results, may_skip=True, seconds=took))

    def _call(self, call: wire.Call, end: End) -> None:
        def finish(result: wire.Result) -> None:
            try:
                end(result)
            finally:
                self._watchdog.end_function(end)

        self._watchdog.begin_function(end, call["timeout"] / 1e6)
        self._runner.start(call, finish)

    def _begin_step(self) -> None:
        self._steps += 1
        self._handler_thread = threading.get_ident()
        self._watchdog.timer.set_handler(threading.current_thread().native_id or 0)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    with suppress(RuntimeError):
        return asyncio.get_running_loop()
    return None


def _on_stop_signals(handler: Callable[..., None]) -> None:
    """Handles SIGTERM and SIGINT in this process, but not in its forks, which multiprocessing must be able to end."""
    numbers = [signal.SIGTERM, signal.SIGINT]
    if sys.platform == "win32":
        numbers.append(signal.SIGBREAK)  # Windows cannot send SIGTERM
    former = {number: signal.signal(number, handler) for number in numbers}
    forking = threading.local()

    # A signal that reached a new process before it has restored the handlers would be lost.
    def block() -> None:
        forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, former)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, forking.mask)

    def restore() -> None:
        for number, earlier in former.items():
            if signal.getsignal(number) is handler:
                signal.signal(number, signal.SIG_DFL if earlier is None else earlier)
        unblock()

    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=restore)


def _debugger_attached() -> bool:
    return "pydevd" in sys.modules or sys.gettrace() is not None


def _stack(thread: int) -> traceback.StackSummary:
    top = sys._current_frames().get(thread)
    return traceback.extract_stack(top) if top else traceback.StackSummary()


def _in_debugger(thread: int) -> bool:
    return "pydevd" in sys.modules or any(os.path.basename(f.filename) in ("bdb.py", "pdb.py") for f in _stack(thread))


def _interrupt(thread: int) -> None:
    """Raises HandlerTimeout in a thread, as soon as that runs Python code."""
    with suppress(ImportError, AttributeError):  # only CPython can
        import ctypes

        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(HandlerTimeout))


def _exit(thread: int) -> None:
    threading.Timer(1, os._exit, [1]).start()  # the handler may hold the log's lock
    log.critical("writ: a handler has run for five seconds, so the worker exits\n%s", "".join(_stack(thread).format()))
    os._exit(1)


def _serve_readiness(worker: Worker, address: str) -> ThreadingHTTPServer:
    class Probe(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response_only(200 if worker.ready else 503)
            self.end_headers()

    class Server(ThreadingHTTPServer):
        address_family = socket.AF_INET6 if address.startswith("[") else socket.AF_INET

    host, _, port = address.rpartition(":")
    if not port.isdecimal():
        raise ValueError(f"WRIT_READY_ADDR is {address!r}: give host:port or :port")
    server = Server((host.strip("[]"), int(port)), Probe)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
