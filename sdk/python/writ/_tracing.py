"""Joins the traces of OpenTelemetry, if the app has imported it."""

import functools
import importlib
import sys
from collections.abc import Callable

# Nodes use W3C's format, whichever propagators the app has chosen.
_W3C = "opentelemetry.trace.propagation.tracecontext"


def current_traceparent() -> str | None:
    if "opentelemetry.trace" not in sys.modules:
        return None
    headers: dict[str, str] = {}
    importlib.import_module(_W3C).TraceContextTextMapPropagator().inject(headers)
    return headers.get("traceparent")


def continue_trace(traceparent: str) -> Callable[[], None] | None:
    """Makes a trace the current one, and returns the function that ends that, if there is anything to end."""
    if not traceparent or "opentelemetry.trace" not in sys.modules:
        return None
    context = importlib.import_module("opentelemetry.context")
    parent = importlib.import_module(_W3C).TraceContextTextMapPropagator().extract({"traceparent": traceparent})
    return functools.partial(context.detach, context.attach(parent))
