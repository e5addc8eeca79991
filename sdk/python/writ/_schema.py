"""Derives protobuf schemas from dataclasses whose fields carry their numbers."""

import dataclasses
import enum
import re
import types
import typing
from collections.abc import Iterable
from datetime import datetime
from typing import Annotated, Literal, NamedTuple, Union

INTEGERS = {
    **dict.fromkeys(("int32", "sint32", "sfixed32"), range(-(2**31), 2**31)),
    **dict.fromkeys(("int64", "sint64", "sfixed64"), range(-(2**63), 2**63)),
    **dict.fromkeys(("uint32", "fixed32"), range(2**32)),
    **dict.fromkeys(("uint64", "fixed64"), range(2**64)),
}
_SCALARS: dict[object, str] = {int: "int64", float: "double", bool: "bool", str: "string", bytes: "bytes"}
_ZEROS: dict[str, object] = {"double": 0.0, "float": 0.0, "bool": False, "string": "", "bytes": b""}
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")


class Type(NamedTuple):
    """The type of one value: a scalar's protobuf name, "enum", "message" or "timestamp"."""

    name: str
    cls: type

    def zero(self) -> object:
        if self.name == "message":
            return new(self.cls)
        if self.name == "timestamp":
            return datetime.fromisoformat("1970-01-01T00:00:00+00:00")
        return self.cls(0) if self.name == "enum" else _ZEROS.get(self.name, 0)


class Field(NamedTuple):
    name: str
    number: int
    shape: Literal["plain", "optional", "repeated", "map"]
    type: Type
    key: Type | None = None

    def zero(self) -> object:
        if self.shape == "plain":
            return self.type.zero()
        return None if self.shape == "optional" else [] if self.shape == "repeated" else {}


T = typing.TypeVar("T")


def new(cls: type[T]) -> T:
    """Returns the empty message of a class, without calling its __init__."""
    message = object.__new__(cls)
    vars(message).update((f.name, f.zero()) for f in fields(cls).values())
    return message


def full_name(cls: type, package: str) -> str:
    """Returns the protobuf name of a class. The attribute proto_name places it in another package."""
    return str(vars(cls).get("proto_name") or f"{package}.{cls.__name__}")


_FIELDS: dict[type, dict[int, Field]] = {}


def fields(cls: type) -> dict[int, Field]:
    """Returns the fields of a message class by number. It raises TypeError for an invalid declaration."""
    if cls in _FIELDS:
        return _FIELDS[cls]
    if not (isinstance(cls, type) and dataclasses.is_dataclass(cls)) or "__slots__" in vars(cls):
        raise TypeError(f"{cls!r} is not a message: declare a class with @dataclass, and without slots")
    hints = typing.get_type_hints(cls, include_extras=True)
    found: dict[int, Field] = {}
    for declared in dataclasses.fields(cls):
        try:
            field = _field(declared.name, hints[declared.name])
            if field.number in found:
                raise TypeError(f"its number {field.number} also belongs to {found[field.number].name}")
            default = (
                declared.default if declared.default_factory is dataclasses.MISSING else declared.default_factory()
            )
            if default is not dataclasses.MISSING and default != field.zero():
                raise TypeError(f"a stored message cannot keep the default {default!r}: use {field.zero()!r}")
        except TypeError as error:
            raise TypeError(f"{cls.__name__}.{declared.name}: {error}") from None
        found[field.number] = field
    return _FIELDS.setdefault(cls, dict(sorted(found.items())))


def _field(name: str, hint: object) -> Field:
    if without_none(hint) is not None:  # Python 3.10 adds Optional to a field whose default is None
        hint = without_none(hint)
        if typing.get_origin(hint) is Annotated and without_none(typing.get_args(hint)[0]) is None:
            raise TypeError("put None inside the annotation, as in Annotated[int | None, 1]")
    inner, *notes = typing.get_args(hint) if typing.get_origin(hint) is Annotated else (hint,)
    number = next((n for n in notes if type(n) is int), 0)
    if not 1 <= number < 2**29 or 19000 <= number <= 19999 or not _NAME.fullmatch(name):
        raise TypeError("give it an ASCII name and a protobuf field number, as in Annotated[int, 1]")
    scalar = next((n for n in notes if isinstance(n, str)), None)
    origin, args = typing.get_origin(inner), typing.get_args(inner)
    if origin is list and args:
        return Field(name, number, "repeated", _type(args[0], scalar))
    if origin is dict and args:
        if args[0] not in (str, int):
            raise TypeError("the keys of a dict must be str or int")
        return Field(name, number, "map", _type(args[1], scalar), _type(args[0], None))
    value = _type(without_none(inner) or inner, scalar)
    if without_none(inner) is None and value.name in ("message", "timestamp"):
        raise TypeError(f"it can be absent, so declare it as {value.cls.__name__} | None")
    return Field(name, number, "plain" if without_none(inner) is None else "optional", value)


