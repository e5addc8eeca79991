"""Joins the traces of OpenTelemetry, if the app has imported it."""

import importlib
import sys
from contextlib import AbstractContextManager, ExitStack, nullcontext

# Nodes use W3C's format, whichever propagators the app has chosen.
_W3C = "opentelemetry.trace.propagation.tracecontext"


def current_traceparent() -> str | None:
    if "opentelemetry.trace" not in sys.modules:
        return None
    headers: dict[str, str] = {}
    importlib.import_module(_W3C).TraceContextTextMapPropagator().inject(headers)
    return headers.get("traceparent")


def continue_trace(traceparent: str) -> AbstractContextManager[object]:
    """Makes a trace the current one for a with block."""
    if not traceparent or "opentelemetry.trace" not in sys.modules:
        return nullcontext()
    context = importlib.import_module("opentelemetry.context")
    parent = importlib.import_module(_W3C).TraceContextTextMapPropagator().extract({"traceparent": traceparent})
    block = ExitStack()
    block.callback(context.detach, context.attach(parent))
    return block
