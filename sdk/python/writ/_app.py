"""An app: the kinds that are deployed together, their manifest, and the running of their tasks."""

import asyncio
import decimal
import functools
import inspect
import json
import os
import ssl
import time
import traceback
from collections.abc import Callable, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Literal, cast

from . import _protocol as wire
from ._canonical import canonical_entries
from ._checks import check_result
from ._codec import unmarshal
from ._context import Changes, Context, Refusal
from ._functions import Function, failure
from ._hints import bare
from ._jsonfield import Readings
from ._jsonfield import step as json_step
from ._kind import Kind, SinkDefaults, check_always_on, seconds
from ._limits import Limits
from ._mistakes import Unawaited, Unsent
from ._protos import proto_files
from ._rebuilt import marshal_over
from ._retry import Cluster, log
from ._runner import Runner
from ._schema import declared_types
from ._startup import check_inputs, check_messages
from ._steps import ForeignCommand, ForeignQuery
from ._tls import TlsFiles
from ._token import TokenSource
from ._worker import Worker

# A task's remaining steps are left to the node once its states add up to this, or after this many seconds.
_MAX_TASK_BYTES = 1 << 20
_MAX_TASK_TIME = 0.25

# Under this name, a process of multiprocessing imports its parent's main program. That must not start a second worker.
_PARENT_MAIN = "__mp_main__"


