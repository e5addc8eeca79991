"""An app: the kinds that are deployed together, their manifest, and the running of their tasks."""

import json
import os
import ssl
import traceback
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import TypeVar, cast

from . import _protocol as wire
from ._codec import marshal, unmarshal
from ._context import Changes, Context, Missing, Refusal
from ._kind import Kind, seconds
from ._retry import Cluster
from ._schema import proto_files
from ._worker import Worker

S = TypeVar("S")

# A task's remaining steps are left to the node once its states add up to this.
_MAX_TASK_BYTES = 1 << 20


@dataclass
class Empty:
    """A message without fields, for a reply that says nothing."""

    proto_name = "google.protobuf.Empty"


class App:
    """A set of kinds. Its name is the protobuf package of their messages, such as "bank.v1".

    emits_to names the destinations of events other than the app's own kinds and declared sinks.
    """

    def __init__(self, name: str, *, emits_to: Sequence[str] = ()) -> None:
        self.name = name
        self._emits_to = sorted([emits_to] if isinstance(emits_to, str) else emits_to)
        self._kinds: dict[str, Kind[object]] = {}
        self._messages: set[type] = set()

    def kind(
        self,
        name: str,
        state: type[S],
        *,
        window: timedelta | None = None,
        purge_deleted: bool = False,
        expire_idle: timedelta | None = None,
        schema: int = 0,
    ) -> Kind[S]:
        """Declares a kind. window is the least time for which its idempotency keys are remembered."""
        if name in self._kinds:
            raise ValueError(f"the app already has a kind {name}")
        times = {k: seconds(v) for k, v in (("window", window), ("expire_idle", expire_idle)) if v is not None}
        kind = Kind(self.name, name, state, {"purge_deleted": purge_deleted, "schema": schema, **times})
        self._kinds[name] = cast(Kind[object], kind)
        return kind

    def message(self, cls: type[S]) -> type[S]:
        """Declares a message that no handler names, such as an event for a kind of another app."""
        self._messages.add(cls)
        return cls

    def manifest(self) -> str:
        """Returns the line of JSON that "writ deploy" stores. Its hash identifies this version of the app."""
        protos = proto_files(self.name, self._messages.union(*(k._messages for k in self._kinds.values())))
        kinds = [{**k._options, **k._lists} for _, k in sorted(self._kinds.items())]
        return json.dumps(dict(app=self.name, protos=protos, emits_to=self._emits_to, kinds=kinds), sort_keys=True)

    def run(self, nodes: Sequence[str] = (), *, token: str | None = None, tls: ssl.SSLContext | None = None) -> None:
        """Runs the handlers for a cluster until SIGTERM or Ctrl-C. Call it in the main thread.

        The defaults are in the environment variables WRIT_URL, WRIT_TOKEN and WRIT_CA.
        """
        if os.environ.get("WRIT_PRINT_MANIFEST"):
            print(self.manifest(), flush=True)
            return
        if tls is None and os.environ.get("WRIT_CA"):
            tls = ssl.create_default_context(cafile=os.environ["WRIT_CA"])
        nodes = nodes or os.environ.get("WRIT_URL") or ["http://localhost:7401"]
        cluster = Cluster(nodes, token or os.environ.get("WRIT_TOKEN"), None, tls)
        Worker(cluster, self.name, self.manifest(), self._run_task).run()

    def _run_task(self, task: wire.Task) -> list[wire.Result]:
        results: list[wire.Result] = []
        state, exists, size = task.get("state", b""), task.get("exists", False), 0
        changes: Changes = {}
        for step in task["steps"]:
            c = Context(self.name, task, step, exists, changes)
            result = self._run_step(c, state)
            results.append(result)
            if wire.succeeded(result) and step["handler"] != "query":
                state, exists, changes = result.get("state", state), True, c._changes
            size += len(result.get("state", b"")) + len(result.get("reply", b""))
            if size > _MAX_TASK_BYTES or not result.keys().isdisjoint(("delete", "need", "error")):
                break
        return results

    def _run_step(self, c: Context, stored: bytes) -> wire.Result:
        role, message, result = c._step["handler"], c._step["message"], c._result
        try:
            kind = self._kinds[c.kind]
            name = f"{c.source.kind} {message['type']}" if role == "answer" else message["type"]
            state = unmarshal(kind.state, stored)
            reply = kind._handlers[role, name](c, state, message.get("data", b""))
            if role == "query":
                result.pop("logs", None)
                if result:
                    raise RuntimeError(f"a query must change nothing, but this one has {', '.join(result)}")
            elif (changed := marshal(state)) != stored:
                result["state"] = changed
            if reply is not None:
                result["reply"] = reply
        except Refusal as refusal:
            result = refusal.result
        except (Exception, Missing, SystemExit):
            result = {"error": traceback.format_exc(limit=-20)[-8000:]}
        return {"need": c._need} if c._need else result
