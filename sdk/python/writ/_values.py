"""Walks and compares the values of an app: containers, dataclasses, models and scalars."""

import copy
import math
import types
from collections import deque
from collections.abc import Iterator, Mapping

from ._classes import is_model, is_record, names
from ._jsontext import Path

SCALARS = (str, int, float, bool, types.NoneType)
SEQUENCES = (list, tuple, deque)


def parts(value: object) -> Mapping[str | int, object]:
    """Returns the items of a container, or the fields and extra keys of a model or dataclass."""
    if type(value) in SCALARS:
        return {}
    if isinstance(value, Mapping):
        return value
    if isinstance(value, SEQUENCES):
        return dict(enumerate(value))
    if not is_record(value.__class__):
        return {}
    own = getattr(value, "__dict__", {})  # reading a deprecated field as an attribute would warn
    declared: dict[str | int, object] = {
        name: own[name] if name in own else getattr(value, name, None) for name in names(value.__class__)
    }
    return declared | (getattr(value, "__pydantic_extra__", None) or {})


def containers(value: object) -> dict[int, object]:
    """Returns a container or model, and those directly in it, by their ids. A shallow copy has some of the same."""
    return {id(part): part for part in (value, *parts(value).values()) if _family(part) and part != ()}


def _family(value: object) -> object:
    """Returns what two values must have in common to be compared by their parts, or None if they have no parts."""
    if type(value) in SCALARS:
        return None
    if is_record(value.__class__):
        return getattr(value, "__pydantic_generic_metadata__", {}).get("origin") or value.__class__
    return next((cls for cls in (Mapping, *SEQUENCES) if isinstance(value, cls)), None)


def difference(a: object, b: object) -> Path | None:
    """Returns the first place in which two values differ. Private attributes do not count."""
    family = _family(a)
    if family is None or family is not _family(b):
        return None if family is None and (a is b or a == b or a != a and b != b) else ()  # NaN differs from itself
    first, second = parts(a), parts(b)
    if first.keys() != second.keys():
        return (next(key for key in (*first, *second) if key not in first or key not in second),)
    for key, item in first.items():
        if (path := difference(item, second[key])) is not None:
            return key, *path
    return None


def non_finite(value: object, path: Path = ()) -> Iterator[Path]:
    """Yields the places of the floats that JSON cannot hold."""
    if isinstance(value, float) and not math.isfinite(value):
        yield path
    for key, item in parts(value).items():
        yield from non_finite(item, (*path, key))


def with_parts(value: object, changes: Mapping[str | int, object]) -> object:
    """Returns a shallow copy in which some parts are replaced. A model counts those as set."""
    if not changes:
        return value
    if isinstance(value, Mapping):
        return {**value, **changes}
    if isinstance(value, SEQUENCES):
        make = getattr(value, "_make", type(value))
        return make([changes.get(index, item) for index, item in enumerate(value)])
    if is_model(type(value)):
        return getattr(value, "model_copy")(update=changes)
    changed = copy.copy(value)
    for name, item in changes.items():
        object.__setattr__(changed, str(name), item)
    return changed


def same(a: object, b: object) -> bool:
    """Reports whether two values are equal, and have the same types throughout."""
    if a is b or a.__class__ is not b.__class__:
        return a is b
    first, second = parts(a), parts(b)
    if not first:
        return not second and difference(a, b) is None
    return first.keys() == second.keys() and all(same(item, second[key]) for key, item in first.items())