class App:
    """A set of kinds. Its name is the protobuf package of their messages, such as "bank.v1".

    emits_to names the destinations of events other than the app's own kinds and declared sinks.
    reuse_threads runs plain sink functions in the threads of earlier calls, which is faster. Thread-local values stay.
    strict, plain_decimals and apply_validators name what every app does. They can only be true, so leave them out.
    """

    def __init__(
        self,
        name: str,
        *,
        emits_to: Sequence[str] = (),
        reuse_threads: bool = False,
        strict: Literal[True] = True,
        plain_decimals: Literal[True] | None = None,
        apply_validators: Literal[True] = True,
    ) -> None:
        check_always_on("strict", strict)
        check_always_on("plain_decimals", plain_decimals is None or plain_decimals)
        check_always_on("apply_validators", apply_validators)
        self.name, self._reuse_threads = name, reuse_threads
        # The setting stays in the manifest, because it decides the bodies of the requests that are already stored.
        self._sink_defaults = SinkDefaults({"plain_decimals": True} if plain_decimals else {})
        self._emits_to = sorted([emits_to] if isinstance(emits_to, str) else emits_to)
        self._kinds: dict[str, Kind[object]] = {}
        self._messages: set[type] = set()
        self._names: set[str] = set()  # the messages of the latest manifest

    def kind[S](
        self,
        name: str,
        state: type[S],
        *,
        window: timedelta | None = None,
        purge_deleted: bool = False,
        expire_idle: timedelta | None = None,
        schema: int = 0,
    ) -> Kind[S]:
        """Declares a kind, whose state is a dataclass or a BaseModel.

        - `window`: The least time for which idempotency keys are remembered.
        - `purge_deleted`: Removes the last records of a deleted entity once its window has passed.
        - `expire_idle`: Deletes an entity that has committed nothing for this long.
        - `schema`: A version number that is stored beside states and events. It converts nothing.
        """
        if name in self._kinds:
            raise ValueError(f"the app already has a kind {name}")
        times = {k: seconds(v) for k, v in (("window", window), ("expire_idle", expire_idle)) if v is not None}
        options: dict[str, object] = {"purge_deleted": purge_deleted, "schema": schema, **times}
        kind = Kind(self.name, name, bare(state), options)
        kind._sink_defaults = self._sink_defaults
        self._kinds[name] = cast(Kind[object], kind)
        return kind

    def message[S](self, cls: type[S]) -> type[S]:
        """Declares a message that no handler names, such as an event for a kind of another app."""
        self._messages.add(cls := bare(cls))
        return cls

    def foreign_command[S, R](self, kind: str, message: type[S], reply: type[R]) -> ForeignCommand[S, R]:
        """Declares a command of a kind outside this app, for sagas and requesters. Name the kind in emits_to."""
        return ForeignCommand(kind, self.message(message), self.message(reply), self.name)

    def foreign_query[S, R](self, kind: str, message: type[S], reply: type[R]) -> ForeignQuery[S, R]:
        """Declares a query of a kind outside this app, for sagas. Name the kind in emits_to."""
        return ForeignQuery(kind, self.message(message), self.message(reply), self.name)

    def manifest(self) -> str:
        """Returns the line of JSON that "writ deploy" stores. Its hash identifies this version of the app."""
        types, inputs = self._types(), [cls for kind in self._kinds.values() for cls in kind._inputs]
        check_messages(types.values())
        check_inputs(declared_types(self.name, inputs).values())
        kinds = [
            {**kind._options, **{section: canonical_entries(entries) for section, entries in kind._lists.items()}}
            for _, kind in sorted(self._kinds.items())
        ]
        manifest = dict(app=self.name, protos=proto_files(self.name, types), emits_to=self._emits_to, kinds=kinds)
        may_call_sinks = self._emits_to or any(kind._requests for kind in self._kinds.values())
        return json.dumps(manifest | ({"full_requests": True} if may_call_sinks else {}), sort_keys=True)

    def run(
        self,
        nodes: Sequence[str] = (),
        *,
        token: str | Callable[[], str] | None = None,
        token_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | TlsFiles | None = None,
        insecure: bool | None = None,
    ) -> None:
        """Runs the handlers for a cluster until SIGTERM or Ctrl-C. Call it in the main thread.

        token, token_file, tls and insecure are as for Client. The worker passes a new token to the nodes without
        reconnecting. The defaults are in the environment variables WRIT_URL, WRIT_WORKER_TOKEN_FILE or else WRIT_TOKEN,
        WRIT_CA and WRIT_INSECURE.

        Each handler and sink function gets a copy of this thread's decimal context.
        """
        if _PARENT_MAIN in _importing():
            return
        self._check_functions()
        if not self._write_manifest():
            self._worker(nodes, _worker_tokens(token, token_file), tls, insecure)._run()

    def start(
        self,
        nodes: Sequence[str] = (),
        *,
        token: str | Callable[[], str] | None = None,
        token_file: str | os.PathLike[str] | None = None,
        tls: ssl.SSLContext | TlsFiles | None = None,
        insecure: bool | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> Worker:
        """Is like run, but runs the handlers in background threads and leaves signals alone. Call it after a fork.

        Async sink functions run on loop, so that they can share clients with the rest of the program. Stop such a
        worker with stop_async or "async with". By default, they run on a loop of the library.
        """
        self._check_functions()
        worker = self._worker(nodes, _worker_tokens(token, token_file), tls, insecure, loop)
        # Another module may mean to start a worker in each process, as in those of a web server.
        if _importing()[:1] != [_PARENT_MAIN] and not self._write_manifest():
            worker._start()
        return worker

    def _types(self) -> dict[str, type]:
        types = declared_types(self.name, self._messages.union(*(k._messages for k in self._kinds.values())))
        self._names = set(types)
        return types

    def _write_manifest(self) -> bool:
        """Gives the manifest to "writ deploy", and reports whether that has asked for it."""
        if not os.environ.get("WRIT_PRINT_MANIFEST"):
            return False
        try:
            Path(os.environ["WRIT_MANIFEST_FILE"]).write_text(self.manifest() + "\n")
        except KeyError, OSError:  # writ runs outside this container
            print(self.manifest(), flush=True)
        return True

    def _worker(
        self,
        nodes: Sequence[str],
        tokens: TokenSource,
        tls: ssl.SSLContext | TlsFiles | None,
        insecure: bool | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
    ) -> Worker:
        if tls is None and os.environ.get("WRIT_CA"):
            tls = TlsFiles(os.environ["WRIT_CA"])
        nodes = nodes or os.environ.get("WRIT_URL") or ["http://localhost:7401"]
        if insecure is None:
            insecure = os.environ.get("WRIT_INSECURE", "").lower() in ("1", "true", "yes")
        cluster = Cluster(nodes, tokens, None, tls, insecure=insecure)
        functions = {(name, *key): f for name, kind in self._kinds.items() for key, f in kind._functions.items()}
        limits = Limits({name: function.limit for name, function in functions.items() if function.limit})
        arithmetic = decimal.getcontext().copy()  # a new thread would get the default one
        runner = Runner(self._function_for, loop, self._reuse_threads, arithmetic)
        run_task = functools.partial(self._run_task, arithmetic=arithmetic)
        return Worker(cluster, self.name, self.manifest(), run_task, runner, limits)

    def _check_functions(self) -> None:
        in_worker = {name for kind in self._kinds.values() for name in kind._worker_sinks}
        for kind in self._kinds.values():
            for sink, request in sorted(kind._requests):
                if sink in in_worker and (sink, request) not in kind._functions:
                    raise ValueError(f"the sink {sink} has no function for {request}: declare one with @sink.function")
                if sink not in in_worker and (sink, request) in kind._functions:
                    settings = '{"worker": {"key_window": "24h"}}'
                    raise ValueError(f"the function of the sink {sink} would never run: declare it with {settings}")

    def _function_for(self, call: wire.Call) -> Function:
        return self._kinds[call["source"]["kind"]]._functions[call["sink"], call["message"]["type"]]

    def _run_call(self, call: wire.Call, quiet: bool = False) -> wire.Result:
        return self._function_for(call).run(call, quiet)

    def _run_task(
        self, task: wire.Task, begin_step: Callable[[], None] | None = None, arithmetic: decimal.Context | None = None
    ) -> list[wire.Result]:
        """Runs a task. A worker passes begin_step, and gets the handlers' exceptions in its log too."""
        results: list[wire.Result] = []
        state, exists, size = task.get("state", b""), task.get("exists", False), 0
        changes: Changes = {}
        end = time.monotonic() + _MAX_TASK_TIME
        for step in task["steps"]:
            if begin_step:
                begin_step()
            c = Context(self.name, task, step, state, exists, changes)
            json_step.begin_handler()
            try:
                with decimal.localcontext(arithmetic):
                    result = self._run_step(c)
            except BaseException as error:
                if isinstance(error, KeyboardInterrupt) and not begin_step:
                    raise
                if begin_step and not c._need:
                    log.exception("writ: the handler of %s failed for %s/%s", step["message"]["type"], c.kind, c.id)
                result = failure(error)
                if not begin_step:  # a test kit shows only the error
                    result = {"error": result["stack"]}
            finally:
                json_step.end_handler()
            result = {"need": c._need} if c._need else result
            results.append(result)
            if wire.succeeded(result) and step["handler"] != "query":
                state, exists, changes = result.get("state", state), True, c._changes
            size += len(result.get("state", b"")) + len(result.get("reply", b""))
            if size > _MAX_TASK_BYTES or not result.keys().isdisjoint(("delete", "need", "error")):
                break
            if begin_step and time.monotonic() > end:
                break
        return results

    def _run_step(self, c: Context) -> wire.Result:
        role, message, result, kind = c._step["handler"], c._step["message"], c._result, self._kinds[c.kind]
        name = f"{c.source.kind} {message['type']}" if role == "answer" else message["type"]
        handler = "unknown" if c._step.get("answer", {}).get("unknown") else role
        if role == "saga":
            name += " " + c._step["saga"]["step"]
        try:
            state = unmarshal(kind.state, c._stored)
        except ValueError as error:
            raise ValueError(f'the state cannot be read ({error}): correct it with "writ entities repair"') from None
        cast(Readings, json_step.readings).state = state
        try:
            with Unawaited(), Unsent(name, result):
                reply = kind._handlers[handler, name](c, state, message.get("data", b""))
        except Refusal as refusal:
            result = refusal.result
        else:
            if role == "query":
                result.pop("logs", None)
                if result:
                    raise RuntimeError(f"a query must change nothing, but this one has {', '.join(result)}")
            elif (changed := marshal_over(state, lambda _: c._stored)) != c._stored:
                result["state"] = changed
            if reply is not None:
                result["reply"] = reply
        check_result(result, role, kind, self._names, [*self._kinds, *self._emits_to])
        return result


def _importing() -> list[str]:
    """Returns the modules whose top-level code is running, innermost first."""
    frames = (frame for frame, _ in traceback.walk_stack(inspect.currentframe()))
    return [frame.f_globals.get("__name__", "") for frame in frames if frame.f_code.co_name == "<module>"]


def _worker_tokens(token: str | Callable[[], str] | None, file: str | os.PathLike[str] | None) -> TokenSource:
    """Ignores WRIT_TOKEN_FILE, which is for the command line and often names an administrator's token."""
    if token or file:
        return TokenSource(token, file)
    file = os.environ.get("WRIT_WORKER_TOKEN_FILE")
    return TokenSource(None if file else os.environ.get("WRIT_TOKEN"), file)
