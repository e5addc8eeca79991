"""Reads and writes a JSON field. A write stores only what has changed, and is refused if it would lose something."""

import copy
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from ._classes import Default
from ._jsonmerge import Merger, Part, aligned, completed, differing_objects
from ._jsonpairs import is_related, likeness
from ._jsontext import ROUNDED, JsonError, Path, added_keys, check_limits, losses, numbers, owner, parse, render
from ._jsontypes import Snapshot, converter
from ._values import containers, difference, mark, mark_of, non_finite, shape

Use = Literal["stored", "received", "input"]
"""Why a message is read. Only a stored one keeps the keys that its model drops. A caller can correct its input."""

Purpose = Literal["any", "state", "sent", "result", "draft"]
"""What is written: a state or table entry, a message that a handler sends, a function's reply, or an unchecked text."""

_CLEARED = (None, "null", "[]")
_PARTIAL = "partial"  # marks the models that were read from a partial field

# Each key that may have been renamed costs another validation.
_MAX_PROBES = 64


class Original(NamedTuple):
    """A stored text that differs from the text of its value."""

    text: str
    kept: str  # the same with the defaults that reading has generated
    rewritten: str
    rounded: frozenset[float] = frozenset()
    objects: tuple[tuple[Path, object], ...] = ()  # the parts of the value that a handler may change or move


class Replaced(NamedTuple):
    """The text that was stored where a handler has put another message."""

    original: Original
    guarded: bool  # its unknown keys must not be lost


class Readings:
    """The texts that a handler has read, because it can move a value into another message."""

    def __init__(self) -> None:
        self.by_text: dict[tuple[JsonField, str], list[Original]] = {}
        self.by_container: dict[int, list[tuple[JsonField, Original, object]]] = {}
        self.by_value: dict[tuple[JsonField, int], tuple[object, Snapshot, str]] = {}  # by id, with the text to keep
        self.fields: set[JsonField] = set()
        self.rounded: set[float] = set()
        self._unchecked: list[tuple[JsonField, Original]] = []  # finding unknown keys is costly, and rarely needed
        self._has_unknown_keys = False

    def has_unknown_keys(self) -> bool:
        """Reports whether any of the texts has a key that its model does not know."""
        while self._unchecked and not self._has_unknown_keys:
            field, original = self._unchecked.pop()
            self._has_unknown_keys = field._unknown_key([original], "") is not None
        return self._has_unknown_keys

    def add(self, field: "JsonField", original: Original, value: object) -> None:
        self._unchecked.append((field, original))
        self.fields.add(field)
        self.by_text.setdefault((field, original.text), []).append(original)
        for key, container in containers(value).items():
            self.by_container.setdefault(key, []).append((field, original, container))


class _Step(threading.local):
    """What the running handler has read, and what it writes."""

    readings: Readings | None = None  # None outside handlers
    purpose: Purpose = "any"
    replaced: dict[tuple[int, str], Replaced] = {}  # by the id of the new message, and the field's name
    generated = False  # a default was filled in, so another run may have another result


step = _Step()


