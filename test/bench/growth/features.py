"""Arguments: BINARY BOX [PATTERN]. Calls each feature through each interface, at a usual size and at ten times that.

BOX is the program in the directory box. PATTERN is a regular expression that selects rows by "interface/case".
"""

import json
import re
import resource
import subprocess
import sys
import tempfile
import time
import urllib.request
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from lab import Lab, cpu

LINEAR, LOOKUP = 10, 1
RUNS, ENOUGH = 3, 0.1  # a case runs three times, or until it has used this many CPU seconds
ANY, BACKUP = r"\A", "backup create --to DIR/backups --unencrypted --full"


class Step(NamedTuple):
    """Calls that the programs in the directory box execute. Their counts must add up to at least n * times."""

    verb: str
    id: str  # "#" becomes the number of the call, and "@" a name that is new in each run
    op: str = ""  # the operations of the handler, or the arguments of a subcommand
    n: int = 1
    times: int = 1


class Case(NamedTuple):
    size: int
    needs: int  # the growth that the job itself needs for ten times the size
    steps: Callable[[int], tuple[list[Step], list[Step]]]  # the preparation, and the steps that are measured


def table(n: int, id: str = "table") -> list[Step]:
    return [Step("call", id, "put", n)]


def crowd(n: int) -> list[Step]:
    return [Step("many", "crowd/#", "label", 1, n)]


def settled(step: Step) -> tuple[list[Step], list[Step]]:
    return [], [step, Step("settle", "@", n=step.n * step.times)]


