"""Converts the values of a JSON field's type: plain ones with the standard library, and all others with pydantic."""

import copy
import enum
import functools
import importlib
import json
import math
import types
import typing
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import suppress
from typing import Annotated, Literal, NamedTuple, Protocol, cast

from ._classes import first_problem, is_field_info, is_model, is_record
from ._hints import expanded, walk
from ._jsontext import MAX_DEPTH, JsonError, Number, Path, parse, refuse_constant, render
from ._values import FIELDS_SET, SCALARS, SEQUENCES, difference, members, parts, shape, with_parts

_Unset = Literal["changed", "tags", "needed", "all"]
"""Which unset fields are written. Each adds to the last: those changed in place, tags, generated ones, and the rest."""

_FORMS: tuple[_Unset, ...] = "needed", "all"
_PARTIAL_FORMS: tuple[_Unset, ...] = "changed", "tags"


class Snapshot(NamedTuple):
    sparse: str  # without the unset fields
    full: str


class Converter(Protocol):
    constants: set[tuple[str, str]]  # the keys whose defaults never change, each with the text of its default
    factories: set[str]  # the keys whose defaults are generated
    tags: set[tuple[str, str]]  # the keys that have one possible value, each with its text
    has_aliases: bool

    def load(self, text: str) -> object:
        """Returns the value of a text, or raises JsonError."""

    def dump(self, value: object, partial: bool) -> str:
        """Returns a text that loads as the same value, or raises JsonError. A partial one has only what was set."""

    def draft(self, value: object, partial: bool) -> str:
        """Is like dump, but does not check the text."""

    def snapshot(self, value: object) -> Snapshot | None:
        """Returns texts that change with nearly any change of a value. They cost much less than a draft."""

    def draft_of_read(self, value: object, partial: bool, snapshot: Snapshot) -> str:
        """Is like draft for a value that was just read."""

    def dump_refused(self, value: object, partial: bool) -> str | None:
        """Returns the text of a value that the type refuses to read, if that text holds the value unchanged."""

    def is_map(self, keys: Set[str]) -> bool:
        """Reports whether a dict with the given keys is no TypedDict."""

    def reusable(self, value: object) -> object:
        """Returns a value without pydantic's iterators, which can be read only once."""

    def argument(self, value: object) -> object:
        """Returns an input from which validation makes the value. Some types, such as Base64Bytes, decode theirs."""


def converter(hint: object, notes: list[object]) -> Converter:
    rules = [rule for note in notes for rule in _rules(note)]
    if all(map(_is_plain, walk(hint))) and not rules:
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


def _is_plain(part: object) -> bool:
    """Reports whether one part of a type needs no pydantic."""
    origin, args = typing.get_origin(part) or part, typing.get_args(part)
    if origin is Literal:
        return all(type(arg) in SCALARS for arg in args)
    if origin is dict and args and expanded(args[0]) is not str:
        return False
    return part is None or origin in (*SCALARS, types.UnionType, dict, list, object, typing.Any)


class _Plain:
    def __init__(self, hint: object) -> None:
        self._hint = hint
        self.constants: set[tuple[str, str]] = set()
        self.factories: set[str] = set()
        self.tags: set[tuple[str, str]] = set()
        self.has_aliases = False

    def load(self, text: str) -> object:
        try:
            value = json.loads(text, parse_constant=refuse_constant)
        except (ValueError, RecursionError) as error:
            raise JsonError((), f"is not JSON: {error}") from None
        _check_type(self._hint, value, ())
        return value

    def dump(self, value: object, partial: bool) -> str:
        _check_plain(value, ())
        _check_type(self._hint, value, ())
        return self.draft(value, partial)

    def snapshot(self, value: object) -> Snapshot | None:
        with suppress(JsonError):
            return Snapshot(self.draft(value, False), "")
        return None

    def draft_of_read(self, value: object, partial: bool, snapshot: Snapshot) -> str:
        return snapshot.sparse

    def dump_refused(self, value: object, partial: bool) -> str | None:
        _check_plain(value, ())
        return self.draft(value, partial)

    def draft(self, value: object, partial: bool) -> str:
        try:
            return json.dumps(value, ensure_ascii=False, separators=(",", ":"))
        except (ValueError, TypeError, RecursionError) as error:
            raise JsonError((), f"cannot be written as JSON: {error}") from None

    def is_map(self, keys: Set[str]) -> bool:
        return True

    def reusable(self, value: object) -> object:
        return value

    def argument(self, value: object) -> object:
        return value


