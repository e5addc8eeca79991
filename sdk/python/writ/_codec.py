"""Converts messages to and from the protobuf wire format. Unknown fields survive the round trip."""

import functools
import math
import struct
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple, cast

from ._classes import build, is_record, keeps_extras
from ._hints import bare
from ._jsonfield import JsonField, Original, Purpose, Use, step
from ._jsonmerge import Source
from ._jsontext import JsonError
from ._marks import mark_of
from ._schema import INTEGERS, Field, Type, fields

MAX_DEPTH = 100

_VARINT, _FIXED64, _LENGTH, _FIXED32 = 0, 1, 2, 5
_FIXED = {
    name: struct.Struct("<" + code)
    for name, code in dict(double="d", float="f", fixed32="I", sfixed32="i", fixed64="Q", sfixed64="q").items()
}
_WIRE = {
    **dict.fromkeys((*INTEGERS, "bool", "enum"), _VARINT),
    **dict.fromkeys(("string", "bytes", "message", "timestamp", "duration", "text"), _LENGTH),
    **{name: _FIXED32 if layout.size == 4 else _FIXED64 for name, layout in _FIXED.items()},
}
_MASK = 2**64 - 1
_MAX_SIMPLE = 2**31 - 1  # every type of integer can hold it
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MAX_DURATION = 315_576_000_000
_UNKNOWN = "_writ_unknown"
_ORIGINALS = "_writ_originals"
_NO_ORIGINALS: dict[str, Original] = {}


def marshal(message: object, depth: int = 0) -> bytes:
    """Encodes a message. A value that does not fit its field raises ValueError, which names the field."""
    if depth > MAX_DEPTH:
        raise ValueError(f"the message is nested more than {MAX_DEPTH} deep")
    cls: type = message.__class__
    out, has_union = bytearray(), False
    for field, tag, simple in _tags(cls):
        try:
            value = json_text(message, field) if field.json else getattr(message, field.name)
            if simple is str and type(value) is str:
                if value:
                    out += tag
                    _put_bytes(out, value.encode())
            elif simple is int and type(value) is int and 0 <= value <= _MAX_SIMPLE:
                if value:
                    out += tag
                    _put_varint(out, value)
            elif field.shape != "variant":
                _put_field(out, field, value, depth)
            else:
                has_union = True
                if value is not None and variant_of(cls, field.name, value) is field:
                    _put(out, field.number, field.type, value, depth)
        except FieldError as error:
            path = error.field if field.json else f"{field.name}.{error.field}"
            raise FieldError(path if depth else f"{cls.__name__}.{path}", error.problem) from None
        except (ValueError, OverflowError) as error:
            raise ValueError(f"{cls.__name__}.{field.name}: {error}") from None
    # The last variant of a union wins, so one that only a newer version knows must come first.
    return bytes(_unknown_fields(message) + out if has_union else out + _unknown_fields(message))


def _simple_type(field: Field) -> type | None:
    """Returns str or int for the most common fields, which encoding and decoding handle first and without calls."""
    is_simple = field.type.name in ("string", "int32", "int64", "uint32", "uint64") and field.type.cls in (str, int)
    return field.type.cls if is_simple and field.shape == "plain" and not (field.required or field.json) else None


@functools.cache
def _tags(cls: type) -> list[tuple[Field, bytes, type | None]]:
    """Returns each field of a class with its encoded tag and its simple type."""
    tags = []
    for field in fields(cls).values():
        _put_varint(tag := bytearray(), field.number << 3 | _WIRE[field.type.name])
        tags.append((field, bytes(tag), _simple_type(field)))
    return tags


def marshal_for(purpose: Purpose, message: object) -> bytes:
    """Is like marshal, and tells the JSON fields what is written."""
    before, step.purpose = step.purpose, purpose
    try:
        return marshal(message)
    finally:
        step.purpose = before


