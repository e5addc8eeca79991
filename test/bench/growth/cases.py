"""The cases of the benchmark "features"."""

from collections.abc import Callable
from typing import NamedTuple

LINEAR, LOOKUP = 10, 1
ANY, BACKUP = r"\A", "backup create --to DIR/backups --unencrypted --full"
WATCH, MIRROR = "entities watch --kind box --once --json", "mirror --once --kind box --url DATABASE"
FIRST = {"--from DIR": BACKUP, "DATABASE": MIRROR}  # what must have run before a subcommand with these words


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


def folded(step: Step) -> tuple[list[Step], list[Step]]:
    return [], [step, Step("settle", "@", "sum", step.n * step.times)]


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
    "watch-existing": Case(1000, LINEAR, lambda n: (crowd(n), [Step("watch", "crowd/", "", n, 3)])),
    "read-model-one-journal": Case(100, LINEAR, lambda n: folded(Step("call", "@/sum", "append", n, 3))),
    "read-model-many-journals": Case(100, LINEAR, lambda n: folded(Step("many", "@/#/sum", "append", 1, n))),
}


def tool(needs: int, verb: str, op: str, found: Callable[[int], int] = lambda n: 1, id: str = "") -> Case:
    """Runs a subcommand or an HTTP request on boxes that have some of everything, and on one that has much of it."""

    def steps(n: int) -> tuple[list[Step], list[Step]]:
        stored = [Step("many", "crowd/#", "put append label later", 1, n), Step("many", "big", "put append", 5, n)]
        first = [Step("writ", ANY, needed) for word, needed in FIRST.items() if word in op]
        return [*stored, Step("call", "state", "grow", n), *first], [Step(verb, id, op, found(n))]

    return Case(300, needs, steps)


def console(view: str, needs: int = LOOKUP) -> Case:
    return tool(needs, "http", "/console/api/" + view, id=ANY)


def changed(n: int) -> tuple[list[Step], list[Step]]:
    """Measures a change stream that continues from its cursor, after n boxes have changed."""
    before = [Step("writ", ANY, WATCH + " --existing"), Step("many", "@/#", "label", 1, n)]
    return before, [Step("writ", '"label"', WATCH + " --cursor CURSOR", n)]


def source(connector: str, *steps: Step) -> tuple[list[Step], list[Step]]:
    """Defines the source "@", and measures the last of the steps."""
    return [Step("source", "@", connector), *steps[:-1]], [steps[-1]]


def unrouted(n: int, op: str, id: str, found: int) -> tuple[list[Step], list[Step]]:
    """Measures a subcommand on a source with n problems, whose records have a route by now."""
    steps = Step("webhooks", "@", "other", n), Step("source", "@", "webhook other"), Step("writ", id, op, found)
    return source("webhook", *steps)


def paused(n: int, *steps: Step) -> tuple[list[Step], list[Step]]:
    """Measures steps beside n lanes that are paused."""
    return [Step("writ", ANY, "lanes pause --destination box/@ --yes"), Step("many", "@/#", "report", 1, n)], [*steps]


# The count of these steps is the number of their id's matches in the output, or else its number of lines.
# FILE and CSV stand for a file with a command for each of the case's boxes, and APP for the worker of an app with that
# many kinds. CURSOR is the last cursor that a subcommand has printed.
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
    "http-read": tool(LINEAR, "http", "/v1/box/state", lambda n: n, '"item"'),
    "http-list": tool(LINEAR, "http", "/v1/box?prefix=crowd/&states=true&page_size=10000", lambda n: n, '"label"'),
    "job": tool(
        LINEAR,
        "writ",
        'entities send --kind box --prefix crowd/ --command Do --data {"op":"grow","n":1} --name @',
        id="^state +done",
    ),
    "http-batch": tool(LINEAR, "http", "/v1/:batch FILE", lambda n: n, '"yes"'),
    "file-check": tool(LINEAR, "writ", "submit --file FILE --check", id=ANY),
    "file": tool(LINEAR, "writ", "submit --file FILE", id=ANY),
    "file-csv": tool(LINEAR, "writ", "submit --file CSV --csv --kind box --command Do --issued-at NOW", id=ANY),
    "watch-existing": tool(LINEAR, "writ", WATCH + " --existing", lambda n: n, '"label"'),
    "watch-cursor": Case(300, LINEAR, changed),
    "mirror-copy": tool(LINEAR, "writ", MIRROR + " --schema @", id=ANY),
    "mirror-follow": Case(
        300,
        LINEAR,
        lambda n: ([Step("writ", ANY, MIRROR), Step("many", "@/#", "put label", 1, n)], [Step("writ", ANY, MIRROR)]),
    ),
    "source-webhooks": Case(50, LINEAR, lambda n: source("webhook", Step("webhooks", "@", "do", n))),
    "source-outbox": Case(
        300,
        LINEAR,
        lambda n: ([Step("outbox", "@", "", n)], [Step("source", "@", "postgres"), Step("settle", "@", n=n)]),
    ),
    "source-problems": Case(50, LINEAR, lambda n: unrouted(n, "sources status @ --from 1", "no route", n)),
    "source-retry": Case(50, LINEAR, lambda n: unrouted(n, "sources retry @ --all", "executed", 1)),
    "lanes-list": Case(100, LINEAR, lambda n: paused(n, Step("writ", "", "lanes list --destination box/@ --json", n))),
    "lanes-resume": Case(
        100,
        LINEAR,
        lambda n: paused(n, Step("writ", ANY, "lanes resume --destination box/@ --yes"), Step("settle", "@", n=n)),
    ),
    "deploy-stored": tool(LINEAR, "writ", "deploy --dry-run -- WORKER", id=ANY),
    "deploy-kinds": Case(6, LINEAR, lambda n: ([], [Step("writ", ANY, "deploy --min-workers 0 -- APP @")])),
    "status": tool(LOOKUP, "writ", "cluster status", id=ANY),
    "console-overview": console("overview"),
    "console-entities": console("entities?kind=box&prefix=crowd/"),
    "console-entity": console("entity?entity=box/big&table=items"),
    "console-state": console("entity?entity=box/state", LINEAR),
    "console-explain": console("explain?entity=box/big"),
    "console-commands": console("commands?kind=box", LINEAR),
    "console-journal": console("journal?entity=box/big&journal=notes"),
    "console-timers": console("timers"),
    "console-storage": console("storage"),
    "console-tenants": console("tenants", LINEAR),
    "console-lanes": Case(100, LINEAR, lambda n: paused(n, Step("http", ANY, "/console/api/lanes?to=box/@"))),
}
