"""Encodes a state or table entry, and finds the stored texts of the messages that a handler has rebuilt."""

import functools
from collections.abc import Callable, Iterator
from typing import cast

from ._codec import FieldError, encode_key, marshal, marshal_for, own_original, records, unmarshal
from ._jsonfield import EntryName, JsonField, Original, Readings, Replaced, step
from ._jsonpairs import Pairing
from ._jsontext import JsonError, Number, parse
from ._schema import Field, fields


def unmarshal_entry[T](cls: type[T], data: bytes, name: EntryName) -> T:
    """Is like unmarshal, and notes from which table entry the JSON fields come."""
    readings = step.readings or Readings()
    readings.entry = name
    try:
        return unmarshal(cls, data)
    finally:
        readings.entry = None


def note_overwrite(name: EntryName) -> None:
    """Must be called before a table entry is replaced or deleted."""
    if step.readings:
        step.readings.overwrite(name)


def marshal_over(message: object, stored: Callable[[Readings], bytes]) -> bytes:
    """Is like marshal for a message that replaces another. It asks for that only if the handler may have read it."""
    if not (step.readings and step.readings.fields):
        return marshal(message)
    if not step.readings.fields.isdisjoint(_json_fields(cast(type, message.__class__))):
        step.replaced = dict(_Matcher(step.readings, message).match(message, stored(step.readings), True))
    step.holder = message
    try:
        return marshal_for("state", message)
    finally:
        step.replaced, step.holder = {}, None


@functools.cache
def _json_fields(root: type) -> set[JsonField]:
    classes = [root]
    for cls in classes:
        classes += {f.type.cls for f in fields(cls).values() if f.type.name == "message"} - set(classes)
    return {field.json for cls in classes for field in fields(cls).values() if field.json}


class _Matcher:
    """Finds the stored message whose place each new one has."""

    def __init__(self, readings: Readings, root: object) -> None:
        self._readings, self._root = readings, root
        found = (
            own_original(m, field) for m in _messages(root) for field in fields(m.__class__).values() if field.json
        )
        self._held = set(map(id, found))
        self._any_dropped = any(id(o) not in self._held for found in readings.by_text.values() for o in found)

    def match(self, message: object, old: bytes, certain: bool) -> Iterator[tuple[tuple[int, str], Replaced]]:
        """Yields the text that each JSON field replaces. In lists and maps, a message may only have moved there."""
        before = _by_number(old)
        for field in fields(message.__class__).values():
            if not (raws := [raw for raw in before.get(field.number, ()) if isinstance(raw, bytes)]):
                continue
            if field.json:
                original, own = self._original(field.json, raws[-1]), own_original(message, field)
                if original and not (own and (own.text == original.text or not certain)):
                    is_guarded = id(original) not in self._held and (certain or self._is_new(message))
                    yield (id(message), field.name), Replaced(original, is_guarded)
            elif field.type.name == "message":
                for inner, raw in self._pairs(field, getattr(message, field.name), raws):
                    if inner.__class__ is field.type.cls:
                        yield from self.match(inner, raw, certain and field.shape not in ("repeated", "map"))

    def _is_new(self, message: object) -> bool:
        return not any(id(inner) in self._readings.stored for inner in _messages(message))

    def _check_replaced(self, cls: type, data: bytes, path: str) -> None:
        """Refuses to lose the unknown keys of a stored message that a new one may stand for."""
        for number, raws in _by_number(data).items():
            field = fields(cls).get(number)
            for raw in raws:
                if not (field and isinstance(raw, bytes)):
                    continue
                if field.json and (original := self._original(field.json, raw)) and id(original) not in self._held:
                    try:
                        field.json.check_dropped(original, self._root)
                    except JsonError as error:
                        raise FieldError(error.within(f"{path}.{field.name}"), error.problem) from None
                elif field.type.name == "message":
                    inner = _by_number(raw).get(2, [b""])[-1] if field.key else raw
                    self._check_replaced(field.type.cls, cast(bytes, inner), f"{path}.{field.name}")

    def _original(self, json: JsonField, raw: bytes) -> Original | None:
        """Returns a reading of a text. Of several equal ones, the one that no message has is at risk."""
        found = self._readings.by_text.get((json, raw.decode()), [])
        return max(reversed(found), key=lambda original: id(original) not in self._held, default=None)

    def _pairs(self, field: Field, value: object, raws: list[bytes]) -> Iterator[tuple[object, bytes]]:
        """Yields the messages in a field, each with the stored one whose place it has."""
        if field.shape not in ("repeated", "map"):
            yield value, raws[-1]
        elif field.key and isinstance(value, (dict, frozendict)):
            entries = {entry.get(1, [0])[-1]: entry.get(2, [b""])[-1] for entry in map(_by_number, raws)}
            for key, item in value.items():
                if isinstance(raw := entries.get(_by_number(encode_key(field.key, key))[1][0]), bytes):
                    yield item, raw
        elif self._any_dropped and isinstance(value, list) and all(v.__class__ is field.type.cls for v in value):
            news = [self._tree(field.type.cls, marshal_for("draft", item)) for item in value]
            olds = [self._tree(field.type.cls, raw) for raw in raws]
            pairs = Pairing(olds, news, {}, ()).pairs
            yield from ((value[new], raws[old]) for new, old in pairs.items())
            changed = {index: -1 for index, item in enumerate(value) if not self._is_new(item)}
            if len(known := changed | pairs) < len(value):
                for old in Pairing(olds, news, known, ()).replaced(lambda _: True):
                    self._check_replaced(field.type.cls, raws[old], field.name)

    def _tree(self, cls: type, data: bytes) -> dict[str, object]:
        """Returns a message in the form of a JSON tree, with its JSON fields as their models write them."""
        tree: dict[str, object] = {}
        raws = _by_number(data)
        for number, field in fields(cls).items():
            items = [self._leaf(field, raw) for raw in raws.get(number, ())]
            if field.shape in ("repeated", "map"):
                tree[field.name] = items
            elif items or field.name not in tree:
                tree[field.name] = items[-1] if items else None
        return tree

    def _leaf(self, field: Field, raw: int | bytes) -> object:
        if isinstance(raw, int):
            return bool(raw) if field.type.name == "bool" else Number(str(raw))
        if field.json:
            original = self._original(field.json, raw)
            return parse(original.rewritten if original else raw.decode() or "null")
        if field.type.name == "message" and not field.key:
            return self._tree(field.type.cls, raw)
        return raw.decode("latin-1")


def _by_number(data: bytes) -> dict[int, list[int | bytes]]:
    found: dict[int, list[int | bytes]] = {}
    for number, _, raw, _, _ in records(data):
        found.setdefault(number, []).append(raw)
    return found


def _messages(message: object) -> Iterator[object]:
    """Yields a message, and those within it."""
    yield message
    for field in fields(message.__class__).values():
        if field.type.name == "message":
            value = getattr(message, field.name)
            items = (
                value.values()
                if isinstance(value, (dict, frozendict))
                else value
                if isinstance(value, list)
                else [value]
            )
            for item in cast(list[object], items):
                if item.__class__ is field.type.cls:
                    yield from _messages(item)