def _check_plain(value: object, path: Path) -> None:
    if len(path) > MAX_DEPTH:
        raise JsonError((), f"is nested more than {MAX_DEPTH} deep")
    if isinstance(value, (dict, frozendict, list)):
        for key, item in parts(value).items():
            if not isinstance(value, list) and not isinstance(key, str):
                raise JsonError((*path, key), "has a key that would come back as a str")
            _check_plain(item, (*path, key))
    elif isinstance(value, float) and not math.isfinite(value):
        raise JsonError(path, f"is {value}, which JSON cannot hold")
    elif not isinstance(value, SCALARS):
        raise JsonError(path, f"is a {type(value).__name__}, which is not JSON: convert it, or declare its type")


_ACCEPTED: dict[type, tuple[type, ...]] = {float: (int, float), dict: (dict, frozendict)}


def _check_type(hint: object, value: object, path: Path) -> None:
    if not isinstance(hint, type):
        hint = expanded(hint) or types.NoneType
    origin, args = typing.get_origin(hint) or hint, typing.get_args(hint)
    if origin is types.UnionType:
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
        accepted: tuple[type, ...] = _ACCEPTED.get(origin, (origin,))
        if not isinstance(value, accepted) or isinstance(value, bool) and origin is not bool:
            raise JsonError(path, f"must be of the type {origin.__name__}")
        for key, item in parts(value).items() if args else ():
            _check_type(args[-1], item, (*path, key))


class _Pydantic:
    def __init__(self, hint: object) -> None:
        try:
            pydantic = importlib.import_module("pydantic")
            adapter = pydantic.TypeAdapter
        except ImportError, AttributeError:
            raise TypeError(f"{hint} needs pydantic 2: install it, or use dict, list and scalars") from None
        try:
            self._adapter = adapter(hint)
            with suppress(ValueError):
                self._adapter.validate_json("")  # completes a deferred schema
        except Exception as error:
            raise TypeError(f"pydantic cannot serialize {hint}: {error}") from None
        schemas = _schemas(self._adapter.core_schema)
        used = {str(schema["type"]) for schema in schemas}
        declared = [field for schema in schemas for field in _fields(schema)]
        self._hint = hint
        self.constants = {(key, text) for key, schema in declared for text in _texts(schema, "default")}
        self.factories = {key for key, schema in declared if "default_factory" in schema}
        self.tags = {(key, text) for key, schema in declared for text in _tag(schema)}
        generated = {key for key, schema in declared if schema.get("default_factory", list) not in (list, dict, set)}
        self._written = {render(key) + ":" for key in generated | {key for key, _ in self.tags}}  # even if unset
        defaults = [schema for _, schema in declared if schema.get("type") == "default"]
        self._adds_only_tags = all({*_tag(schema)} & {*_texts(schema, "default")} - {"null"} for schema in defaults)
        self.has_aliases = any("serialization_alias" in schema for schema in schemas)
        self._typed_dicts = [schema for schema in schemas if schema["type"] == "typed-dict"]
        self._has_sets = not used.isdisjoint(("set", "frozenset"))
        self._has_iterables = "generator" in used
        self._has_decoders = any(name == "json" or name.startswith("function-") for name in used)

    def load(self, text: str) -> object:
        try:
            return self.reusable(self._adapter.validate_json(text))
        except ValueError as error:
            raise JsonError(*first_problem(error)) from None

    def is_map(self, keys: Set[str]) -> bool:
        return not any(_may_have(schema, keys) for schema in self._typed_dicts)

    def reusable(self, value: object) -> object:
        return _without_iterators(value) if self._has_iterables else value

    def argument(self, value: object) -> object:
        if self._has_decoders and not is_model(type(value)) and not self._validates_to(value, value):
            with suppress(JsonError):
                plain = json.loads(self.draft(value, False))
                if self._validates_to(plain, value):
                    return plain
        return value

    def _validates_to(self, given: object, value: object) -> bool:
        with suppress(Exception):  # validators may expect another type
            return difference(value, self.reusable(self._adapter.validate_python(copy.deepcopy(given)))) is None
        return False

    def dump(self, value: object, partial: bool) -> str:
        errors = []
        # Leaving out the unset fields keeps them unset. A model may write aliases that it does not read.
        for unset in _PARTIAL_FORMS if partial else _FORMS:
            for by_alias in True, False:
                text = self._text(value, by_alias, unset)
                try:
                    changed = difference(value, self.load(text), partial)
                except JsonError as error:
                    errors.append(JsonError(error.path, f"could not be read again: {error.problem}"))
                    continue
                if changed is None:
                    return text
                errors.append(JsonError(changed, "would come back changed: give the value as its model reads it"))
        raise errors[0]

    def draft(self, value: object, partial: bool) -> str:
        if self._adds_only_tags and not partial:  # pydantic can add them much faster
            return self._text(value, True, "all")
        return self._text(value, True, "changed" if partial else "needed")

    def snapshot(self, value: object) -> Snapshot | None:
        dump = functools.partial(self._adapter.dump_json, value, by_alias=True, round_trip=True, warnings=False)
        with suppress(ValueError, TypeError, RecursionError):
            return Snapshot(dump(exclude_unset=True).decode(), dump().decode())
        return None

    def draft_of_read(self, value: object, partial: bool, snapshot: Snapshot) -> str:
        sparse, full = snapshot
        if self._has_sets or sparse != full and any(sparse.count(key) != full.count(key) for key in self._written):
            return self.draft(value, partial)
        return sparse

    def dump_refused(self, value: object, partial: bool) -> str | None:
        text = self._text(value, True, "tags" if partial else "needed")
        try:
            self.load(text)
        except JsonError:
            return text if _holds(parse(text), value, self._hint) else None
        return None

    def _text(self, value: object, by_alias: bool, unset: _Unset) -> str:
        options = {"by_alias": by_alias, "exclude_unset": unset != "all", "round_trip": True, "warnings": False}
        try:
            marked = value if unset == "all" else _with_defaults(value, unset)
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


