"""Checks whom a worker's watchdog blames if the interpreter lock is kept for longer than its shortened limit."""

import subprocess
import sys

SETUP = """
import ctypes
from writ import _worker
_worker._STUCK, _worker._INTERRUPT_TIME = 1, 0
watchdog = _worker._Watchdog()
watchdog.enabled = True
compute = ctypes.PyDLL(None).sleep
"""
CASES = {
    "watchdog.arm(); compute(60)": 1,
    "watchdog.arm(); watchdog.disarm(unless=lambda: False); compute(2)": 0,
    "watchdog.arm()\nwith watchdog.function(60): compute(2)": 0,
    "with watchdog.function(60): watchdog.arm(); compute(2)": 0,
    "with watchdog.function(0): watchdog.arm(); compute(60)": 1,
}
processes = {case: subprocess.Popen([sys.executable, "-c", SETUP + case], stderr=subprocess.PIPE) for case in CASES}
for case, process in processes.items():
    log = process.communicate()[1]
    assert process.returncode == CASES[case] and (b"Timeout" in log) == bool(CASES[case]), (case, log)
