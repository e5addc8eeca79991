"""Converts between Python values and the JSON form of protobuf messages."""

import base64
import enum
import json
import types
import typing
from collections.abc import Mapping
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import cast
from uuid import UUID

from ._classes import attributes, construct, is_record, names, unwrap
from ._codec import assemble, json_text, unmarshal, variant_of
from ._hints import bare
from ._schema import Field, Type, fields
from ._validation import as_stored

Json = None | bool | int | float | str | list["Json"] | dict[str, "Json"]
"""A JSON value. In a message from Writ, a 64-bit integer is a string; decode() converts it."""

if not typing.TYPE_CHECKING:  # the name in quotes could not be resolved in the annotation of a JSON field
    Json = None | bool | int | float | str | list | dict  # noqa: F811


def encode(message: object) -> bytes:
    """Encodes a mapping or a dataclass. None stands for a message without fields."""
    return b"{}" if message is None else json.dumps(message, default=_plain, allow_nan=False).encode()


def _plain(value: object) -> object:
    if is_record(value.__class__):
        if _numbered(value.__class__):
            return _numbered_to_json(value)
        return {name: getattr(value, name) for name in names(value.__class__)}
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, datetime):
        return format_time(value)
    if isinstance(value, enum.Enum):
        return value.name
    raise TypeError(f"a {type(value).__name__} cannot be part of a message: convert it to a str or an int")


def _numbered(cls: type) -> bool:
    """Reports whether a dataclass is a message of an app, whose fields have numbers."""
    try:
        fields(cls)
    except TypeError, NameError:
        return False
    return True


def _numbered_to_json(message: object) -> dict[str, object]:
    def convert(of: Type, value: object) -> object:
        if isinstance(value, timedelta):
            return f"{Decimal(value // timedelta(microseconds=1)).scaleb(-6):f}s"
        return of.to_text(value) if of.name == "text" else value

    out: dict[str, object] = {}
    for f in fields(message.__class__).values():
        if f.json:
            if (text := json_text(message, f)) is not None:
                out[f.name] = json.loads(text)
            continue
        value = getattr(message, f.name)
        if value is None or f.shape == "variant" and variant_of(message.__class__, f.name, value) is not f:
            continue
        if isinstance(value, Mapping):
            out[f.name] = {key: convert(f.type, item) for key, item in value.items()}
        elif isinstance(value, (list, tuple)):
            out[f.name] = [convert(f.type, item) for item in value]
        elif f.required or f.given:
            out[f.proto_name()] = convert(f.type, value)
        # Any other zero is left out as in protobuf, so that a retry in either encoding has the same fingerprint.
        elif f.shape != "plain" or f.type.name != "text" or f.type.members or str(value) != str(f.zero()):
            out[f.proto_name()] = None if f.shape == "plain" and value == timedelta() else convert(f.type, value)
    return out


def format_time(at: datetime) -> str:
    if at.utcoffset() is None:
        raise ValueError(f"{at} has no time zone: use datetime.now(UTC), or set tzinfo")
    return at.astimezone(UTC).isoformat().replace("+00:00", "Z")


def decode[T](cls: type[T], message: Json) -> T:
    """Converts a state or a reply to a dataclass or a BaseModel whose fields have the message's names.

    Fields can have the types of an app's messages, with or without numbers. The message may have more
    fields than the class. Validators can neither change nor refuse the values of numbered fields.
    """
    cls = bare(cls)
    if isinstance(message, dict) and message.keys() == {"@type", "value"}:  # the node has sent protobuf
        return as_stored(unmarshal(cls, base64.b64decode(str(message["value"] or ""))))
    return cast(T, _decode(cls, message, cls.__name__))


def _decode(hint: object, value: Json, path: str, owner: type = object) -> object:
    hint, _ = unwrap(hint, owner)
    origin, args = typing.get_origin(hint), typing.get_args(hint)
    if origin is types.UnionType:
        (present,) = (arg for arg in args if arg not in (types.NoneType,))
        return None if value is None else _decode(present, value, path, owner)
    if origin is list and isinstance(value, list):
        return [_decode(args[0], item, f"{path}[{i}]", owner) for i, item in enumerate(value)]
    if origin in (dict, frozendict) and isinstance(value, dict):
        items = {_decode(args[0], k, path): _decode(args[1], v, f"{path}[{k!r}]", owner) for k, v in value.items()}
        return items if origin is dict else frozendict(items)
    if origin is None and isinstance(hint, type):
        if is_record(hint) and isinstance(value, dict):
            return _decode_fields(hint, value, path)
        try:
            return _decode_scalar(hint, value)
        except KeyError, ValueError, ArithmeticError:
            pass
    raise TypeError(f"{path} is {value!r}, which does not fit the type {hint}")


def _decode_fields(cls: type, message: dict[str, Json], path: str) -> object:
    if _numbered(cls):
        return as_stored(_numbered_from_json(cls, message, path))
    values = {}
    for field in attributes(cls):
        if field.name in message or not field.default:
            values[field.name] = _decode(field.hint, message.get(field.name), f"{path}.{field.name}", cls)
    late = {f.name: values.pop(f.name) for f in attributes(cls) if not f.init and f.name in values}
    decoded: object = construct(cls, values)
    for name, value in late.items():
        object.__setattr__(decoded, name, value)
    return decoded


def _numbered_from_json(cls: type, message: dict[str, Json], path: str) -> object:
    """Builds a message, and those within it, without their constructors."""

    def convert(f: Field, value: Json) -> object:
        if f.type.name == "message" and isinstance(value, dict):
            return _numbered_from_json(f.type.cls, value, f"{path}.{f.name}")
        if f.type.name == "text" and isinstance(value, str):
            return f.type.from_text(value)
        return _decode(f.type.cls, value, f"{path}.{f.name}")

    values = {f.name: f.zero() for f in fields(cls).values()}
    for f in fields(cls).values():
        value = message.get(f.proto_name())
        if f.json:
            values[f.name] = json.dumps(value, ensure_ascii=False, separators=(",", ":")) if f.name in message else None
        elif f.key and isinstance(value, dict):
            items = {_decode(f.key.cls, key, path): convert(f, item) for key, item in value.items()}
            values[f.name] = frozendict(items) if f.frozen else items
        elif isinstance(value, list):
            values[f.name] = [convert(f, item) for item in value]
        elif value is not None:
            values[f.name] = convert(f, value)
    return assemble(cls, values, "stored")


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
            return datetime.fromisoformat(value)
        if cls is timedelta:
            return timedelta(microseconds=int(Decimal(value.removesuffix("s")).scaleb(6)))
        if cls in (Decimal, date, UUID):
            return Type("text", cls).from_text(value)
        if issubclass(cls, enum.Enum):
            return cls[value] if value in cls.__members__ else cls(value)
    raise ValueError(value)