def _fields(schema: Mapping[str, object]) -> Iterator[tuple[str, Mapping[str | int, object]]]:
    """Yields the schema of each field of a class, once with its name and once with its alias."""
    if schema["type"] in ("model-fields", "dataclass-args", "typed-dict"):
        for name, field in parts(schema.get("fields")).items():
            name = str(parts(field).get("name", name))
            for key in name, parts(field).get("serialization_alias", name):
                yield str(key), parts(parts(field).get("schema"))


def _may_have(typed_dict: Mapping[str, object], keys: Set[str]) -> bool:
    """Reports whether a value of a TypedDict can have exactly the given keys."""
    for name, field in parts(typed_dict["fields"]).items():
        if parts(field).get("required") and keys.isdisjoint((name, parts(field).get("serialization_alias"))):
            return False
    extras = typed_dict.get("extra_behavior") or parts(typed_dict.get("config")).get("extra_fields_behavior")
    return extras == "allow" or keys <= {key for key, _ in _fields(typed_dict)}


def _texts(schema: Mapping[str | int, object], key: str | int) -> Iterator[str]:
    """Yields the text of an entry, if there is one."""
    with suppress(KeyError, ValueError, TypeError):
        yield render(parse(importlib.import_module("pydantic_core").to_json(schema[key]).decode()))


def _tag(schema: Mapping[str | int, object]) -> Iterator[str]:
    """Yields the text of a field's only possible value."""
    if schema.get("type") == "default":
        schema = parts(schema["schema"])
    if schema.get("type") == "literal" and len(expected := parts(schema["expected"])) == 1:
        yield from _texts(expected, 0)


def _holds(tree: object, value: object, hint: object) -> bool:
    """Reports whether a tree holds a value unchanged, without reading it. The hint is that of the nearest field."""
    cls, plain = value.__class__, value.value if isinstance(value, enum.Enum) else value
    family, keys = shape(cls)
    if type(value) not in (*SCALARS, dict, list) and _allows_any(hint):
        return False  # it would come back as plain JSON
    if family is None and not isinstance(plain, SCALARS):
        return not any(hasattr(item, "get_secret_value") for item in (value if isinstance(value, set) else [value]))
    if family is None:
        return bool(plain == (json.loads(tree.digits) if isinstance(tree, Number) else tree))
    if getattr(cls, "__pydantic_root_model__", False):
        return _holds(tree, parts(value)["root"], getattr(cls, "model_fields")["root"].annotation)
    if not isinstance(tree, (dict, list)) or keys is None and len(tree) != len(parts(value)):
        return False
    written, given = parts(tree), getattr(value, FIELDS_SET, parts(value))
    if keys is None:
        return all(_holds(written.get(key), item, hint) for key, item in members(value, tree).items())
    infos = getattr(cls, "model_fields", {})
    for name, item in parts(value).items():
        key = keys.get(str(name), name)
        hint = infos[name].annotation if name in infos else None if name in keys else object
        if not (_holds(written[key], item, hint) if key in written else name not in given):
            return False
    return True


