"""Checks what ends a worker, and what it survives. Each case is a process in which a handler has two seconds."""

import ctypes
import os
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress
from unittest.mock import Mock

import writ
from writ import _worker

TOO_LONG = 3
keep_lock = ctypes.PyDLL(None).sleep


@contextmanager
def function(worker, timeout):
    worker._watchdog.begin_function(key := object(), timeout)
    try:
        yield
    finally:
        worker._watchdog.end_function(key)


def handle(worker, handler):
    def run_task(task, begin_step):
        try:
            begin_step()
            handler()
        except _worker.HandlerTimeout:
            pass
        return []

    worker._run_task = run_task
    worker._work(Mock(), {"tasks": [{}]})


def pause():
    signal.raise_signal(signal.SIGSTOP)


def paused_while_idle(worker):
    pause()


def paused_in_handler(worker):
    handle(worker, pause)


def paused_after_handler(worker):
    handle(worker, lambda: None)
    pause()


def function_computes(worker):
    _worker._CALL_GRACE = 0
    handle(worker, lambda: None)
    with function(worker, 600):
        keep_lock(TOO_LONG)


def handler_blocks_beside_function(worker):
    with function(worker, 600):
        handle(worker, lambda: time.sleep(TOO_LONG))


def handler_computes_beside_function(worker):
    with function(worker, 0):
        handle(worker, lambda: keep_lock(TOO_LONG))


def handler_keeps_lock(worker):
    handle(worker, lambda: keep_lock(600))


def handler_keeps_lock_without_child(worker):
    worker._watchdog.timer.close()
    handler_keeps_lock(worker)


def handler_keeps_lock_beyond_grace(worker):
    _worker._CALL_GRACE = 0.5
    with function(worker, 0):
        handler_keeps_lock(worker)


def handler_blocks_beyond_grace(worker):
    _worker._CALL_GRACE = 0.5
    with function(worker, 600):
        handle(worker, lambda: time.sleep(600))


def handler_keeps_lock_beside_long_function(worker):
    _worker._CALL_GRACE = 0.5
    with function(worker, 600):
        handler_keeps_lock(worker)


def function_keeps_lock_beyond_timeout(worker):
    _worker._CALL_GRACE = 0.5
    with function(worker, 1):
        keep_lock(600)


def function_computes_during_handler(worker):
    _worker._CALL_GRACE = 0
    with function(worker, 600):
        handle(worker, threading.Thread(target=keep_lock, args=(TOO_LONG,)).start)


def waits_for_all_children(worker):
    with suppress(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)
        raise AssertionError("os.wait() would hang")


PAUSED = [paused_while_idle, paused_in_handler, paused_after_handler]
SURVIVED = [
    *PAUSED,
    function_computes,
    function_computes_during_handler,
    handler_blocks_beside_function,
    handler_computes_beside_function,
    waits_for_all_children,
]
EXIT_STATUSES = {
    handler_keeps_lock: 64,
    handler_keeps_lock_beyond_grace: 64,
    handler_keeps_lock_beside_long_function: 64,
    function_keeps_lock_beyond_timeout: 64,
    handler_keeps_lock_without_child: 1,
    handler_blocks_beyond_grace: 1,
}


def run_worker(case):
    _worker._STUCK, _worker._INTERRUPT_TIME = 2, 0.1
    start = _worker.Worker._start

    def play(worker):
        try:
            case(worker)
            print("survived")
        finally:
            worker.stop()

    def start_and_play(worker):
        supervisor = start(worker)
        threading.Thread(target=play, args=(worker,)).start()
        return supervisor

    _worker.Worker._start = start_and_play
    with socket.create_server(("127.0.0.1", 0)) as node:
        writ.App("idle.v1").run([f"http://127.0.0.1:{node.getsockname()[1]}"])


def main():
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    options["env"] = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    cases = [*SURVIVED, *EXIT_STATUSES]
    workers = {case: subprocess.Popen([sys.executable, __file__, case.__name__], **options) for case in cases}
    for case in PAUSED:
        os.waitid(os.P_PID, workers[case].pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    time.sleep(TOO_LONG)
    for case in PAUSED:
        workers[case].send_signal(signal.SIGCONT)
    for case, worker in workers.items():
        output, log = worker.communicate()
        if case in SURVIVED:
            assert worker.returncode == 0 and output == "survived\n", (case, log)
        else:
            assert worker.returncode == EXIT_STATUSES[case] and not output and f"in {case.__name__}" in log, (case, log)


if len(sys.argv) > 1:
    run_worker(globals()[sys.argv[1]])
else:
    main()
