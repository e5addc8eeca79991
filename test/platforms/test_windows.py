"""Follows the Python tutorial and operates "writ dev" under Wine. "scripts/stage/wine" runs these tests."""

import json
import re
import socket
import subprocess
import time
import unittest
from pathlib import Path

from wine import BUILT, TREE, Command, Machine, await_that, windows_path

# A step of a page is a file to write, or a command.
STEP = re.compile(r"^cat (>>?) (\S+) <<'END'\n(.*?)^END$|^([^\n]+)$", re.MULTILINE | re.DOTALL)
CHILD_PORT = 7500


def commands_of(markdown: str, start: str, end: str) -> str:
    """Returns the shell blocks between two texts of a page."""
    section = markdown.split(start, 1)[1].split(end, 1)[0]
    return "".join(re.findall(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL))


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class WindowsTest(unittest.TestCase):
    dev: Command

    def setUp(self) -> None:
        self.machine = Machine()
        self.addCleanup(self.machine.close)
        self.cwd = self.machine.home / "Jane Doe" / "downloads"
        self.cwd.mkdir(parents=True)

    def cmd(self, line: str, status: int = 0) -> str:
        return self.machine.run(line, self.cwd, status)

    def start_dev(self, line: str) -> None:
        self.dev = self.machine.start(line, self.cwd)
        self.dev.await_text("Ctrl-C")

    def follow(self, commands: str) -> str:
        """Does what the manual tells a reader on Windows to do, and returns the output."""
        output = ""
        for redirection, file, text, line in STEP.findall(commands):
            if file:
                with (self.cwd / file).open("a" if redirection == ">>" else "w", newline="\r\n") as edited:
                    edited.write(text)
            elif line.startswith("cd "):
                self.cwd = (self.cwd / line[3:]).resolve()
            elif line.startswith("curl"):  # Wine has none
                output += subprocess.check_output(re.sub(r"^\S+", "curl -s", line), shell=True, cwd=self.cwd, text=True)
            elif line.startswith("writ dev"):
                self.start_dev(line.replace("python3", "python"))
            else:
                output += self.cmd(line.replace("python3", "python"))
        self.assertNotRegex(output, "Error:")  # Wine's cmd ignores a failure before &&
        return output

    def follow_tutorial(self, package: Path) -> None:
        page = (TREE / "docs/start/python.md").read_text()
        self.follow(commands_of(page, "The project is a small", "## 2."))
        readme = (self.cwd / "README.md").read_text()
        self.follow(commands_of(readme, "## Install", "## Run it").replace("WRIT_PACKAGE", windows_path(package)))
        self.assertRegex(self.follow(commands_of(page, "## 2.", "## Next steps")), r'"replayed": ?true')
        calls = commands_of(readme, "In another terminal", "## Test it under crashes")
        self.assertRegex(self.follow(calls), r'"free": ?"?99')

        edited = self.cwd / "tickets.py"
        edited.write_text(edited.read_text().replace("must be 1 to 5", "must be one to five"))
        self.dev.await_text("The new worker is ready")
        reply = self.follow("""curl localhost:7401/v1/rating/lear/Rate -H "Idempotency-Key: k" -d '{"stars": 0}'""")
        self.assertIn("one to five", reply)

    def test_python_tutorial(self) -> None:
        (wheel,) = BUILT.glob("*-win_amd64.whl")
        self.cmd("python -m venv tools")
        self.cmd(rf"tools\Scripts\python -m pip install --no-index {windows_path(wheel)}")
        self.machine.path.insert(0, self.cwd / "tools/Scripts")
        self.follow_tutorial(wheel)

    def kill_dev(self) -> None:
        pid = json.loads((self.cwd / "ready.json").read_text())["nodes"][0]["pid"]
        self.cmd(f"taskkill /f /pid {pid}")
        self.dev.process.wait()

    def test_children_end_with_their_worker(self) -> None:
        self.machine.path.append(BUILT)
        self.follow("writ new --lang python shop\ncd shop")
        child = f"import socket, time; s = socket.create_server(('127.0.0.1', {CHILD_PORT})); time.sleep(999)"
        worker = self.cwd / "worker.py"
        starter = f"import subprocess, sys\nsubprocess.Popen([sys.executable, '-c', {child!r}])\n"
        worker.write_text(starter + worker.read_text())
        self.start_dev("writ dev --no-examples --nodes 1 --ready-file ready.json -- python worker.py")
        await_that(lambda: is_open(CHILD_PORT), self.dev.describe)

        worker.write_text(worker.read_text().replace(str(CHILD_PORT), str(CHILD_PORT + 1)))
        self.dev.await_text("The new worker is ready")
        self.assertFalse(is_open(CHILD_PORT))
        await_that(lambda: is_open(CHILD_PORT + 1), self.dev.describe)
        self.kill_dev()
        await_that(lambda: not is_open(CHILD_PORT + 1), self.dev.describe)

    def test_operations(self) -> None:
        self.machine.path.append(BUILT)
        start = "writ dev --shards 2 --ready-file ready.json"
        self.start_dev(start)
        hints = re.findall(r"^  (writ .*)", self.dev.output(), re.MULTILINE)
        self.assertIn('"500"', self.follow("\n".join(hints)))
        self.assertIn("--base-port", self.cmd("writ dev --dir other", 1))

        deposit = {"@type": "writ.account.v1.Deposit", "amount_minor": 1, "currency": "EUR"}
        lines = [json.dumps({"kind": "account", "id": f"a{i}", "key": "k", "command": deposit}) for i in range(100)]
        (self.cwd / "deposits.jsonl").write_text("\r\n".join(lines))
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        for _ in range(2):
            self.cmd(f"writ submit --file deposits.jsonl --results results.jsonl --issued-at {now}")
            self.assertEqual(len((self.cwd / "results.jsonl").read_text().splitlines()), len(lines))

        self.cmd("writ cluster split 0")
        self.cmd("writ cluster compact")
        self.assertLessEqual(max(file.stat().st_size for file in self.cwd.glob("data/**/*.db")), 256 << 20)
        self.cmd("writ backup key backup.key")
        self.cmd("writ backup create --unencrypted --to backups")
        self.cmd("writ backup verify --from backups")
        self.assertIn("a99", self.cmd("writ export --from backups --kind account"))
        self.assertNotIn("level=ERROR", self.dev.output())

        self.kill_dev()
        self.start_dev(start)
        self.assertIn('"500"', self.cmd("writ read --kind account --id alice"))
        self.cmd("writ audit")

        self.kill_dev()
        self.cmd("writ backup restore --from backups --id n1 --dir restored/n1")
        self.start_dev("writ dev --nodes 1 --dir restored")
        self.assertIn('"500"', self.cmd("writ read --kind account --id alice"))

    def test_servers_are_refused(self) -> None:
        self.machine.path.append(BUILT)
        self.assertIn("WSL", self.cmd("writ serve", 2))
        self.assertIn("WSL", self.cmd("writ chaos", 2))

    def test_go_packages(self) -> None:
        store = "Compact|Replace|Split|Copy|SmallMap|PageSize|Throwaway"
        for package, flags in {
            "actors/entitytest": "",
            "examples/sagas/order": "",
            "base/system": "",
            "persistence": f'-test.run "{store}"',
        }.items():
            with self.subTest(package):
                binary = BUILT / f"{Path(package).name}.test.exe"
                self.machine.run(f"{windows_path(binary)} -test.short {flags}", TREE / package)
