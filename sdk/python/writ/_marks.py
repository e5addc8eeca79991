"""Tells the copies of an object in a JSON field from new objects.

A marked copy keeps what the model hides of its original. The marked copies are those of `replace`, and a pydantic
model's `model_copy`, `copy.copy` and `copy.deepcopy`. The results of a constructor, `dataclasses.replace` and `{**old}`
are new, as is a dataclass or `TypedDict` within a deep copy. A marked copy counts as new too if it has another id, if
it becomes another variant of a union, or if its original stays stored.
"""

import copy
import threading
from collections.abc import Mapping, MutableMapping, Set
from typing import NamedTuple, cast

from ._classes import is_model
from ._jsontext import Path
from ._values import FIELDS_SET, is_named_tuple, shape, with_parts

# Outside handlers, nothing says when a copy is no longer used.
_MAX_COPIES = 1000

Label = tuple[int, Path]
"""The number of a reading, and the place of an object in it."""


class Mark(NamedTuple):
    """What a copy knows about its origin."""

    origin: Label | int | None = None  # an int is the id of an object that cannot carry a label
    named: frozenset[object] = frozenset()  # the fields or keys that replace() has given
    is_partial: bool = False  # it was read from a partial field


_NO_MARK = Mark()


class _MarkedNames(set[str]):
    """The names of a model's set fields. pydantic copies them with the model, and nothing else looks at the mark."""

    __slots__ = ("mark",)
    mark: Mark

    def __copy__(self) -> _MarkedNames:
        return _marked(self, self.mark)

    def __or__[T](self, other: Set[T]) -> set[str | T]:  # for the deprecated copy(update=...)
        return cast(set[str | T], _marked({*self, *map(str, other)}, self.mark))

    def __reduce__(self) -> tuple[type, tuple[list[str]]]:
        return set, (list(self),)

    def __repr__(self) -> str:
        return repr(set(self))


def _marked(names: set[str], mark: Mark) -> _MarkedNames:
    marked = _MarkedNames(names)
    marked.mark = mark
    return marked


class _Copy(NamedTuple):
    mark: Mark
    objects: tuple[object, ...]  # the copy and its origin, so that no others get their ids


class _Copies(threading.local):
    """The results of replace() that cannot carry a mark, by their ids."""

    def __init__(self) -> None:
        self.by_id: dict[int, _Copy] = {}
        self.in_handler = False


_copies = _Copies()


def forget_copies(in_handler: bool) -> None:
    """Must be called before and after a handler."""
    _copies.by_id.clear()
    _copies.in_handler = in_handler


def set_mark(value: object, mark: Mark) -> None:
    """Gives a model a mark that its copies inherit. It ignores other values."""
    if (given := getattr(value, FIELDS_SET, None)) is not None:
        object.__setattr__(value, FIELDS_SET, _marked(given, mark))


def mark_of(value: object) -> Mark:
    if (given := getattr(value, FIELDS_SET, None)) is not None:
        return given.mark if type(given) is _MarkedNames else _NO_MARK
    found = _copies.by_id.get(id(value))
    return found.mark if found else _NO_MARK


def replace[T](old: T, changes: Mapping[str, object]) -> T:
    """Returns a shallow copy of a model, dataclass, named tuple or dict with some fields changed. No validator runs.

    In a JSON field, the changes are stored even if they read as equal, and the rest of the stored text stays.
    """
    new, mark = _changed(old, changes), mark_of(old)
    mark = mark._replace(named=mark.named | frozenset(changes))
    if is_model(type(new)):
        set_mark(new, mark)
        return cast(T, new)
    earlier = _copies.by_id.get(id(old))
    origin = earlier.objects[1] if earlier else old
    _copies.by_id[id(new)] = _Copy(mark._replace(origin=id(origin)), (new, origin))
    if not _copies.in_handler and len(_copies.by_id) > _MAX_COPIES:
        del _copies.by_id[next(iter(_copies.by_id))]
    return cast(T, new)


def _changed(old: object, changes: Mapping[str, object]) -> object:
    if not isinstance(changes, Mapping):
        raise TypeError(f"replace() takes its changes as a dict, not as a {type(changes).__name__}")
    if isinstance(old, Mapping):
        new = copy.copy(old) if isinstance(old, MutableMapping) else dict(old)
        new.update(changes)
        return new
    cls = old.__class__
    names = getattr(old, "_fields") if is_named_tuple(old) else shape(cls)[1]
    if names is None:
        raise TypeError(f"replace() takes a model, a dataclass, a named tuple or a dict, not a {cls.__name__}")
    if getattr(old, "__pydantic_extra__", None) is None:
        for name in changes:
            if name not in names:
                raise TypeError(f"{cls.__name__} has no field {name!r}: give replace() one of {', '.join(names)}")
    if is_named_tuple(old):
        return getattr(old, "_replace")(**changes)
    return with_parts(old, cast(Mapping[str | int, object], changes)) if changes else copy.copy(old)
