"""Converts messages to and from the protobuf wire format. Unknown fields survive the round trip."""

import math
import struct
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import TypeVar, cast

from ._schema import INTEGERS, Field, Type, fields, new

T = TypeVar("T")

MAX_DEPTH = 100

_VARINT, _FIXED64, _LENGTH, _FIXED32 = 0, 1, 2, 5
_FIXED = {
    name: struct.Struct("<" + code)
    for name, code in dict(double="d", float="f", fixed32="I", sfixed32="i", fixed64="Q", sfixed64="q").items()
}
_WIRE = {
    **dict.fromkeys((*INTEGERS, "bool", "enum"), _VARINT),
    **dict.fromkeys(("string", "bytes", "message", "timestamp"), _LENGTH),
    **{name: _FIXED32 if layout.size == 4 else _FIXED64 for name, layout in _FIXED.items()},
}
_MASK = 2**64 - 1
_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)
_UNKNOWN = "_writ_unknown"


def marshal(message: object, depth: int = 0) -> bytes:
    """Encodes a message. A value that does not fit its field raises ValueError, which names the field."""
    if depth > MAX_DEPTH:
        raise ValueError(f"the message is nested more than {MAX_DEPTH} deep")
    out, values = bytearray(), vars(message)
    for field in fields(type(message)).values():
        try:
            _put_field(out, field, values[field.name], depth)
        except (ValueError, OverflowError) as error:
            raise ValueError(f"{type(message).__name__}.{field.name}: {error}") from None
    return bytes(out + values.get(_UNKNOWN, b""))


def _put_field(out: bytearray, field: Field, value: object, depth: int) -> None:
    if field.shape == "plain":
        start = len(out)
        _put(out, field.number, field.type, value, depth)
        if not value and not (isinstance(value, float) and math.copysign(1, value) < 0):
            del out[start:]
    elif field.shape == "optional":
        if value is not None:
            _put(out, field.number, field.type, value, depth)
    elif field.key and isinstance(value, dict):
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
    elif name == "message" and type(value) is of.cls:
        _put_bytes(out, marshal(value, depth + 1))
    elif name == "timestamp" and isinstance(value, datetime):
        if value.utcoffset() is None:
            raise ValueError(f"{value} has no time zone: set tzinfo")
        seconds, rest = divmod(value - _EPOCH, timedelta(seconds=1))
        stamp = bytearray()
        for tag, part in ((8, seconds), (16, rest.microseconds * 1000)):
            if part:
                stamp.append(tag)
                _put_varint(stamp, part & _MASK)
        _put_bytes(out, stamp)
    else:
        raise ValueError(f"it is a {type(value).__name__}, not a {of.cls.__name__}")


def _put_varint(out: bytearray, value: int) -> None:
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


def _put_bytes(out: bytearray, data: bytes | bytearray) -> None:
    _put_varint(out, len(data))
    out += data


def unmarshal(cls: type[T], data: bytes) -> T:
    """Decodes a message. Malformed data raises ValueError."""
    message = new(cls)
    _merge(message, data, 0)
    return message


def _merge(message: object, data: bytes, depth: int) -> None:
    if depth > MAX_DEPTH:
        raise ValueError(f"the message is nested more than {MAX_DEPTH} deep")
    known, values, unknown = fields(type(message)), vars(message), bytearray()
    for number, wire, raw, start, end in _records(data):
        field = known.get(number)
        if field and field.key and wire == _LENGTH:
            key, item = field.key.zero(), field.type.zero()
            for part, part_wire, part_raw, _, _ in _records(cast(bytes, raw)):
                if part == 1 and part_wire == _WIRE[field.key.name]:
                    key = _value(field.key, part_raw, None, depth)
                elif part == 2 and part_wire == _WIRE[field.type.name]:
                    item = _value(field.type, part_raw, item, depth)
            values[field.name][key] = item
        elif field and not field.key and wire == _WIRE[field.type.name]:
            if field.shape == "repeated":
                values[field.name].append(_value(field.type, raw, None, depth))
            else:
                values[field.name] = _value(field.type, raw, values[field.name], depth)
        elif field and field.shape == "repeated" and wire == _LENGTH:
            packed, at = cast(bytes, raw), 0
            while at < len(packed):
                raw, at = _raw(packed, at, _WIRE[field.type.name])
                values[field.name].append(_value(field.type, raw, None, depth))
        else:
            unknown += data[start:end]
    if unknown:
        values[_UNKNOWN] = values.get(_UNKNOWN, b"") + unknown


def _value(of: Type, raw: int | bytes, earlier: object, depth: int) -> object:
    """Converts one value. A message that occurs twice is merged into the earlier one."""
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
        message: object = new(of.cls) if earlier is None else earlier
        _merge(message, raw, depth + 1)
        return message
    if name == "timestamp":
        parts = {number: part for number, _, part, _, _ in _records(raw) if isinstance(part, int)}
        seconds = (parts.get(1, 0) ^ 2**63) - 2**63
        try:
            return _EPOCH + timedelta(seconds=seconds, microseconds=parts.get(2, 0) // 1000)
        except OverflowError:
            raise ValueError("a timestamp is outside the years 1 to 9999") from None
    return _FIXED[name].unpack(raw)[0]


def _records(data: bytes) -> Iterator[tuple[int, int, int | bytes, int, int]]:
    """Yields the number, wire type, value, start and end of each field."""
    start = 0
    while start < len(data):
        tag, at = _varint(data, start)
        if not 0 < tag >> 3 < 2**29:
            raise ValueError(f"the message has the invalid field number {tag >> 3}")
        raw, end = _raw(data, at, tag & 7)
        yield tag >> 3, tag & 7, raw, start, end
        start = end


def _raw(data: bytes, at: int, wire: int) -> tuple[int | bytes, int]:
    if wire == _VARINT:
        return _varint(data, at)
    if wire == _LENGTH:
        size, at = _varint(data, at)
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
