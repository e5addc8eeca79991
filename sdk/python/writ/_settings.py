"""Checks and encodes the settings that sinks and sources declare."""

import difflib
import json
from collections.abc import Mapping
from datetime import timedelta

# A test in test/sdk compares these names with those that a node takes.
GENERAL = "subscribe tenants rate concurrency discard plain_decimals provisional"
CONNECTORS = {
    "http": "url bearer headers timeout oauth ca client_cert client_key insecure key_header key_quoted key_window"
    " replayed_header unknown declined",
    "kafka": "brokers tls sasl user password oauth sasl_extensions ca client_cert client_key insecure topic"
    " timeout compression",
    "mail": "server from to tls user password oauth unknown repeats repeat_after timeout ca client_cert"
    " client_key insecure",
    "nats": "servers subject tls user password token credentials timeout ca client_cert client_key insecure",
    "postgres": "url statement processed_table timeout insecure",
    "redis": "server stream max_length database tls user password timeout ca client_cert client_key insecure",
    "s3": "url region access_key secret_key session_token object timeout ca client_cert client_key insecure",
    "webhook": "url bearer headers timeout oauth ca client_cert client_key insecure secret cloudevents retry_for",
    "worker": "key_window unknown timeout receivers give_up_after",
}


def settings_text(settings: Mapping[str, object] | None) -> str:
    return json.dumps(_plain("the settings", settings)) if settings else ""


def _plain(name: object, value: object) -> object:
    if isinstance(value, timedelta):
        seconds = value.total_seconds()
        text = f"{seconds / 3600:g}h" if seconds % 3600 == 0 else f"{seconds:.9g}s"
        raise TypeError(f'the setting {name} is a timedelta: write it as "{text}"')
    return {key: _plain(key, item) for key, item in value.items()} if isinstance(value, Mapping) else value


def check_sink_settings(sink: str, settings: Mapping[str, object]) -> None:
    """Raises ValueError for a misspelled name. An unknown object passes, because nodes can have further connectors."""
    names = [*GENERAL.split(), *CONNECTORS]
    for name, value in settings.items():
        if name in CONNECTORS and isinstance(value, Mapping):
            known = CONNECTORS[name].split()
            for inner in (inner for inner in value if inner not in known):
                raise ValueError(f"the sink {sink} has no setting {name}.{inner}: {_advice(inner, known)}")
        elif name not in names and (not isinstance(value, Mapping) or _closest(name, names)):
            owners = [connector for connector, known in CONNECTORS.items() if name in known.split()]
            example = f'{{"{(owners or [""])[-1]}": {{"{name}": ...}}}}'
            advice = f"it belongs to a connector, as in {example}" if owners else _advice(name, names)
            raise ValueError(f"the sink {sink} has no setting {name}: {advice}")


def _closest(name: str, known: list[str]) -> str:
    return next(iter(difflib.get_close_matches(str(name).lower(), known, 1, 0.8)), "")


def _advice(name: str, known: list[str]) -> str:
    return f"write {closest}" if (closest := _closest(name, known)) else f"use one of {', '.join(known)}"
