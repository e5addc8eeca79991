"""Runs the tests that need a process of their own."""

import os
import subprocess
import sys
import unittest
from pathlib import Path

HERE = Path(__file__).parent


class Programs(unittest.TestCase):
    def check(self, name: str, **variables: str) -> None:
        env = {**os.environ, **variables, "PYTHONPATH": str(HERE.parent)}
        done = subprocess.run([sys.executable, HERE / "programs" / name], env=env, capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_inherited(self) -> None:
        self.check("inherited.py", PYTHON_THREAD_INHERIT_CONTEXT="1")

    def test_locals(self) -> None:
        self.check("locals.py")

    def test_older_python_is_refused(self) -> None:
        program = "import builtins, pkgutil; del builtins.frozendict; import writ"  # pkgutil needs it too
        done = subprocess.run([sys.executable, "-c", program], cwd=HERE.parent, capture_output=True, text=True)
        self.assertIn("ImportError: writ needs Python 3.15", done.stderr)

    def test_startup(self) -> None:
        self.check("startup.py")

    def test_unconfirmed(self) -> None:
        self.check("unconfirmed.py")

    def test_watchdog(self) -> None:
        self.check("watchdog.py")