def _allows_any(hint: object) -> bool:
    return any(part in (typing.Any, object, dict, list) for part in walk(hint))


def _unserializable(value: object, path: Path = ()) -> Path:
    """Returns the path of a part that pydantic cannot write."""
    for key, item in parts(value).items() if len(path) < MAX_DEPTH else ():
        try:
            importlib.import_module("pydantic_core").to_json(item)
        except ValueError, TypeError:
            return _unserializable(item, (*path, key))
    return path


def _without_iterators(value: object) -> object:
    """Replaces pydantic's values for an Iterable, which can be read only once, with lists."""
    if shape(value.__class__)[0] is None and isinstance(value, Iterator):
        value = list(value)
    items = [pair for pair in parts(value).items() if type(pair[1]) not in SCALARS]
    if not (changes := {key: new for key, item in items if (new := _without_iterators(item)) is not item}):
        return value
    if not isinstance(value, (dict, list)) and not is_record(value.__class__):
        return with_parts(value, changes)
    for key, item in changes.items():  # in place, because the iterators are now used up
        if isinstance(value, (dict, list)):
            cast(dict[str | int, object], value)[key] = item
        else:
            object.__setattr__(value, str(key), item)
    return value


class _Default(NamedTuple):
    value: object
    factory: Callable[[], object] | None
    is_tag: bool


@functools.lru_cache(maxsize=4096)
def _defaults(model: type) -> dict[str, _Default]:
    def is_tag(hint: object) -> bool:
        return typing.get_origin(hint) is Literal and len(typing.get_args(hint)) == 1

    infos = getattr(model, "model_fields").items()
    return {name: _Default(info.default, info.default_factory, is_tag(info.annotation)) for name, info in infos}


def _with_defaults(value: object, unset: _Unset) -> object:
    """Returns a value in which the unset fields that must be written count as set."""
    if not (items := parts(value)):
        return value
    changes = {}
    for key, item in items.items():
        if type(item) not in SCALARS and (new := _with_defaults(item, unset)) is not item:
            changes[key] = new
    if (given := getattr(value, FIELDS_SET, None)) is None:
        return with_parts(value, changes)
    defaults = _defaults(cast(type, value.__class__))
    for name in defaults.keys() - given:
        if unset in _PARTIAL_FORMS:
            changes.pop(name, None)
        if _is_written(defaults[name], item := items[name], unset):
            changes[name] = item if type(item) in SCALARS else _with_defaults(item, unset)
    return _stand_in(value, changes) if changes else value


def _stand_in(model: object, changes: Mapping[str | int, object]) -> object:
    """Is like model_copy, but much faster. The result is only good for being serialized."""
    if extra := getattr(model, "__pydantic_extra__"):
        return with_parts(model, changes)
    twin, put = object.__new__(type(model)), object.__setattr__
    put(twin, "__dict__", {**model.__dict__, **changes})
    put(twin, FIELDS_SET, {*getattr(model, FIELDS_SET), *changes})
    if not getattr(model, "__pydantic_root_model__"):
        put(twin, "__pydantic_extra__", extra)
        put(twin, "__pydantic_private__", getattr(model, "__pydantic_private__", None))
    return twin


def _is_written(default: _Default, value: object, unset: _Unset) -> bool:
    """Reports whether the value of an unset field was changed in place, was generated, or may be a union's tag."""
    if default.factory is None:
        if value is None:
            return False
        return default.is_tag and unset != "changed" or difference(value, default.value) is not None
    if default.factory is type(value) and is_model(type(value)):
        return bool(getattr(_with_defaults(value, "changed"), FIELDS_SET))
    if unset not in _PARTIAL_FORMS:
        return not isinstance(value, (dict, set, frozenset, *SEQUENCES)) or len(value) > 0
    if isinstance(value, set) or shape(value.__class__)[0]:
        with suppress(TypeError):  # the factory may take the other fields
            fresh = default.factory()
            return difference(value, fresh, True) is not None and difference(fresh, default.factory(), True) is None
    return False


def _with_sorted_sets(tree: object, value: object) -> object:
    """Sorts the lists that stand for sets, whose order differs between processes, so that a retry is recognized."""
    if isinstance(tree, list) and isinstance(value, (set, frozenset)):
        return sorted(tree, key=render)
    if isinstance(tree, (dict, list)) and len(tree) == len(items := parts(value).values()):
        for key, item in zip(tree if isinstance(tree, dict) else range(len(tree)), items):
            if type(item) not in SCALARS:
                tree[key] = _with_sorted_sets(tree[key], item)
    return tree