def json_text(message: object, field: Field) -> str | None:
    """Returns the text of a JSON field, or None if it is unset."""
    json = cast(JsonField, field.json)
    over = step.replaced.get((id(message), field.name))
    try:
        value, own = json.value_in(message, field.name), own_original(message, field)
        if not (own or over):
            return json.write(value, None, field.required)
        name = f"{message.__class__.__name__}.{field.name}"
        return json.write(value, own, field.required, over, _source(message, field), name)
    except JsonError as error:
        raise FieldError(error.within(field.name), error.problem) from None


def _source(message: object, field: Field) -> Source:
    if field.name in mark_of(message).named:
        return "replace"
    return "message" if step.readings and id(message) in step.readings.received else "handler"


def own_original(message: object, field: Field) -> Original | None:
    """Returns the stored text from which a message's JSON field was read, if it differs from that of the value."""
    origin, originals = getattr(message, _ORIGINALS, (None, _NO_ORIGINALS))
    return originals.get(field.name) if origin is message.__class__ else None


def encode_attribute(cls: type, name: str, value: object) -> bytes | None:
    """Encodes a value as an attribute of a class. It returns None if the value does not fit."""
    out = bytearray()
    field = next(f for f in fields(cls).values() if f.name == name)
    try:
        if field.json:
            _put_field(out, field, field.json.write(value, None, field.required), 0)
        elif field.shape != "variant":
            _put_field(out, field, value, 0)
        elif value is not None:
            variant = variant_of(cls, name, value)
            _put(out, variant.number, variant.type, value, 0)
    except ValueError, OverflowError, AttributeError:
        return None
    return None if value is None and field.required else bytes(out)


def encode_key(of: Type, key: object) -> bytes:
    """Encodes a key as the entry of a map has it."""
    out = bytearray()
    _put(out, 1, of, key, 0)
    return bytes(out)


def copy_hidden(source: object, target: object) -> None:
    """Copies what a message holds beside its fields. pydantic's constructor drops that."""
    for name, value in getattr(source, "__dict__", {}).items():
        if name in (_UNKNOWN, _ORIGINALS):
            object.__setattr__(target, name, value)


def variant_of(cls: type, union: str, value: object) -> Field:
    variants = [f for f in fields(cls).values() if f.name == union]
    for variant in variants:
        if value.__class__ is variant.type.cls:
            return variant
    for variant in variants:  # a member of an enum that only a newer version declares
        if type(value) is int and variant.type.name == "enum" or type(value) is str and variant.type.members:
            return variant
    raise ValueError(f"it is a {type(value).__name__}, not a {' or '.join(f.type.cls.__name__ for f in variants)}")


def _unknown_fields(message: object) -> bytes:
    """Returns a message's unknown fields, unless they were copied from a message of another class."""
    origin, data = getattr(message, _UNKNOWN, (None, b""))
    return data if origin is message.__class__ else b""


@functools.cache
def _with_place(cls: type) -> type:
    """Returns a subclass that passes for its class, and has a place for unknown fields."""

    def reduce(message: object) -> tuple[object, ...]:
        return unmarshal, (cls, marshal(message))

    names = {"__class__": property(lambda _: cls), "__reduce__": reduce, "__module__": cls.__module__}
    if not hasattr(cls, "__slots__"):  # otherwise the subclass gets a __dict__
        names["__slots__"] = (_UNKNOWN, _ORIGINALS)
    return type(cls.__name__, (cls,), names)


