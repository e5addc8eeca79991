"""A timer that ends the process without needing its interpreter lock, and stands still while the process is paused.

faulthandler's timer needs no lock either, but it fires as soon as a paused process continues. So a child process
counts the time, and runs this file for that. faulthandler's timer takes over where there is no such child.
"""

import faulthandler
import os
import select
import signal
import struct
import subprocess
import sys
from contextlib import suppress

_SECONDS = struct.Struct("d")  # a message to the child; 0 cancels the timer
_TICK = 0.1
_STDIN, _STDERR = 0, 2


class ExitTimer:
    """Only one thread at a time may use it."""

    def __init__(self) -> None:
        self._child: subprocess.Popen[bytes] | None = None

    def open(self) -> None:
        """Starts the child, if the system allows it."""
        if sys.platform != "linux" or not sys.executable or hasattr(sys, "frozen") or not os.path.isfile(__file__):
            return
        with suppress(OSError, ImportError, AttributeError), open("/proc/self/stat", "rb") as stat:
            _exit_on(signal.SIGRTMAX)
            self._child = subprocess.Popen(
                [sys.executable, "-I", "-S", __file__, str(os.getpid()), str(stat.fileno())],
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                pass_fds=[stat.fileno()],
                start_new_session=True,  # Ctrl-C is for the worker
            )

    def close(self) -> None:
        child, self._child = self._child, None
        if child:
            with child:
                child.kill()

    def set(self, seconds: float) -> None:
        if not self._tell_child(seconds):
            faulthandler.dump_traceback_later(seconds, exit=True)

    def cancel(self) -> None:
        if not self._tell_child(0):
            faulthandler.cancel_dump_traceback_later()

    def _tell_child(self, seconds: float) -> bool:
        if self._child and self._child.stdin and self._child.poll() is None:
            with suppress(OSError):
                self._child.stdin.write(_SECONDS.pack(seconds))
                return True
        return False


def _exit_on(number: int) -> None:
    """Makes a signal print all stacks and end the process. Unlike SIGKILL, that works for a container's process 1."""
    import ctypes

    libc = ctypes.CDLL(None)
    faulthandler.unregister(number)
    libc.signal(number, libc._exit)
    faulthandler.register(number, _STDERR, chain=True)


def _is_stopped(stat: int) -> bool:
    state = os.pread(stat, 4096, 0).rpartition(b")")[2].split()[0]
    return state in (b"T", b"t")


def _count_down(parent: int, stat: int) -> None:
    """Counts ticks instead of reading a clock, because the pause of a container or a machine stops the child too."""
    left = 0.0
    while True:
        if select.select([_STDIN], [], [], _TICK if left else None)[0]:
            message = os.read(_STDIN, _SECONDS.size)
            if not message:
                return
            (left,) = _SECONDS.unpack(message)
        elif not _is_stopped(stat):
            left -= _TICK
            if left <= 0:
                break
    with suppress(OSError):
        os.write(_STDERR, b"writ: a handler does not release the interpreter lock, so the worker exits\n")
    os.kill(parent, signal.SIGRTMAX)


if __name__ == "__main__":
    with suppress(ProcessLookupError):  # the worker has exited, but a fork of it holds the pipe
        _count_down(int(sys.argv[1]), int(sys.argv[2]))
