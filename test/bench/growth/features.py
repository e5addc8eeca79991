"""Arguments: BINARY BOX [PATTERN]. Calls each feature through each interface, at a usual size and at ten times that.

BOX is the program in the directory box. PATTERN is a regular expression that selects rows by "interface/case".
"""

import hmac
import json
import re
import resource
import subprocess
import sys
import time
import uuid
from base64 import b64encode
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple
from urllib.error import HTTPError

from cases import CASES, TOOLS, Case, Step
from lab import SIGNING_KEY, Lab, cpu

RUNS, ENOUGH = 3, 0.1  # a case runs three times, or until it has used this many CPU seconds
HERE = Path(__file__).with_name("box")


class Interface(NamedTuple):
    cases: dict[str, Case]
    program: list[str]  # executes the steps
    node: str = ""  # the binary of the node, unless the program is a test kit
    worker: tuple[str, ...] = ()
    lacks: str = "^$"  # the cases that it cannot run
    fewer: int = 1  # divides the sizes up to 100, which count calls, if a call is expensive
    secured: bool = False  # three nodes with TLS and tokens


def interfaces(binary: str, box: str) -> dict[str, Interface]:
    worker = (box, "worker")
    found = {
        "compiled": Interface(CASES, [box, "client"], box, lacks="sink"),
        "go": Interface(CASES, [box, "client"], binary, worker, lacks="model"),
        "go-world": Interface(CASES, [box, "world"], lacks="model"),
        "tools-compiled": Interface(TOOLS, [box, "client"], box, lacks="deploy"),
        "tools-app": Interface(TOOLS, [box, "client"], binary, worker),
    }
    programs = {"python": [sys.executable, str(HERE / "box.py")], "typescript": ["node", str(HERE / "box.mjs")]}
    for name, program in programs.items():
        found[name] = Interface(CASES, [*program, "client"], binary, (*program, "worker"), lacks="model")
        found[name + "-world"] = Interface(CASES, [*program, "world"], lacks="saga|list|index|count|watch|model")
        found[name + "-runtime"] = Interface(CASES, [*program, "runtime", binary], lacks="count|watch|model", fewer=5)
    return found | {name + "-secured": each._replace(secured=True) for name, each in found.items() if each.node}


class Session:
    """The processes of one interface, which hold data of one size."""

    def __init__(self, stack: ExitStack, interface: Interface) -> None:
        self.binary, self.prepared = interface.node, set[Step]()
        self.began = datetime.now(UTC).isoformat()
        self.worker, self.cursor = interface.worker, ""
        self.lab = Lab(stack, self.binary, *self.worker, secured=interface.secured) if self.binary else None
        pipe, env = subprocess.PIPE, self.lab.env if self.lab else None
        self.program = subprocess.Popen(interface.program, env=env, stdin=pipe, stdout=pipe, text=True, bufsize=1)
        stack.enter_context(self.program)
        stack.callback(self.program.kill)
        self.execute(Step("call", "first", "label"), 0)  # it waits for the worker
        if interface.worker:
            self.define("sinks", {"vendor": {}})
        children = subprocess.run(["pgrep", "-P", str(self.program.pid)], stdout=pipe).stdout.split()
        self.pids = [self.program.pid, *map(int, children)]
        if self.lab:
            self.pids += [*self.lab.nodes, self.lab.worker] if self.worker else self.lab.nodes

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
        (self.lab.dir / name).write_text("\n".join(lines) + "\n")
        return str(self.lab.dir / name)

    def define(self, what: str, definitions: dict[str, object]) -> None:
        (self.lab.dir / "definitions.json").write_text(json.dumps(definitions))
        self.output(Step("writ", "", f"{what} set --yes -f DIR/definitions.json"), 0)

    def source(self, name: str, connector: str, *types: str) -> None:
        """Defines a source that turns records of the type "do", and of further types, into commands."""
        settings = {
            "webhook": {"secret": "secret:hooks", "retry_horizon": "1h"},
            "postgres": {"url": "secret:database", "table": name},
        }
        route = {"kind": "box", "command": "Do", "id": "/id", "fields": "/data"}
        self.define("sources", {name: {connector: settings[connector], "routes": dict.fromkeys(["do", *types], route)}})

    def webhook(self, source: str, type: str, number: int) -> None:
        id, now = f"{source}-{number}", str(int(time.time()))
        body = json.dumps({"type": type, "id": id, "data": {"op": "label", "n": 1}})
        signature = b64encode(hmac.digest(SIGNING_KEY, f"{id}.{now}.{body}".encode(), "sha256")).decode()
        headers = {"webhook-id": id, "webhook-timestamp": now, "webhook-signature": "v1," + signature}
        try:
            self.lab.request("/in/" + source, body.encode(), headers)
        except HTTPError as refusal:
            if type == "do" or refusal.code != 400:  # a record without a route becomes a problem
                raise

    def outbox(self, name: str, rows: int) -> None:
        statements = f"""
            create table {name} (id bigserial primary key, txid xid8 not null default pg_current_xact_id(),
                aggregateid text, type text, payload jsonb);
            create index on {name} (txid, id);
            insert into {name} (type, payload) select 'do', jsonb_build_object('id', '{name}/' || i,
                'data', '{{"op": "report", "n": 1}}'::jsonb) from generate_series(1, {rows}) i"""
        self.lab.run("psql", self.lab.database, "--command", statements)

    def expand(self, word: str, size: int) -> list[str]:
        """Returns what a word of a step's arguments stands for."""
        match word:
            case "FILE" | "CSV":
                return [self.commands(word, size)]
            case "APP":
                return [sys.executable, str(HERE / "wide.py"), str(size)]
            case "WORKER":
                return [*self.worker]
            case "DATABASE":
                return [self.lab.database]
        return [word.replace("NOW", self.began).replace("CURSOR", self.cursor).replace("DIR", str(self.lab.dir))]

    def output(self, step: Step, size: int) -> str:
        """Returns the output of a subcommand or of an HTTP request."""
        words = [each for word in step.op.split() for each in self.expand(word, size)]
        if step.verb == "http":
            body = Path(words[1]).read_bytes() if words[1:] else None
            return self.lab.request(words[0], body, {"Writ-Console": "1"}).decode()
        done = subprocess.run([self.binary, *words], env=self.lab.env, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"writ {step.op}: {done.stdout}{done.stderr}")
        self.cursor = [self.cursor, *re.findall(r'"cursor": ?"([^"]+)"', done.stdout)][-1]
        return done.stdout

    def count(self, step: Step, size: int) -> int:
        match step.verb:
            case "writ" | "http":
                return len(re.findall(step.id or "\n", self.output(step, size), re.MULTILINE))
            case "source":
                self.source(step.id, *step.op.split())
            case "webhooks":
                for number in range(step.n):
                    self.webhook(step.id, step.op, number)
            case "outbox":
                self.outbox(step.id, step.n)
            case _:
                print(json.dumps(step._asdict()), file=self.program.stdin)
                return int(self.program.stdout.readline())
        return step.n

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
            name = "n" + uuid.uuid4().hex[:8]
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