def _put_field(out: bytearray, field: Field, value: object, depth: int) -> None:
    if field.shape == "plain" and field.required:
        _put(out, field.number, field.type, value, depth)
    elif field.shape == "plain":
        start = len(out)
        _put(out, field.number, field.type, value, depth)
        if field.type.name == "text":  # a member is always written, so that their order can change
            if not field.type.members and str(value) == str(field.type.zero()):
                del out[start:]
        elif not value and not (isinstance(value, float) and math.copysign(1, value) < 0):
            del out[start:]
    elif field.shape == "optional":
        if value is not None:
            _put(out, field.number, field.type, value, depth)
    elif field.key and isinstance(value, (dict, frozendict)):
        entries = []
        for key, item in value.items():
            entry = bytearray()
            _put(entry, 1, field.key, key, depth)
            _put(entry, 2, field.type, item, depth)
            entries.append((key, entry))
        for _, entry in sorted(entries):
            _put_varint(out, field.number << 3 | _LENGTH)
            _put_bytes(out, entry)
    elif field.key or not isinstance(value, list):
        raise ValueError(f"it is a {type(value).__name__}, not a {'dict' if field.key else 'list'}")
    elif _WIRE[field.type.name] == _LENGTH:
        for item in value:
            _put(out, field.number, field.type, item, depth)
    elif value:
        packed = bytearray()
        for item in value:
            _put_value(packed, field.type, item, depth)
        _put_varint(out, field.number << 3 | _LENGTH)
        _put_bytes(out, packed)


def _put(out: bytearray, number: int, of: Type, value: object, depth: int) -> None:
    _put_varint(out, number << 3 | _WIRE[of.name])
    _put_value(out, of, value, depth)


def _put_value(out: bytearray, of: Type, value: object, depth: int) -> None:
    name = of.name
    if isinstance(value, int) and not isinstance(value, bool) and (name in INTEGERS or name == "enum"):
        if int(value) not in INTEGERS["int32" if name == "enum" else name]:
            raise ValueError(f"{value} is outside the range of {name}")
        if name in _FIXED:
            out += _FIXED[name].pack(value)
        else:
            _put_varint(out, (value << 1 ^ value >> 63 if name[0] == "s" else value) & _MASK)
    elif name == "string" and isinstance(value, str):
        _put_bytes(out, value.encode())
    elif name == "bytes" and isinstance(value, (bytes, bytearray)):
        _put_bytes(out, value)
    elif name == "bool" and isinstance(value, bool):
        out.append(value)
    elif of.cls is float and isinstance(value, (int, float)):
        out += _FIXED[name].pack(float(value))
    elif name == "message" and value.__class__ is of.cls:
        _put_bytes(out, marshal(value, depth + 1))
    elif name == "timestamp" and isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"{value} has no time zone: set tzinfo")
        seconds, rest = divmod(value - _EPOCH, timedelta(seconds=1))
        _put_time(out, seconds, rest.microseconds * 1000)
    elif name == "duration" and isinstance(value, timedelta):
        (seconds, rest), sign = divmod(abs(value), timedelta(seconds=1)), -1 if value < timedelta() else 1
        if seconds > _MAX_DURATION:
            raise ValueError(f"{value} is longer than 10,000 years")
        _put_time(out, sign * seconds, sign * rest.microseconds * 1000)
    elif name == "text":
        _put_bytes(out, of.to_text(value).encode())
    else:
        raise ValueError(f"it is a {type(value).__name__}, not a {of.cls.__name__}")


def _put_time(out: bytearray, seconds: int, nanos: int) -> None:
    parts = bytearray()
    for tag, part in ((8, seconds), (16, nanos)):
        if part:
            parts.append(tag)
            _put_varint(parts, part & _MASK)
    _put_bytes(out, parts)


def _put_varint(out: bytearray, value: int) -> None:
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def _put_bytes(out: bytearray, data: bytes | bytearray) -> None:
    _put_varint(out, len(data))
    out += data


class FieldError(ValueError):
    """A field's value cannot be decoded, or fails validation."""

    def __init__(self, field: str, problem: str) -> None:
        super().__init__(f"{field}: {problem}")
        self.field, self.problem = field, problem


def unmarshal[T](cls: type[T], data: bytes) -> T:
    """Decodes a message. Malformed data raises ValueError."""
    return cast(T, _message(bare(cls), data, None, 0, "stored"))


def received[T](cls: type[T], data: bytes) -> T:
    """Is like unmarshal for a message to a handler, whose JSON fields keep only what their types know."""
    return handed_over(cast(T, _message(cls, data, None, 0, "received")))


def handed_over[T](message: T) -> T:
    """Notes that the running handler gets a message, whose lists and maps are then stored as they were sent."""
    if step.readings:
        step.readings.receive(message)
    return message