class JsonField:
    def __init__(
        self, hint: object, notes: list[object], default: Default | None, removed: Sequence[str], partial: bool
    ) -> None:
        self._hint, self._default, self._partial = hint, default, partial
        self._converter = converter(hint, notes)
        self._removed = [pattern.split(".") for pattern in removed]
        self._empty = None if default else next(filter(self._accepts, ("null", "{}", "[]")), None)
        self.needs_value = not (default or self._empty)

    def _accepts(self, text: str) -> bool:
        with suppress(Exception):  # validators may expect more
            self._converter.load(text)
            return True
        return False

    def value_in(self, message: object, name: str) -> object:
        """Returns a message's attribute, after replacing the iterators that pydantic's constructor has put into it."""
        value = getattr(message, name)
        if (reusable := self._converter.reusable(value)) is not value:
            object.__setattr__(message, name, reusable)
        return reusable

    def argument(self, value: object) -> object:
        """Returns what to give pydantic's constructor of the message, which validates a value again."""
        return self._converter.argument(value)

    def absent(self) -> object:
        """Returns the value of a field that is not set."""
        if self._default:
            value = copy.deepcopy(self._default())
        else:
            value = self._empty and self._converter.load(self._empty)
        step.generated |= value not in (None, {}, [])
        return value

    def read(self, text: str, use: Use, required: bool) -> tuple[object, Original | None]:
        try:
            value = self._converter.load(text)
        except JsonError:
            if text.strip() != "null" or use == "input" and (required or self.needs_value):
                raise
            return self.absent(), None  # as for any other field
        if self._partial:
            step.generated |= bool(self._converter.factories)
            for container in containers(value).values():
                mark(container, _PARTIAL)
        snapshot = self._converter.snapshot(value)
        original = self._compare(text, value, snapshot, use) if snapshot else None
        if step.readings and snapshot and use == "stored" and shape(value.__class__)[0]:
            step.readings.by_value[self, id(value)] = value, snapshot, original.kept if original else text
        return value, original

    def _compare(self, text: str, value: object, snapshot: Snapshot, use: Use) -> Original | None:
        """Finds out how a text differs from that of its value."""
        if (rewritten := self._converter.draft_of_read(value, self._partial, snapshot)) == text:
            return None
        given, read = parse(text), parse(rewritten)
        if self._converter.has_aliases and any(added_keys(given, read)):
            if (rewritten := self._rewrite(value, text)) == text:
                return None
            read = parse(rewritten)
        rounded = {loss.rounded: loss.path for loss in losses(given, read) if loss.rounded is not None}
        if rounded and use == "input":
            raise JsonError(next(iter(rounded.values())), ROUNDED)
        if use == "input":
            self._check_finite(value)
        if step.readings:
            step.readings.rounded.update(rounded)
        generated = self._generated(text, given, read)
        step.generated |= bool(generated)
        if use != "stored":
            return None
        kept = self._with_keys(text, generated, value) if generated else text
        objects = tuple(differing_objects(given, read, value))
        original = Original(text, kept, rewritten, frozenset(rounded), objects)
        if step.readings:
            step.readings.add(self, original, value)
            for path, part in () if self._partial else objects:
                mark(part, (kept, path))
        return original

    def _rewrite(self, value: object, text: str) -> str:
        """Returns the text of a value that was read from another. It may be a value that cannot be written."""
        rewritten = text
        with suppress(JsonError):
            rewritten = self._converter.draft(value, self._partial)
            if rewritten != text and self._converter.has_aliases:
                return self._converter.dump(value, self._partial)
        return rewritten

    def _generated(self, text: str, given: object, read: object) -> dict[Path, object]:
        """Returns the keys that reading has added, unless their values are empty, constant or only moved."""
        constants, factories = self._converter.constants, self._converter.factories
        added = {
            path: item
            for path, item in added_keys(given, read)
            if item not in ({}, []) and (path[-1] in factories or (path[-1], render(item)) not in constants)
        }
        if not added or not (lost := [loss for loss in losses(given, read) if loss.rounded is None]):
            return added
        moved = {render(loss.dropped) for loss in lost}
        root = self._aligned(text, render(read))
        return {
            path: item
            for path, item in added.items()
            if not root.at(path) and (path[-1] in factories or not item or render(item) not in moved)
        }

    def _with_keys(self, text: str, keys: dict[Path, object], value: object) -> str:
        """Returns a text with more keys, unless it would then read as another value."""
        tree = parse(text)
        for path, item in keys.items():
            owner(tree, path)[path[-1]] = item
        return longer if self._reads_as(longer := render(tree), value) else text

    def _reads_as(self, text: str, value: object) -> bool:
        with suppress(Exception):  # validators may fail in any way for a text that no version has written
            return difference(value, self._converter.load(text), self._partial) is None
        return False

    def _check_finite(self, value: object) -> None:
        """Refuses a float that the model has read from a string such as "NaN", and that it could not write."""
        for path in non_finite(value):
            try:
                return check_limits(self._converter.dump(value, self._partial))
            except JsonError:
                raise JsonError(path, "must be a finite number") from None

    def _aligned(self, text: str, rewritten: str) -> Part:
        """Matches a text with that of its value, after applying the model's renames and removed_keys to it."""
        probed: dict[Path, str | None] = {}

        def new_name(item: object, added: dict[str, object], path: Path) -> str | None:
            names = [name for name, other in added.items() if other == item]
            if not names and isinstance(item, (dict, list)):  # it may have unknown keys of its own
                names = [name for name, other in added.items() if isinstance(other, type(item))]
                names.sort(key=lambda name: -likeness(item, added[name]))
            if names and (path[-1], *names) not in probed and len(probed) < _MAX_PROBES:
                probed[(path[-1], *names)] = self._new_name(text, path, {name: added[name] for name in names})
            return probed.get((path[-1], *names))

        def rules(stored: dict[str, object], read: dict[str, object], path: Path) -> dict[str, object]:
            kept, added = {}, {name: item for name, item in read.items() if name not in stored}
            for key, item in stored.items():
                name = key if key in read else new_name(item, added, (*path, key))
                if name is not None:
                    kept[name] = item
                    added.pop(name, None)
                elif not self._is_removed((*path, key)):
                    kept[key] = item
            return kept

        return aligned(parse(text), parse(rewritten), rules)

    def _new_name(self, text: str, path: Path, candidates: dict[str, object]) -> str | None:
        """Returns the new key that has its value from a dropped one. A default may only happen to be equal."""
        probe = parse(text)
        owner(probe, path)[path[-1]] = "another value"
        try:
            read = owner(parse(self._converter.draft(self._converter.load(render(probe)), self._partial)), path)
        except Exception:  # the model has looked at the key
            return next(iter(candidates))
        return next((name for name, item in candidates.items() if read.get(name, item) != item), None)

    def _is_removed(self, path: Path) -> bool:
        patterns = (pattern for pattern in self._removed if len(pattern) == len(path))
        return any(all(part in ("*", str(key)) for part, key in zip(pattern, path)) for pattern in patterns)

    def write(self, value: object, own: Original | None, required: bool, over: Replaced | None = None) -> str | None:
        """Returns a value's text, or None if the field stays unset."""
        if value is None and not (own or over) and self.absent() is None:
            return "null" if required and self._accepts("null") else None
        purpose, readings = step.purpose, step.readings
        if purpose == "draft":
            return self._rewrite(value, "null")
        if readings and not over and (text := self._untouched(value, readings)) and text == (own.kept if own else text):
            return text
        if not (own or over or readings and (readings.by_text or readings.rounded)):
            return self._dump(value)
        originals = [*([own] if own else []), *self._moved(value)]
        is_stored = purpose == "state" or readings is None
        guarded = [*(originals if is_stored else []), *([over.original] if over and over.guarded else [])]
        rounded = {number for original in originals for number in original.rounded}
        rounded.update(readings.rounded if readings else ())
        placed = own or over and over.original
        for candidate in originals or ([placed] if placed else []):
            if self._rewrite(value, candidate.rewritten) == candidate.rewritten:
                if self._reads_as(candidate.kept, value):
                    self._check_keys([other for other in guarded if other.text != candidate.text], candidate.kept)
                    return candidate.kept
        if value is None and self.absent() is None:
            return "null" if required and not own and self._accepts("null") else None
        if not is_stored:  # a reply or an event gets no unknown keys of a value from which it was only derived
            originals = [o for o in originals if o is own or o.objects and o.objects[0][1] is value]
        if (placed or originals) and (text := self._merge(value, placed, originals, guarded, rounded)):
            return text
        text = self._dump(value)
        self._check_keys(guarded, text)
        for path, number in numbers(parse(text)) if rounded else ():
            if number in rounded:
                raise JsonError(path, ROUNDED)
        return text

    def _untouched(self, value: object, readings: Readings) -> str | None:
        """Returns the text to keep for a value that the handler has left alone, without walking that value."""
        _, snapshot, text = readings.by_value.get((self, id(value)), (None, None, ""))
        with suppress(Exception):  # some values cannot be compared
            # The texts do not show every change, such as that of a secret.
            if snapshot and self._converter.snapshot(value) == snapshot and value == self._converter.load(text):
                return text
        return None

    def _moved(self, value: object) -> list[Original]:
        """Returns the texts of the read values that share an object with a value."""
        if not (step.readings and step.readings.by_container):
            return []
        found = (reading for key in containers(value) for reading in step.readings.by_container.get(key, ()))
        return list({id(original): original for field, original, _ in found if field._hint == self._hint}.values())

    def _dump(self, value: object) -> str:
        partial = self._partial or step.purpose == "sent" and _PARTIAL in map(mark_of, containers(value).values())
        try:
            text = self._converter.dump(value, partial)
        except JsonError:
            if step.purpose != "result" or (refused := self._converter.dump_refused(value, partial)) is None:
                raise
            text = refused
        check_limits(text)
        return text

    def _merge(
        self, value: object, placed: Original | None, read: list[Original], guarded: list[Original], rounded: set[float]
    ) -> str | None:
        """Returns a stored text with the changes of a value, or None if no such text reads as that value."""
        if not (rewritten := self._rewrite(value, "")):
            return None
        merger, new, roots = Merger(self._converter.tags, rounded), parse(rewritten), []
        for original in (*([placed] if placed else []), *(other for other in read if other is not placed)):
            roots.append(self._aligned(original.kept, original.rewritten))
            merger.add(roots[-1], original.kept, original.objects)
        is_copy = isinstance(new, dict) and is_related(roots[0].read, new, self._converter.tags)
        merged = merger.merge(roots[0] if placed or is_copy else None, new, value)
        if (path := merger.lost_key()) and self._unknown_key(guarded, rewritten):
            raise _loss(path)
        for tree in merged, completed(merged, new):  # a removed key may have implied others
            with suppress(ValueError):
                check_limits(text := render(tree))
                if self._reads_as(text, value):
                    return text
        return None

    def _unknown_key(self, originals: Sequence[Original], text: str) -> Path | None:
        """Returns a key that a new text would lose by replacing others. Clearing a field is no accident."""
        roots = (self._aligned(original.text, original.rewritten) for original in originals if text not in _CLEARED)
        return next((path for root in roots for path in root.unknown_keys()), None)

    def _check_keys(self, originals: Sequence[Original], text: str) -> None:
        if path := self._unknown_key(originals, text):
            raise _loss(path)


def _loss(path: Path) -> JsonError:
    pattern = ".".join("*" if isinstance(key, int) else key[:64] for key in path)
    advice = "declare the key, change its object in place, or remove it with"
    problem = "is stored, but the model does not know it, so this write would lose it"
    return JsonError(path, f"{problem}: {advice} writ.AsJson(removed_keys=[{pattern!r}])")
