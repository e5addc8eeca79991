"""Ends a blocked process without needing its interpreter lock, and stands still while the process is paused.

faulthandler's timer needs no lock either, but it fires as soon as a paused process continues. So another process counts
the time, and runs this file for that. faulthandler's timer takes over where there is no such process.
"""

import faulthandler
import mmap
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, suppress

_TICK = 0.1
_STDIN, _STDERR = 0, 2

# The numbers that both processes share. Times are in milliseconds. See ExitTimer.set_limits.
_SLOTS = _BEATS, _HANDLER, _HANDLER_LIMIT, _LIMIT, _PATIENT_UNTIL = range(5)
_SHARED_BYTES = 8 * len(_SLOTS)


class ExitTimer:
    """The process counts as blocked while it calls none of the methods."""

    def __init__(self) -> None:
        self._shared = memoryview(bytearray(_SHARED_BYTES)).cast("q")
        self._watcher: socket.socket | None = None  # each process notices when the other one closes its end
        self._fallback_at = 0.0  # when faulthandler's timer fires, if it is set

    def open(self) -> None:
        """Starts the watcher, if the system allows it."""
        if sys.platform != "linux" or not sys.executable or hasattr(sys, "frozen") or not os.path.isfile(__file__):
            return
        with suppress(OSError, ImportError, AttributeError), ExitStack() as opened:
            opened.callback(os.close, proc := os.open("/proc/self", os.O_RDONLY))
            opened.callback(os.close, memory := _anonymous_file())
            os.ftruncate(memory, _SHARED_BYTES)
            self._shared = _map(memory)
            _exit_on(signal.SIGRTMAX)
            own, other = socket.socketpair()
            own.setblocking(False)
            subprocess.run(
                [sys.executable, "-I", "-S", __file__, str(os.getpid()), str(proc), str(memory)],
                stdin=opened.enter_context(other).fileno(),
                stdout=subprocess.DEVNULL,
                pass_fds=[proc, memory],
                start_new_session=True,  # Ctrl-C is for the worker
            )
            self._watcher = own

    def close(self) -> None:
        watcher, self._watcher = self._watcher, None
        if watcher:
            watcher.close()

    def check_watcher(self) -> None:
        """Falls back to faulthandler's timer if the watcher has ended."""
        with suppress(OSError):
            if (watcher := self._watcher) and not watcher.recv(1):
                self.close()

    def set_limits(self, handler: float, other: float, patient_until: float) -> None:
        """Sets for how many seconds a handler, or anything else, may block the process. 0 stops the timer.

        The second limit applies only after patient_until, which is a time.monotonic, or 0 if no function runs.
        """
        self._shared[_BEATS] += 1
        self._shared[_HANDLER_LIMIT] = round(handler * 1000)
        self._shared[_LIMIT] = round(other * 1000)
        self._shared[_PATIENT_UNTIL] = round(patient_until * 1000)
        if not self._watcher:
            self._set_fallback()

    def set_handler(self, thread: int) -> None:
        """Takes the native id of the thread in which a handler begins, or 0 once it has ended."""
        self._shared[_BEATS] += 1
        self._shared[_HANDLER] = thread
        if thread and not self._watcher:
            self._set_fallback()

    def _set_fallback(self) -> None:
        """That timer cannot tell who blocks the process. It rests while nothing runs, so that a pause is harmless."""
        shared, now = self._shared, time.monotonic()
        if shared[_LIMIT] and (shared[_HANDLER] or shared[_PATIENT_UNTIL]):
            at = max(now + shared[_HANDLER_LIMIT] / 1000, shared[_PATIENT_UNTIL] / 1000)
            if abs(at - self._fallback_at) > _TICK:  # each setting starts a thread
                self._fallback_at = at
                faulthandler.dump_traceback_later(at - now, exit=True)
        elif self._fallback_at:
            self._fallback_at = 0
            faulthandler.cancel_dump_traceback_later()


def _anonymous_file() -> int:
    if hasattr(os, "memfd_create"):  # it needs no writable directory, but some builds of Python lack it
        return os.memfd_create("writ")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


def _map(memory: int) -> memoryview:
    return memoryview(mmap.mmap(memory, _SHARED_BYTES)).cast("q")


def _exit_on(number: int) -> None:
    """Makes a signal print all stacks and end the process. Unlike SIGKILL, that works for a container's process 1."""
    import ctypes

    libc = ctypes.CDLL(None)
    faulthandler.unregister(number)
    libc.signal(number, libc._exit)
    faulthandler.register(number, _STDERR, chain=True)


def _status(proc: int, path: str, field: bytes) -> bytes:
    with open(os.open(path, os.O_RDONLY, dir_fd=proc), "rb") as status:
        return status.read().partition(b"\n" + field + b":")[2].partition(b"\n")[0].strip()


def _wakeups(proc: int, thread: int) -> bytes:
    """Returns a count that grows while a thread waits for the interpreter lock, for which it asks every few ms."""
    with suppress(OSError):
        return _status(proc, f"task/{thread}/status", b"voluntary_ctxt_switches")
    return b""


def _await_block(proc: int, shared: memoryview) -> str | None:
    """Returns what has blocked the worker for too long, or None once the worker has ended.

    It counts ticks instead of reading a clock, because the pause of a container or a machine stops this process too.
    """
    tick, wakeups = round(_TICK * 1000), b""
    beats = blocked = by_handler = 0
    while not select.select([_STDIN], [], [], _TICK)[0]:
        stopped = _status(proc, "status", b"State").startswith((b"T", b"t"))
        latest, handler, handler_limit, limit, patient_until = shared.tolist()
        if latest != beats or shared[_BEATS] != beats or not limit:
            beats = latest
            blocked = by_handler = 0
        elif not stopped:
            blocked += tick
            before, wakeups = wakeups, _wakeups(proc, handler)
            by_handler = max(0, by_handler + (tick if handler and wakeups == before else -tick))
            if blocked >= handler_limit and by_handler >= handler_limit / 2:
                return "a handler"
            if blocked >= limit and time.monotonic() * 1000 >= patient_until:
                return "a sink function or another thread"
    return None


def _watch(worker: int, proc: int, memory: int) -> None:
    if culprit := _await_block(proc, _map(memory)):
        with suppress(OSError):
            os.write(_STDERR, f"writ: {culprit} does not release the interpreter lock, so the worker exits\n".encode())
        os.kill(worker, signal.SIGRTMAX)


if __name__ == "__main__" and os.fork() == 0:  # the worker's os.wait() would wait for a child of its own
    with suppress(ProcessLookupError, FileNotFoundError):  # the worker has exited, but a fork of it holds the socket
        _watch(*map(int, sys.argv[1:]))