def decode_input[T](cls: type[T], data: bytes) -> T:
    """Is like received, but also refuses a number in a JSON field that its type would round."""
    return cast(T, _message(cls, data, None, 0, "input"))


def check_required(cls: type, data: bytes, path: str = "") -> None:
    """Raises FieldError if an encoded message lacks a required field."""
    known, given = fields(cls), set()
    for number, _, raw, _, _ in records(data):
        if not (field := known.get(number)) or field.json and raw == b"":
            continue
        if raw != b"" or field.type.name != "text" or "" in map(field.type.to_text, field.type.members):
            given.add(field.name)
        if field.type.name == "message" and isinstance(raw, bytes):
            if field.key:
                raw = b"".join(part for n, _, part, _, _ in records(raw) if n == 2 and isinstance(part, bytes))
            check_required(field.type.cls, raw, f"{path}{field.name}.")
    for field in known.values():
        if (field.required or field.json and field.json.needs_value) and field.name not in given:
            raise FieldError(path + field.name, "is required")


def _message(cls: type, data: bytes, earlier: object, depth: int, use: Use) -> object:
    """Decodes a message. If it has occurred before, the two are merged."""
    if depth > MAX_DEPTH:
        raise ValueError(f"the message is nested more than {MAX_DEPTH} deep")
    known, simple, zeros, mutable, json_fields, frozen = _plan(cls)
    values: dict[str, Any]
    if earlier.__class__ is cls:
        values = {f.name: json_text(earlier, f) if f.json else getattr(earlier, f.name) for f in known.values()}
        unknown = [_unknown_fields(earlier)]
    else:
        values, unknown = zeros.copy(), []
        for own in mutable:
            values[own.name] = own.zero()
    for own in frozen:
        values[own.name] = dict(values[own.name])
    for number, wire, raw, start, end in records(data):
        field = known.get(number)
        try:
            if (name := simple.get(number << 3 | wire)) and isinstance(raw, bytes):
                values[name] = raw.decode()
            elif name and isinstance(raw, int) and raw <= _MAX_SIMPLE:
                values[name] = raw
            elif field and field.key and wire == _LENGTH:
                key, item = field.key.zero(), field.type.zero()
                for part, part_wire, part_raw, _, _ in records(cast(bytes, raw)):
                    if part == 1 and part_wire == _WIRE[field.key.name]:
                        key = _value(field.key, part_raw, None, depth, use)
                    elif part == 2 and part_wire == _WIRE[field.type.name]:
                        item = _value(field.type, part_raw, item, depth, use)
                values[field.name][key] = item
            elif field and not field.key and wire == _WIRE[field.type.name]:
                if field.shape == "repeated":
                    values[field.name].append(_value(field.type, raw, None, depth, use))
                else:
                    values[field.name] = _value(field.type, raw, values[field.name], depth, use)
            elif field and field.shape == "repeated" and wire == _LENGTH:
                packed, at = cast(bytes, raw), 0
                while at < len(packed):
                    raw, at = _raw(packed, at, _WIRE[field.type.name])
                    values[field.name].append(_value(field.type, raw, None, depth, use))
            else:
                unknown.append(data[start:end])
        except FieldError as error:
            raise FieldError(f"{known[number].name}.{error.field}", error.problem) from None
        except ValueError as error:
            raise FieldError(known[number].name, str(error)) from None
    for own in frozen:
        values[own.name] = frozendict(values[own.name])
    if any(unknown):
        values[_UNKNOWN] = cls, b"".join(unknown)
    elif not json_fields:
        return build(cls, values)
    return assemble(cls, values, use)


class _Plan(NamedTuple):
    """What decoding needs to know about a class."""

    known: dict[int, Field]
    simple: dict[int, str]  # the name of each field with a simple type, by its tag
    zeros: dict[str, Any]
    mutable: list[Field]  # each message needs its own zeros of these
    json: list[Field]
    frozen: list[Field]