def without_none(hint: object) -> object:
    args = typing.get_args(hint)
    if typing.get_origin(hint) in (Union, types.UnionType) and len(args) == 2 and types.NoneType in args:
        return next(arg for arg in args if arg not in (types.NoneType,))
    return None


def _type(hint: object, scalar: str | None) -> Type:
    if isinstance(hint, type):
        if scalar is not None:
            if hint is int and scalar in INTEGERS or hint is float and scalar in ("float", "double"):
                return Type(scalar, hint)
            raise TypeError(f"{scalar!r} is not a protobuf type for {hint.__name__}")
        if hint in _SCALARS:
            return Type(_SCALARS[hint], hint)
        if hint is datetime:
            return Type("timestamp", hint)
        if dataclasses.is_dataclass(hint):
            return Type("message", hint)
        if issubclass(hint, enum.IntEnum):
            if not any(member == 0 for member in hint):
                raise TypeError(f"the enum {hint.__name__} needs a member with the value 0, which is the default")
            return Type("enum", hint)
    raise TypeError(f"{hint} cannot be stored: use int, float, bool, str, bytes, datetime, an IntEnum or a dataclass")


def proto_files(package: str, roots: Iterable[type]) -> dict[str, str]:
    """Returns the .proto files, by path, that declare the classes and all that their fields refer to."""
    classes: dict[str, type] = {}
    waiting = list(roots)
    while waiting:
        cls = waiting.pop()
        name = full_name(cls, package)
        if name not in classes:
            classes[name] = cls
            if not issubclass(cls, enum.IntEnum):
                waiting += (f.type.cls for f in fields(cls).values() if f.type.name in ("message", "enum"))
        elif classes[name] is not cls:
            raise TypeError(f"two classes are named {name}: rename one of them")
    bodies: dict[str, list[str]] = {}
    imports: dict[str, set[str]] = {}
    for name, cls in sorted(classes.items()):
        if not _file_of(name).startswith(("writ/sink/", "google/protobuf/")):
            home, _, short = name.rpartition(".")
            used: set[str] = set()
            bodies.setdefault(home, []).append(_declaration(short, cls, package, used))
            imports.setdefault(home, set()).update({_file_of(n) for n in used} - {_file_of(name)})
    return {
        _file_of(home + "."): f'syntax = "proto3";\n\npackage {home};\n'
        + "".join(f'import "{path}";\n' for path in sorted(imports[home]))
        + "".join(body)
        for home, body in bodies.items()
    }


def _file_of(name: str) -> str:
    if name.startswith("writ.sink.v1."):
        return "writ/sink/v1/sink.proto"
    if name.startswith("google.protobuf."):
        return name.lower().replace(".", "/") + ".proto"
    return name.rpartition(".")[0].replace(".", "/") + "/app.proto"


def _declaration(name: str, cls: type, package: str, used: set[str]) -> str:
    if issubclass(cls, enum.IntEnum):
        members = sorted((m.value != 0, m.value, m.name) for m in cls.__members__.values())
        return f"\nenum {name} {{\n" + "".join(f"  {member} = {n};\n" for _, n, member in members) + "}\n"
    lines = []
    for f in fields(cls).values():
        text = f.type.name
        if text in ("message", "enum", "timestamp"):
            target = "google.protobuf.Timestamp" if text == "timestamp" else full_name(f.type.cls, package)
            used.add(target)
            text = "." + target
        if f.key:
            text = f"map<{f.key.name}, {text}>"
        elif f.shape == "repeated" or f.shape == "optional" and f.type.name not in ("message", "timestamp"):
            text = f"{f.shape} {text}"
        lines.append(f"  {text} {f.name} = {f.number};\n")
    return f"\nmessage {name} {{\n" + "".join(lines) + "}\n"
