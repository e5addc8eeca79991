"""Runs programs for Windows under Wine, in a prefix of their own. WRIT_WINE names the result of build-for-wine."""

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

TREE = Path(__file__).resolve().parents[2]
BUILT = Path(os.environ["WRIT_WINE"]).resolve()
PYTHON = (TREE / "bin/windows-python").resolve()
PATIENCE = 300  # seconds


def windows_path(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\")


def await_that(condition: Callable[[], bool], describe: Callable[[], str]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(describe())
        time.sleep(0.1)


class Command:
    """A line that cmd runs. Its output goes to a file, because Wine's services would keep a pipe open."""

    def __init__(self, line: str, cwd: Path, env: dict[str, str], scratch: Path) -> None:
        self.line = line
        files = Path(tempfile.mkdtemp(dir=scratch))
        script, self._log = files / "line.bat", files / "output"
        self._log.touch()
        # Python cannot use the handle of a file that Linux has opened, so cmd must redirect.
        script.write_text(f"@{line} <NUL >{windows_path(self._log)} 2>&1\r\n")
        argv, nothing = ["wine", "cmd", "/c", windows_path(script)], subprocess.DEVNULL
        self.process = subprocess.Popen(argv, cwd=cwd, env=env, stdin=nothing, stdout=nothing, stderr=nothing)

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def describe(self) -> str:
        return f"{self.line}\n{self.output()}"

    def await_text(self, text: str) -> None:
        await_that(lambda: text in self.output() or self.process.poll() is not None, self.describe)
        assert text in self.output(), self.describe()

    def wait(self, status: int = 0) -> str:
        await_that(lambda: self.process.poll() is not None, self.describe)
        assert self.process.returncode == status, f"status {self.process.returncode}: {self.describe()}"
        return self.output()


class Machine:
    """A Windows with Python, but without Writ."""

    def __init__(self) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="writ-wine-"))
        self.path = [PYTHON, PYTHON / "Library/bin"]
        self._commands: list[Command] = []
        self.env = {name: value for name, value in os.environ.items() if not name.startswith(("WRIT_", "PYTHON"))}
        self.env |= {
            "WINEPREFIX": str(self.home / "prefix"),
            "WINEDEBUG": "-all",
            "WINEDLLOVERRIDES": "mscoree,mshtml=;winemenubuilder.exe=d",
            "no_proxy": "*",
            "PIP_IGNORE_REQUIRES_PYTHON": "1",  # see PYTHON_WINE_VERSION in scripts/versions
        }
        (self.home / "prefix").mkdir()
        self._host("wineserver", "--persistent")
        self._host("wineboot", "--init")
        self._host("wine", "winecfg", "-v", "win10")
        library = self.home / "prefix/drive_c/windows/system32/bcryptprimitives.dll"
        if not library.exists():
            shutil.copy(BUILT / library.name, library)

    def _host(self, *argv: str) -> None:
        subprocess.run(argv, env=self.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, timeout=PATIENCE)

    def start(self, line: str, cwd: Path) -> Command:
        env = self.env | {"WINEPATH": ";".join(map(windows_path, self.path))}
        self._commands.append(Command(line, cwd, env, self.home))
        return self._commands[-1]

    def run(self, line: str, cwd: Path, status: int = 0) -> str:
        return self.start(line, cwd).wait(status)

    def close(self) -> None:
        self._host("wineserver", "--kill")  # this ends only the processes of this prefix
        self._host("wineserver", "--wait")
        for command in self._commands:
            command.process.wait()
        shutil.rmtree(self.home)