@functools.cache
def _plan(cls: type) -> _Plan:
    known = fields(cls)
    zeros = {f.name: None if f.json else f.zero() for f in known.values()}
    mutable = [f for f in known.values() if f.shape in ("repeated", "map") or is_record(zeros[f.name].__class__)]
    simple = {f.number << 3 | _WIRE[f.type.name]: f.name for f in known.values() if _simple_type(f)}
    json, frozen = [f for f in known.values() if f.json], [f for f in known.values() if f.frozen]
    return _Plan(known, simple, zeros, mutable, json, frozen)


def assemble(cls: type, values: dict[str, object], use: Use) -> object:
    """Builds a message from values in which each JSON field is still a text, or None."""
    originals: dict[str, Original] = {}
    for field in _plan(cls).json:
        json, text = cast(JsonField, field.json), values[field.name]
        try:
            values[field.name], original = json.read(str(text), use, field.required) if text else (json.absent(), None)
        except JsonError as error:
            raise FieldError(error.within(field.name), error.problem) from None
        except Exception as error:
            raise RuntimeError(f"the model of {cls.__name__}.{field.name} has failed: {error!r}") from error
        if original:
            originals[field.name] = original
    if originals:
        values[_ORIGINALS] = cls, originals
    needs_place = (originals or _UNKNOWN in values) and not keeps_extras(cls)
    message: object = build(_with_place(cls) if needs_place else cls, values)
    if step.readings and use == "stored":
        step.readings.stored[id(message)] = message
    return message


def _value(of: Type, raw: int | bytes, earlier: object, depth: int, use: Use) -> object:
    name = of.name
    if isinstance(raw, int):
        if name == "bool":
            return raw != 0
        span = INTEGERS["int32" if name == "enum" else name]
        raw %= span.stop - span.start
        if name[0] == "s":
            return raw >> 1 ^ -(raw & 1)
        if raw >= span.stop:
            raw -= span.stop - span.start
        try:
            return of.cls(raw)
        except ValueError:  # an enum value from a newer version
            return raw
    if name == "string":
        return raw.decode()
    if name == "bytes":
        return raw
    if name == "message":
        return _message(of.cls, raw, earlier, depth + 1, use)
    if name == "text":
        return of.from_text(raw.decode())
    if name in ("timestamp", "duration"):
        parts = {number: (part ^ 2**63) - 2**63 for number, _, part, _, _ in records(raw) if isinstance(part, int)}
        try:
            length = timedelta(seconds=parts.get(1, 0), microseconds=int(parts.get(2, 0) / 1000))
            return length if name == "duration" else _EPOCH + length
        except OverflowError:
            raise ValueError(f"the {name} is outside the range of a {of.cls.__name__}") from None
    return _FIXED[name].unpack(raw)[0]


def records(data: bytes) -> Iterator[tuple[int, int, int | bytes, int, int]]:
    """Yields the number, wire type, value, start and end of each field."""
    start, size = 0, len(data)
    while start < size:
        tag, at = (data[start], start + 1) if data[start] < 0x80 else _varint(data, start)
        if not 0 < tag >> 3 < 2**29:
            raise ValueError(f"the message has the invalid field number {tag >> 3}")
        raw, end = _raw(data, at, tag & 7)
        yield tag >> 3, tag & 7, raw, start, end
        start = end


def _raw(data: bytes, at: int, wire: int) -> tuple[int | bytes, int]:
    if wire == _VARINT or wire == _LENGTH:
        size, at = (data[at], at + 1) if at < len(data) and data[at] < 0x80 else _varint(data, at)
        if wire == _VARINT:
            return size, at
    elif wire in (_FIXED32, _FIXED64):
        size = 4 if wire == _FIXED32 else 8
    else:
        raise ValueError(f"the message has the unsupported wire type {wire}")
    end = at + size
    if end > len(data):
        raise ValueError("the message is truncated")
    return data[at:end], end


def _varint(data: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while at < len(data) and shift < 70:
        byte = data[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80 and value <= _MASK:
            return value, at
        shift += 7
    raise ValueError("the message has a truncated or oversized number")
