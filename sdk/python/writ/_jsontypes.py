"""Converts the values of a JSON field's type: plain ones with the standard library, and all others with pydantic."""

import copy
import importlib
import json
import math
import types
import typing
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Annotated, Literal, Protocol, Union, cast

from ._classes import is_field_info, is_model, is_record
from ._jsontext import MAX_DEPTH, JsonError, Path, parse, refuse_constant, render
from ._values import SCALARS, SEQUENCES, difference, parts, with_parts

_UNIONS = (Union, types.UnionType)


class Converter(Protocol):
    constants: set[tuple[str, str]]  # the keys whose defaults never change, each with the text of its default

    def load(self, text: str) -> object:
        """Returns the value of a text, or raises JsonError."""

    def dump(self, value: object) -> str:
        """Returns a text that loads as the same value, or raises JsonError."""

    def draft(self, value: object) -> str:
        """Is like dump, but does not check the text."""

    def reusable(self, value: object) -> object:
        """Returns a value without pydantic's iterators, which can be read only once."""

    def argument(self, value: object) -> object:
        """Returns an input from which validation makes the value. Some types, such as Base64Bytes, decode theirs."""


def converter(hint: object, notes: list[object]) -> Converter:
    rules = [rule for note in notes for rule in _rules(note)]
    if _is_plain(hint) and not rules:
        return _Plain(hint)
    return _Pydantic(Annotated[(hint, *rules)] if rules else hint)


def _rules(note: object) -> list[object]:
    """Leaves out the alias and the default of a pydantic.Field, which belong to the message."""
    if not is_field_info(note):
        return [] if isinstance(note, str) else [note]
    rules = list(getattr(note, "metadata", ()))
    if discriminator := getattr(note, "discriminator", None):
        rules.append(importlib.import_module("pydantic").Field(discriminator=discriminator))
    return rules


def _is_plain(hint: object) -> bool:
    origin, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin is Literal:
        return all(type(arg) in SCALARS for arg in args)
    if origin is dict and args and args[0] is not str:
        return False
    return origin in (*SCALARS, *_UNIONS, dict, list, object, typing.Any) and all(map(_is_plain, args))


class _Plain:
    def __init__(self, hint: object) -> None:
        self._hint = hint
        self.constants: set[tuple[str, str]] = set()

    def load(self, text: str) -> object:
        try:
            value = json.loads(text, parse_constant=refuse_constant)
        except (ValueError, RecursionError) as error:
            raise JsonError((), f"is not JSON: {error}") from None
        _check_type(self._hint, value, ())
        return value

    def dump(self, value: object) -> str:
        _check_plain(value, ())
        _check_type(self._hint, value, ())
        return self.draft(value)

    def draft(self, value: object) -> str:
        try:
            return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        except (ValueError, TypeError, RecursionError) as error:
            raise JsonError((), f"cannot be written as JSON: {error}") from None

    def reusable(self, value: object) -> object:
        return value

    def argument(self, value: object) -> object:
        return value


def _check_plain(value: object, path: Path) -> None:
    if len(path) > MAX_DEPTH:
        raise JsonError((), f"is nested more than {MAX_DEPTH} deep")
    if isinstance(value, (dict, list)):
        for key, item in parts(value).items():
            if isinstance(value, dict) and not isinstance(key, str):
                raise JsonError((*path, key), "has a key that would come back as a str")
            _check_plain(item, (*path, key))
    elif isinstance(value, float) and not math.isfinite(value):
        raise JsonError(path, f"is {value}, which JSON cannot hold")
    elif not isinstance(value, SCALARS):
        raise JsonError(path, f"is a {type(value).__name__}, which is not JSON: convert it, or declare its type")


def _check_type(hint: object, value: object, path: Path) -> None:
    origin, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin in _UNIONS:
        errors = []
        for option in args:
            try:
                return _check_type(option, value, path)
            except JsonError as error:
                errors.append(error)
        deepest = max(errors, key=lambda error: len(error.path))
        raise deepest if deepest.path != path else JsonError(path, f"must be {hint}")
    if origin is Literal and not any(type(value) is type(arg) and value == arg for arg in args):
        raise JsonError(path, f"must be one of {', '.join(map(json.dumps, args))}")
    if isinstance(origin, type) and origin not in (object, typing.Any):
        accepted: tuple[type, ...] = (int, float) if origin is float else (origin,)
        if not isinstance(value, accepted) or isinstance(value, bool) and origin is not bool:
            raise JsonError(path, f"must be of the type {origin.__name__}")
        for key, item in parts(value).items() if args else ():
            _check_type(args[-1], item, (*path, key))


