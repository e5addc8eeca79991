"""Converts between Python values and the JSON form of protobuf messages."""

import base64
import dataclasses
import enum
import json
import re
import types
import typing
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import TypeVar, Union, cast

Json = Union[None, bool, int, float, str, list["Json"], dict[str, "Json"]]
"""A JSON value. In a message from Writ, a 64-bit integer is a string; decode() converts it."""

T = TypeVar("T")


def encode(message: object) -> bytes:
    """Encodes a mapping or a dataclass. None stands for a message without fields."""
    return json.dumps({} if message is None else message, default=_plain, allow_nan=False).encode()


def _plain(value: object) -> object:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {f.name: getattr(value, f.name) for f in dataclasses.fields(value)}
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, datetime):
        return format_time(value)
    if isinstance(value, enum.Enum):
        return value.name
    raise TypeError(f"a {type(value).__name__} cannot be part of a message: convert it to a str or an int")


def format_time(at: datetime) -> str:
    if at.utcoffset() is None:
        raise ValueError(f"{at} has no time zone: use datetime.now(timezone.utc), or set tzinfo")
    return at.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


def parse_time(text: str) -> datetime:
    # Before Python 3.11, fromisoformat accepts neither "Z" nor every length of fraction.
    text = re.sub(r"\.(\d+)", lambda m: "." + m[1].ljust(6, "0")[:6], text)
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def decode(cls: type[T], message: Json) -> T:
    """Converts a state or a reply to a dataclass whose fields have the message's names.

    Fields can be int, float, bool, str, bytes, datetime, enums, dataclasses, and lists, dicts and
    optionals of those. The message may have more fields than the class.
    """
    return cast(T, _decode(cls, message, cls.__name__))


def _decode(hint: object, value: Json, path: str) -> object:
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin in (Union, types.UnionType):
        (present,) = set(args) - {types.NoneType}
        return None if value is None else _decode(present, value, path)
    if origin is list and isinstance(value, list):
        return [_decode(args[0], item, f"{path}[{i}]") for i, item in enumerate(value)]
    if origin is dict and isinstance(value, dict):
        return {_decode(args[0], k, path): _decode(args[1], v, f"{path}[{k!r}]") for k, v in value.items()}
    if origin is None and isinstance(hint, type):
        if dataclasses.is_dataclass(hint) and isinstance(value, dict):
            return _decode_fields(hint, value, path)
        try:
            return _decode_scalar(hint, value)
        except (KeyError, ValueError):
            pass
    raise TypeError(f"{path} is {value!r}, which does not fit the type {hint}")


def _decode_fields(cls: type, message: dict[str, Json], path: str) -> object:
    hints = typing.get_type_hints(cls)
    values = {}
    for field in dataclasses.fields(cls):
        has_default = field.default is not dataclasses.MISSING or field.default_factory is not dataclasses.MISSING
        if field.name in message or not has_default:
            values[field.name] = _decode(hints[field.name], message.get(field.name), f"{path}.{field.name}")
    return cls(**values)


def _decode_scalar(cls: type, value: Json) -> object:
    if type(value) is cls:
        return value
    if cls is float and type(value) is int:
        return float(value)
    if issubclass(cls, enum.IntEnum) and type(value) is int:  # a member that only a newer version declares
        return value
    if isinstance(value, str):
        if cls in (int, float):
            return cls(value)
        if cls is bytes:
            return base64.b64decode(value)
        if cls is datetime:
            return parse_time(value)
        if issubclass(cls, enum.Enum):
            return cls[value]
    raise ValueError(value)
