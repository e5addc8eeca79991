"""Gives one view of the classes that can be messages: dataclasses, and the dataclasses and models of pydantic.

pydantic is never imported here. If a class uses it, the app has imported it.
"""

import copy
import dataclasses
import functools
import inspect
import itertools
import sys
import typing
from annotationlib import Format
from collections.abc import Callable, Container, Iterator, Mapping
from datetime import date, datetime
from types import MemberDescriptorType
from typing import Annotated, NamedTuple, cast

from ._hints import annotations_of, defined, expanded, is_alias, walk

Default = Callable[[], object]
_Path = list[str | int]
_Schema = Mapping[str, object]

_MODEL_SLOTS = ("__pydantic_fields_set__", "__pydantic_private__")

# These classes of pydantic only add a rule to another type.
_MARKERS: dict[str, type] = {
    **dict.fromkeys(("AwareDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
    "EmailStr": str,
}


class Attribute(NamedTuple):
    name: str
    hint: object
    default: Default | None  # it leaves out one inside Annotated
    init: bool


def is_model(cls: type) -> bool:
    return hasattr(cls, "model_construct") and hasattr(cls, "model_config")


def is_record(cls: object) -> bool:
    return isinstance(cls, type) and (dataclasses.is_dataclass(cls) or is_model(cls))


def is_pydantic(cls: type) -> bool:
    """Reports whether pydantic validates what a class's constructor gets."""
    return is_model(cls) or "__pydantic_validator__" in vars(_declaring(cls))


def is_frozen(cls: type) -> bool:
    if is_model(cls):
        return bool(getattr(cls, "model_config").get("frozen"))
    return bool(getattr(cls, "__dataclass_params__").frozen)


def keeps_extras(cls: type) -> bool:
    """Reports whether a class's objects keep an attribute that is not a field."""
    if is_model(cls):
        return True
    # With validate_assignment, each assignment gives a dataclass a new __dict__ that has only the fields.
    replaces_dict = is_pydantic(cls) and not is_frozen(cls) and inspect.isfunction(cls.__setattr__)
    return not (replaces_dict or hasattr(cls, "__slots__"))


def _declaring(cls: type) -> type:
    return next((base for base in cls.__mro__ if "__dataclass_fields__" in vars(base)), cls)


def _package(cls: type) -> str:
    return cls.__module__.partition(".")[0]


def is_field_info(value: object) -> bool:
    return any(base.__name__ == "FieldInfo" and _package(base) == "pydantic" for base in type(value).__mro__)


def first_problem(error: Exception) -> tuple[tuple[str | int, ...], str]:
    """Returns the path and the message of the first problem that pydantic reports, or the text of another error."""
    if _package(type(error)) != "pydantic_core" or not hasattr(error, "errors"):
        return (), str(error)
    first = error.errors()[0]
    return first["loc"], first["msg"]


def resolve(hint: object, owner: type) -> object:
    """Looks through a NewType, a "type" alias, a marker, and a quoted name in an alias, as in list["Part"]."""
    if isinstance(hint, str):
        hint = owner if hint == owner.__name__ else vars(sys.modules[owner.__module__]).get(hint, hint)
    if isinstance(hint, type):
        return _MARKERS.get(hint.__name__, hint) if _package(hint) == "pydantic" else hint
    if is_alias(hint):
        return resolve(expanded(hint), owner)
    return resolve(hint.__supertype__, owner) if isinstance(hint, typing.NewType) else hint


def unwrap(hint: object, owner: type) -> tuple[object, list[object]]:
    """Returns the type inside any number of aliases and Annotated, and their notes, outermost first."""
    hint = resolve(hint, owner)
    if typing.get_origin(hint) is not Annotated:
        return hint, []
    inner, *notes = typing.get_args(hint)
    inner, more = unwrap(inner, owner)
    return inner, notes + more


def declares_rules(cls: type, ignored: Container[str]) -> bool:
    """Reports whether a class or one of its bases has rules for pydantic, in annotations or in decorated methods."""
    members = [member for base in cls.__mro__ for member in vars(base).values()]
    decorators = getattr(cls, "__pydantic_decorators__", None)  # pydantic moves them there when it reads a class
    return (
        any(_is_rule(part) for a in attributes(cls) if a.name not in ignored for part in walk(a.hint))
        or any(type(member).__name__ == "PydanticDescriptorProxy" for member in members)
        or any(getattr(decorators, name, None) for name in ("field_validators", "model_validators"))
    )


def _is_rule(part: object) -> bool:
    """Reports whether a part of an annotation is a constraint or a validator for pydantic."""
    if is_field_info(part):
        return bool(getattr(part, "metadata", None))
    return _package(part if isinstance(part, type) else type(part)) in ("pydantic", "annotated_types")


def _default(declared: object) -> Default | None:
    """Returns the default of a field of dataclasses or pydantic."""
    value, factory = getattr(declared, "default"), getattr(declared, "default_factory")
    if callable(factory):
        return cast(Default, factory)
    if value is dataclasses.MISSING or value is ... or type(value).__name__.endswith("UndefinedType"):
        return None
    return lambda: value


def annotated_default(hint: object, owner: type) -> Default | None:
    """Returns the default of a pydantic.Field inside Annotated."""
    defaults = [_default(note) for note in unwrap(hint, owner)[1] if is_field_info(note)]
    return next(filter(None, reversed(defaults)), None)


@functools.cache
def attributes(cls: type) -> list[Attribute]:
    if is_model(cls):
        return list(_model_attributes(cls))
    hints, found = annotations_of(cls), []
    for field in dataclasses.fields(cls):
        declared = field.default if is_field_info(field.default) and is_pydantic(cls) else field
        init = getattr(declared, "init", None) is not False
        found.append(Attribute(field.name, defined(hints[field.name]), _default(declared), init))
    return found


def _model_attributes(cls: type) -> Iterator[Attribute]:
    getattr(cls, "model_rebuild")()  # resolves the names of classes that were declared later
    try:
        hints = typing.get_type_hints(cls, include_extras=True)
    except NameError:  # only pydantic remembers the names that are local to a function
        hints = {}
    for name, info in getattr(cls, "model_fields").items():
        hint = hints.get(name) or info.rebuild_annotation()
        yield Attribute(name, hint, None if annotated_default(hint, cls) else _default(info), True)


def excluded(cls: type) -> list[str]:
    """Returns the attributes that pydantic leaves out when it serializes an object."""
    infos = getattr(cls, "model_fields" if is_model(cls) else "__pydantic_fields__", {})
    return [name for name, info in infos.items() if info.exclude is True]


def names(cls: type) -> list[str]:
    """Returns the names of a class's attributes, also if its annotations cannot be resolved."""
    return list(getattr(cls, "model_fields")) if is_model(cls) else [f.name for f in dataclasses.fields(cls)]


def build[T](cls: type[T], values: dict[str, object]) -> T:
    """Returns an object with the given attributes, without running its validators or its __init__."""
    message = object.__new__(cls)
    if not hasattr(cls, "__slots__"):
        vars(message).update(values)
        return message
    for name, value in (_model_slots(cls, values) if is_model(cls) else values).items():
        object.__setattr__(message, name, value)
    return message


def _model_slots(cls: type, values: dict[str, object]) -> dict[str, object]:
    # model_construct would run model_post_init, which could change a state each time it is read.
    private = {name: _default(declared) for name, declared in getattr(cls, "__private_attributes__", {}).items()}
    defaults = {name: _own_copy(default()) for name, default in private.items() if default}
    return {
        "__dict__": values,
        "__pydantic_fields_set__": {name for name in names(cls) if values[name] is not None},
        "__pydantic_extra__": None,
        "__pydantic_private__": defaults if private else None,
    }


def _own_copy(value: object) -> object:
    return copy.deepcopy(value) if type(value).__hash__ is None else value


def shallow_copy[T](message: T) -> T:
    """Is like copy.copy, but is faster, and runs none of the class's own code."""
    cls: type = type(message)
    clone = object.__new__(type(message))
    if hasattr(message, "__dict__"):
        vars(clone).update(vars(message))
    for slot in _slots(cls):
        try:
            value = slot.__get__(message, cls)
        except AttributeError:
            continue
        slot.__set__(clone, value.copy() if value is not None and slot.__name__ in _MODEL_SLOTS else value)
    return clone


@functools.cache
def _slots(cls: type) -> list[MemberDescriptorType]:
    return [member for base in cls.__mro__ for member in vars(base).values() if type(member) is MemberDescriptorType]


def construct[T](cls: type[T], values: Mapping[str, object]) -> T:
    """Calls a class with values by the names of its attributes, whatever their aliases are."""
    if not is_pydantic(cls):
        return cls(**values)
    message = object.__new__(cls)
    initialize(message, values)
    return message


def initialize(message: object, values: Mapping[str, object]) -> None:
    """Is like construct, for an object that exists."""
    getattr(message, "__init__")(**cast(dict[str, object], _arguments(message.__class__, values)))


def _arguments(cls: type, values: Mapping[str, object]) -> dict[str | int, object]:
    arguments: dict[str | int, object] = {}
    for name, value in values.items():
        *parents, last = alias_path(cls, name)
        target = arguments
        for parent in parents:
            target = cast(dict[str | int, object], target.setdefault(parent, {}))
        target[last] = value
    return arguments


@functools.cache
def alias_path(cls: type, name: str) -> _Path:
    """Returns where a class's constructor looks for the value of an attribute."""
    config = getattr(cls, "model_config" if is_model(cls) else "__pydantic_config__", {})
    alias = _field_schemas(cls).get(name, {}).get("validation_alias")
    if not alias or config.get("validate_by_alias") is False:
        return [name]
    if not isinstance(alias, list):
        return [str(alias)]
    return alias[0] if isinstance(alias[0], list) else alias  # the first of several choices


@functools.cache
def _field_schemas(cls: type) -> Mapping[str, _Schema]:
    """Returns how pydantic validates each field. Only this has the generated aliases in all of its versions."""
    if not is_pydantic(cls):
        return {}
    cls = _declaring(cls)
    root = sys.modules["pydantic"].TypeAdapter(cls).core_schema
    for schema in (root, *root.get("definitions", ())):
        own = False
        while schema and schema["type"] not in ("model-fields", "dataclass-args"):
            own = own or schema.get("cls") is cls
            schema = schema.get("schema")
        if schema and own:
            fields = schema["fields"]
            return fields if isinstance(fields, dict) else {field["name"]: field for field in fields}
    return {}


def obstacle(cls: type) -> str | None:
    """Says why a class cannot be constructed from the values of its attributes, or returns None if it can."""
    given, schemas = [a.name for a in attributes(cls) if a.init], _field_schemas(cls)
    for first, second in itertools.combinations(given, 2):
        if all(a == b for a, b in zip(alias_path(cls, first), alias_path(cls, second))):
            return f"the aliases of {first} and {second} overlap: give each field its own"
    needs_more = "its constructor needs a value that no message carries, such as an InitVar: give that a default"
    if any(s.get("init_only") and cast(_Schema, s["schema"])["type"] != "default" for s in schemas.values()):
        return needs_more
    constructor: Callable[..., object] = cls
    if schemas:  # pydantic gives the class a signature that lacks some aliases
        constructor = functools.partial(getattr(cls, "__init__"), None)
    try:
        inspect.signature(constructor, annotation_format=Format.FORWARDREF).bind(
            **{str(alias_path(cls, name)[0]): None for name in given}
        )
    except TypeError:
        return needs_more
    return None