class _Pydantic:
    def __init__(self, hint: object) -> None:
        try:
            pydantic = importlib.import_module("pydantic")
            adapter = pydantic.TypeAdapter
        except (ImportError, AttributeError):
            raise TypeError(f"{hint} needs pydantic 2: install it, or use dict, list and scalars") from None
        try:
            self._adapter = adapter(hint)
            with suppress(ValueError):
                self._adapter.validate_json("")  # completes a deferred schema
        except Exception as error:
            raise TypeError(f"pydantic cannot serialize {hint}: {error}") from None
        schemas = _schemas(self._adapter.core_schema)
        used = {str(schema["type"]) for schema in schemas}
        self.constants = {constant for schema in schemas for constant in _constants(schema)}
        self._has_sets = not used.isdisjoint(("set", "frozenset"))
        self._has_iterables = "generator" in used
        self._has_decoders = any(name == "json" or name.startswith("function-") for name in used)

    def load(self, text: str) -> object:
        try:
            return self.reusable(self._adapter.validate_json(text))
        except ValueError as error:
            first = getattr(error, "errors")()[0] if hasattr(error, "errors") else {"loc": (), "msg": str(error)}
            raise JsonError(first["loc"], first["msg"]) from None

    def reusable(self, value: object) -> object:
        return _without_iterators(value) if self._has_iterables else value

    def argument(self, value: object) -> object:
        if self._has_decoders and not is_model(type(value)) and not self._validates_to(value, value):
            with suppress(JsonError):
                plain = json.loads(self.draft(value))
                if self._validates_to(plain, value):
                    return plain
        return value

    def _validates_to(self, given: object, value: object) -> bool:
        with suppress(Exception):  # validators may expect another type
            return difference(value, self.reusable(self._adapter.validate_python(copy.deepcopy(given)))) is None
        return False

    def dump(self, value: object) -> str:
        errors = []
        # Leaving out the unset fields keeps them unset. A model may write aliases that it does not read.
        for by_alias, sparse in (True, True), (False, True), (True, False), (False, False):
            text = self.draft(value, by_alias, sparse)
            try:
                changed = difference(value, self.load(text))
            except JsonError as error:
                errors.append(JsonError(error.path, f"could not be read again: {error.problem}"))
                continue
            if changed is None:
                return text
            errors.append(JsonError(changed, "would come back changed: give the value as its model reads it"))
        raise errors[0]

    def draft(self, value: object, by_alias: bool = True, sparse: bool = True) -> str:
        options = {"by_alias": by_alias, "exclude_unset": sparse, "round_trip": True, "warnings": False}
        try:
            marked = _with_needed_defaults(value)
            text: str = self._adapter.dump_json(marked, **options).decode()
        except (ValueError, TypeError, RecursionError) as error:
            raise JsonError(_unserializable(value), f"cannot be written as JSON: {error}") from None
        if self._has_sets:
            with suppress(ValueError, TypeError):  # a set of models has no such form
                return render(_with_sorted_sets(parse(text), self._adapter.dump_python(marked, **options)))
        return text


def _schemas(schema: Mapping[str, object]) -> list[Mapping[str, object]]:
    """Returns a core schema of pydantic, and all those within it."""
    found: list[Mapping[str, object]] = []
    seen = set()
    waiting: list[object] = [dict(schema)]
    for part in waiting:
        if isinstance(part, (dict, list, tuple)) and id(part) not in seen:
            seen.add(id(part))
            waiting += parts(part).values()
            if isinstance(part, dict) and isinstance(part.get("type"), str):
                found.append(part)
    return found


def _constants(schema: Mapping[str, object]) -> Iterator[tuple[str, str]]:
    """Yields the name and the alias of each field that has a default without a factory, with that default's text."""
    if schema["type"] not in ("model-fields", "dataclass-args", "typed-dict"):
        return
    for name, field in parts(schema.get("fields")).items():
        keys = parts(field).get("name", name), parts(field).get("serialization_alias", name)
        with suppress(KeyError, ValueError, TypeError):
            default = parts(parts(field)["schema"])["default"]
            text = render(parse(importlib.import_module("pydantic_core").to_json(default).decode()))
            yield from ((str(key), text) for key in keys)


def _unserializable(value: object, path: Path = ()) -> Path:
    """Returns the path of a part that pydantic cannot write."""
    for key, item in parts(value).items() if len(path) < MAX_DEPTH else ():
        try:
            importlib.import_module("pydantic_core").to_json(item)
        except (ValueError, TypeError):
            return _unserializable(item, (*path, key))
    return path


def _without_iterators(value: object) -> object:
    """Replaces pydantic's values for an Iterable, which can be read only once, with lists."""
    if isinstance(value, Iterator):
        value = list(value)
    changes = {key: new for key, item in parts(value).items() if (new := _without_iterators(item)) is not item}
    if not isinstance(value, (dict, list)) and not is_record(value.__class__):
        return with_parts(value, changes)
    for key, item in changes.items():  # in place, because the iterators are now used up
        if isinstance(value, (dict, list)):
            cast(dict[str | int, object], value)[key] = item
        else:
            object.__setattr__(value, str(key), item)
    return value


def _with_needed_defaults(value: object) -> object:
    """Returns a value in which the unset fields that must be stored count as set."""
    items = parts(value)
    changes = {key: new for key, item in items.items() if (new := _with_needed_defaults(item)) is not item}
    if (given := getattr(value, "__pydantic_fields_set__", None)) is not None:
        for name, info in getattr(value.__class__, "model_fields").items():
            if name not in given and _is_needed(info, items[name]):
                changes.setdefault(name, items[name])
    return with_parts(value, changes)


def _is_needed(info: object, value: object) -> bool:
    """Reports whether the value of an unset field was generated, was changed in place, or may be a union's tag."""
    hint, factory = getattr(info, "annotation"), getattr(info, "default_factory")
    if factory is None and value is None:
        return False
    if factory is None:
        is_tag = typing.get_origin(hint) is Literal and len(typing.get_args(hint)) == 1
        return is_tag or difference(value, getattr(info, "default")) is not None
    if factory is type(value) and is_model(factory):
        return bool(getattr(value, "model_fields_set"))
    return not isinstance(value, (dict, set, frozenset, *SEQUENCES)) or len(value) > 0


def _with_sorted_sets(tree: object, value: object) -> object:
    """Sorts the lists that stand for sets, whose order differs between processes, so that a retry is recognized."""
    if isinstance(tree, list) and isinstance(value, (set, frozenset)):
        return sorted(tree, key=render)
    items = parts(value).values()
    if isinstance(tree, list) and len(tree) == len(items):
        return list(map(_with_sorted_sets, tree, items))
    if isinstance(tree, dict) and len(tree) == len(items):
        return dict(zip(tree, map(_with_sorted_sets, tree.values(), items)))
    return tree