def beside(op: str, n: int, then: str) -> tuple[list[Step], list[Step]]:
    """Measures small commands to an entity that has n of something."""
    return [Step("call", op, op, n // 10, 10)], [Step("call", op, then, 1, 20)]


CASES = {
    "commands-one-entity": Case(100, LINEAR, lambda n: ([], [Step("many", "@", "label", 1, n)])),
    "commands-many-entities": Case(100, LINEAR, lambda n: ([], [Step("many", "@/#", "label", 1, n)])),
    "state-write": Case(
        500, LINEAR, lambda n: ([Step("call", "state", "grow", n)], [Step("call", "state", "label", 1, 3)])
    ),
    "state-read": Case(500, LINEAR, lambda n: ([Step("call", "state", "grow", n)], [Step("get", "state", "", n, 3)])),
    "table-put": Case(1000, LINEAR, lambda n: ([], table(n, "@"))),
    "table-put-descending": Case(1000, LINEAR, lambda n: ([], [Step("call", "@", "put_down", n)])),
    "table-put-by-commands": Case(100, LINEAR, lambda n: ([], [Step("many", "@", "put", 1, n)])),
    "table-put-one": Case(1000, LOOKUP, lambda n: beside("put", n, "put")),
    "table-get": Case(1000, LOOKUP, lambda n: (table(n), [Step("call", "table", "get", 5, 5)])),
    "table-get-each": Case(10, LINEAR, lambda n: (table(5000, "fixed"), [Step("call", "fixed", "get", n)])),
    "table-get-many": Case(200, LINEAR, lambda n: (table(5 * n), [Step("call", "table", "get_many", n)])),
    "table-scan": Case(1000, LINEAR, lambda n: (table(n), [Step("call", "table", "scan", n)])),
    "table-query": Case(1000, LINEAR, lambda n: (table(n), [Step("ask", "table", "", n)])),
    "table-query-page": Case(1000, LOOKUP, lambda n: (table(n), [Step("ask", "table", "", 20, 20)])),
    "table-drain": Case(500, LINEAR, lambda n: (table(n, "@"), [Step("call", "@", "pop", n)])),
    "table-drain-by-commands": Case(100, LINEAR, lambda n: (table(n, "@"), [Step("many", "@", "pop", 1, n)])),
    "table-pop-one": Case(
        500, LOOKUP, lambda n: ([*table(n + 20, "@"), Step("call", "@", "pop", n)], [Step("call", "@", "pop", 1, 20)])
    ),
    "table-delete-entity": Case(500, LINEAR, lambda n: (table(n, "@"), [Step("call", "@", "delete")])),
    "journal-append": Case(100, LINEAR, lambda n: ([], [Step("call", "@", "append", n, 3)])),
    "journal-append-one": Case(1000, LOOKUP, lambda n: beside("append", n, "append")),
    "journal-read": Case(
        500, LINEAR, lambda n: ([Step("call", "notes", "append", n // 10, 10)], [Step("journal", "notes", "", n)])
    ),
    "timers-set": Case(100, LINEAR, lambda n: ([], [Step("call", "@", "later", n)])),
    "timers-set-one": Case(300, LOOKUP, lambda n: beside("later", n, "later")),
    "timers-one-entity": Case(100, LINEAR, lambda n: settled(Step("call", "@", "soon", n))),
    "timers-many-entities": Case(50, LINEAR, lambda n: settled(Step("many", "@/#", "soon", 1, n))),
    "events-one-lane": Case(100, LINEAR, lambda n: settled(Step("call", "@", "stream", n))),
    "events-fan-out": Case(100, LINEAR, lambda n: settled(Step("call", "@", "spread", n))),
    "events-fan-in": Case(50, LINEAR, lambda n: settled(Step("many", "@/#", "report", 1, n))),
    "sink-calls": Case(50, LINEAR, lambda n: settled(Step("call", "@", "sink", n))),
    "saga-requests": Case(6, LINEAR, lambda n: ([], [Step("saga", "@", "", n, 3)])),
    "sagas-one-entity": Case(30, LINEAR, lambda n: ([], [Step("sagas", "@", "", 1, n)])),
    "sagas-many-entities": Case(30, LINEAR, lambda n: ([], [Step("sagas", "@-#", "", 1, n)])),
    "list": Case(100, LINEAR, lambda n: (crowd(n), [Step("list", "crowd/", "", n, 3)])),
    "list-prefix": Case(100, LOOKUP, lambda n: (crowd(n), [Step("list", "crowd/0", "", 1, 20)])),
    "index-value": Case(100, LOOKUP, lambda n: (crowd(n), [Step("index", "crowd/7", "", 1, 20)])),
    "count": Case(100, LINEAR, lambda n: (crowd(n), [Step("count", "crowd/", "", n, 10)])),
}


def tool(needs: int, verb: str, op: str, found: Callable[[int], int] = lambda n: 1, id: str = "") -> Case:
    """Runs a subcommand or an HTTP request on boxes that have some of everything, and on one that has much of it."""

    def steps(n: int) -> tuple[list[Step], list[Step]]:
        stored = [Step("many", "crowd/#", "put append label later", 1, n), Step("many", "big", "put append", 5, n)]
        backup = [Step("writ", ANY, BACKUP)] if "--from DIR" in op else []
        return [*stored, Step("call", "state", "grow", n), *backup], [Step(verb, id, op, found(n))]

    return Case(300, needs, steps)


# The count of these steps is the number of their id's matches in the output, or else its number of lines.
# FILE and CSV stand for a file with a command for each of the case's boxes.
TOOLS = {
    "export-states": tool(LINEAR, "writ", "export --kind box --states", lambda n: n),
    "export-tables": tool(LINEAR, "writ", "export --kind box --tables", lambda n: 6 * n),
    "export-journals": tool(LINEAR, "writ", "export --kind box --journals", lambda n: 6 * n),
    "list": tool(LINEAR, "writ", "entities list --kind box --prefix crowd/ --states --json", lambda n: n),
    "list-index": tool(LINEAR, "writ", "entities list --kind box --index by_label --from crowd/ --json", lambda n: n),
    "count": tool(LOOKUP, "writ", "entities count --kind box"),
    "show": tool(LOOKUP, "writ", "entities show --entity box/big", id="^version"),
    "show-table": tool(LOOKUP, "writ", "entities show --entity box/big --table items", lambda n: 21),
    "explain": tool(LOOKUP, "writ", "explain --entity box/big", id=ANY),
    "commands": tool(LINEAR, "writ", "entities commands --kind box --prefix crowd/ --limit 0 --json", lambda n: n),
    "journal": tool(LINEAR, "writ", "journal read --entity box/big --json", lambda n: 5 * n),
    "timers": tool(LINEAR, "writ", "timers list --kind box --limit 100000 --json", lambda n: n),
    "check": tool(LINEAR, "writ", "check", id=ANY),
    "audit": tool(LINEAR, "writ", "audit", id=ANY),
    "backup-create": tool(LINEAR, "writ", BACKUP, id=ANY),
    "backup-verify": tool(LINEAR, "writ", "backup verify --from DIR/backups", id=ANY),
    "backup-export": tool(LINEAR, "writ", "export --from DIR/backups --kind box", lambda n: 13 * n),
    "backup-restore": tool(LINEAR, "writ", "backup restore --from DIR/backups --id n2 --dir DIR/@", id=ANY),
    "http-read": tool(LINEAR, "http", "box/state", lambda n: n, '"item"'),
    "http-list": tool(LINEAR, "http", "box?prefix=crowd/&states=true&page_size=10000", lambda n: n, '"label"'),
    "job": tool(
        LINEAR,
        "writ",
        'entities send --kind box --prefix crowd/ --command Do --data {"op":"grow","n":1} --name @',
        id="^state +done",
    ),
    "http-batch": tool(LINEAR, "http", ":batch FILE", lambda n: n, '"yes"'),
    "file-check": tool(LINEAR, "writ", "submit --file FILE --check", id=ANY),
    "file": tool(LINEAR, "writ", "submit --file FILE", id=ANY),
    "file-csv": tool(LINEAR, "writ", "submit --file CSV --csv --kind box --command Do --issued-at NOW", id=ANY),
}


class Interface(NamedTuple):
    cases: dict[str, Case]
    program: list[str]  # executes the steps
    node: str = ""  # the binary of the node, unless the program is a test kit
    worker: tuple[str, ...] = ()
    lacks: str = "^$"  # the cases that it cannot run
    fewer: int = 1  # divides the sizes up to 100, which count calls, if a call is expensive


def interfaces(binary: str, box: str) -> dict[str, Interface]:
    here = Path(__file__).with_name("box")
    found = {
        "compiled": Interface(CASES, [box, "client"], box, lacks="sink"),
        "go": Interface(CASES, [box, "client"], binary, (box, "worker")),
        "go-world": Interface(CASES, [box, "world"]),
        "tools-compiled": Interface(TOOLS, [box, "client"], box),
        "tools-app": Interface(TOOLS, [box, "client"], binary, (box, "worker"), lacks="^(?!export|list$|http|job)"),
    }
    programs = {"python": [sys.executable, str(here / "box.py")], "typescript": ["node", str(here / "box.mjs")]}
    for name, program in programs.items():
        found[name] = Interface(CASES, [*program, "client"], binary, (*program, "worker"))
        found[name + "-world"] = Interface(CASES, [*program, "world"], lacks="saga|list|index|count")
        found[name + "-runtime"] = Interface(CASES, [*program, "runtime", binary], lacks="count", fewer=5)
    return found


class Session:
    """The processes of one interface, which hold data of one size."""

    def __init__(self, stack: ExitStack, interface: Interface) -> None:
        self.binary, self.prepared = interface.node, set[Step]()
        self.began = datetime.now(UTC).isoformat()
        self.dir = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.lab = Lab(stack, interface.node, *interface.worker) if interface.node else None
        pipe, env = subprocess.PIPE, self.lab.env if self.lab else None
        self.program = subprocess.Popen(interface.program, env=env, stdin=pipe, stdout=pipe, text=True, bufsize=1)
        stack.enter_context(self.program)
        stack.callback(self.program.kill)
        self.execute(Step("call", "first", "label"), 0)  # it waits for the worker
        if interface.worker:
            (self.dir / "sinks.json").write_text('{"vendor": {}}')
            self.lab.run(self.binary, "sinks", "set", "-f", str(self.dir / "sinks.json"))
        children = subprocess.run(["pgrep", "-P", str(self.program.pid)], stdout=pipe).stdout.split()
        self.pids = [self.program.pid, *map(int, children)]
        if self.lab:
            self.pids += [self.lab.node, self.lab.worker] if interface.worker else [self.lab.node]

    def cpu(self) -> float:
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return cpu(*self.pids) + ended.ru_utime + ended.ru_stime

    def commands(self, form: str, size: int) -> str:
        """Writes a file with commands for new boxes, and returns its path."""
        name, command = uuid.uuid4().hex, {"@type": "writ.growth.v1.Do", "op": "label", "n": 1}
        line = {"kind": "box", "key": "k", "issued_at": self.began, "command": command}
        lines = [json.dumps(line | {"id": f"{name}-{i}"}) for i in range(size)]
        if form == "CSV":
            lines = ["id,key,op,n", *(f"{name}-{i},k,label,1" for i in range(size))]
        (self.dir / name).write_text("\n".join(lines) + "\n")
        return str(self.dir / name)

    def count(self, step: Step, size: int) -> int:
        if step.verb not in ("writ", "http"):
            print(json.dumps(step._asdict()), file=self.program.stdin)
            return int(self.program.stdout.readline())
        words = step.op.replace("NOW", self.began).replace("DIR", str(self.dir)).split()
        words = [self.commands(word, size) if word in ("FILE", "CSV") else word for word in words]
        if step.verb == "writ":
            done = subprocess.run([self.binary, *words], env=self.lab.env, capture_output=True, text=True)
            if done.returncode:
                sys.exit(f"writ {step.op}: {done.stdout}{done.stderr}")
            output = done.stdout
        else:
            body = Path(words[1]).read_bytes() if words[1:] else None
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"{self.lab.url}/v1/{words[0]}", body) as response:
                output = response.read().decode()
        return len(re.findall(step.id or "\n", output, re.MULTILINE))

    def execute(self, step: Step, size: int) -> None:
        want, deadline = step.n * step.times, time.monotonic() + 60
        while (got := self.count(step, size)) < want and step.verb == "settle" and time.monotonic() < deadline:
            time.sleep(0.02)
        if got < want:
            sys.exit(f"{step} has counted {got}, and not {want}")

    def measure(self, case: Case, factor: int) -> tuple[float, float]:
        """Returns the CPU seconds and the duration of the cheapest run, because noise only adds to a cost."""
        runs, size = list[tuple[float, float]](), case.size * factor
        while len(runs) < RUNS and sum(used for used, _ in runs) < ENOUGH:
            name = uuid.uuid4().hex[:8]
            preparation, work = (
                [step._replace(id=step.id.replace("@", name), op=step.op.replace("@", name)) for step in steps]
                for steps in case.steps(size)
            )
            for step in preparation:
                if step not in self.prepared:
                    self.prepared.add(step)
                    self.execute(step, size)
            used, began = self.cpu(), time.monotonic()
            for step in work:
                self.execute(step, size)
            runs.append((self.cpu() - used, time.monotonic() - began))
        return min(runs)


def main(stack: ExitStack, binary: str, box: str, pattern: str = "") -> None:
    rows = []
    print(f"{'ratio':>6} {'interface/case':45} {'size':>5} {'CPU ms':>8} {'× 10':>8} {'elapsed':>8}")
    for name, interface in interfaces(str(Path(binary).resolve()), str(Path(box).resolve())).items():
        cases = {
            f"{name}/{each}": case for each, case in interface.cases.items() if not re.search(interface.lacks, each)
        }
        cases = {row: case for row, case in cases.items() if re.search(pattern, row)}
        cases |= {row: c._replace(size=max(6, c.size // interface.fewer)) for row, c in cases.items() if c.size <= 100}
        if not cases:
            continue
        with ExitStack() as processes:  # the sizes take turns, because the machine's speed varies
            small_data, large_data = Session(processes, interface), Session(processes, interface)
            for row, case in cases.items():
                (usual, _), (large, elapsed) = small_data.measure(case, 1), large_data.measure(case, 10)
                ratio = large / usual / case.needs
                times = " ".join(f"{1000 * seconds:8.1f}" for seconds in (usual, large, elapsed))
                rows.append((ratio, f"{ratio:6.2f} {row:45} {case.size:5} {times}"))
                print(rows[-1][1], flush=True)
    print("\nThe worst ratios:", *(line for _, line in sorted(rows, reverse=True)[:10]), sep="\n")
