"""Runs "writ dev" from an interactive shell, and closes its terminal."""

import ctypes
import json
import os
import pty
import select
import signal
import tempfile
import time
import unittest
from pathlib import Path

DEV = '"$PROGRAM" dev --nodes 1 --shards 1 --base-port 0 --ready-file ready.json'
# The system call's number. Python lacks os.pidfd_open if it was built with old kernel headers.
PIDFD_OPEN = 434


class Terminal(unittest.TestCase):
    def start(self, line):
        ready = Path(tempfile.mkdtemp(dir=os.getcwd()), "ready.json")
        self.shell, master = pty.fork()
        if not self.shell:
            signal.signal(signal.SIGHUP, signal.SIG_DFL)
            os.chdir(ready.parent)
            os.execvpe("bash", ["bash", "--norc", "-i"], {**os.environ, "HISTFILE": os.devnull})
        self.terminal = open(master, "r+b", buffering=0)
        self.addCleanup(self.terminal.close)
        self.terminal.write(line.encode() + b"\n")
        deadline = time.monotonic() + 120
        while not ready.exists():
            self.assertLess(time.monotonic(), deadline)
            if select.select([master], [], [], 0.1)[0]:
                print(self.terminal.read(4096))
        self.pid = json.loads(ready.read_text())["nodes"][0]["pid"]
        self.dev = ctypes.CDLL(None).syscall(PIDFD_OPEN, self.pid, 0)
        self.assertGreaterEqual(self.dev, 0)
        self.addCleanup(lambda: self.exits_within(0) or os.kill(self.pid, signal.SIGKILL))

    def exits_within(self, seconds):
        return bool(select.select([self.dev], [], [], seconds)[0])

    def test_survives_a_reload_but_not_its_terminal(self):
        self.start(DEV)
        os.kill(self.pid, signal.SIGHUP)
        self.assertFalse(self.exits_within(4))
        self.terminal.close()
        self.assertTrue(self.exits_within(60))

    def test_background_job_ends_with_its_shell(self):
        self.start(DEV + " >log 2>&1 &")
        os.kill(self.shell, signal.SIGHUP)
        self.assertTrue(self.exits_within(60))

    def test_nohup_keeps_it_running(self):
        self.start("nohup " + DEV)
        self.terminal.close()
        self.assertFalse(self.exits_within(4))


unittest.main()
