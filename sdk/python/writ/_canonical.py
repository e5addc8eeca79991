"""Removes the orders that have no meaning from a manifest."""

import json
from collections.abc import Iterable


def canonical_entries(entries: Iterable[object]) -> list[object]:
    """Sorts the entries, and the lists and settings within them."""
    return sorted((_canonical("", entry) for entry in entries), key=lambda entry: json.dumps(entry, sort_keys=True))


def _canonical(name: str, value: object) -> object:
    if isinstance(value, dict):
        return {key: _canonical(key, item) for key, item in value.items()}
    if name in ("settings", "route") and value:
        return json.dumps(json.loads(str(value)), sort_keys=True)
    if name in ("sources", "tenants", "requested_by") and isinstance(value, (list, tuple)):
        return sorted(value)
    if name == "steps" and isinstance(value, list):
        return sorted(value, key=lambda step: str(step["name"]))
    if name == "routes" and isinstance(value, (list, tuple)):  # those for one type of record are tried in their order
        return [_canonical("", route) for route in sorted(value, key=lambda route: (route["source"], route["type"]))]
    return value
