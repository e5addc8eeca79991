"""Reads and writes a JSON field. A write stores only what has changed, and is refused if it would lose something."""

import copy
import functools
import itertools
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from ._classes import Default
from ._jsonmerge import Merger, Source, Write, completed
from ._jsonpairs import is_related, likeness
from ._jsonparts import Part, aligned, differing_objects
from ._jsontext import (
    ROUNDED,
    JsonError,
    Path,
    added_keys,
    check_limits,
    hides,
    losses,
    numbers,
    owner,
    parse,
    render,
)
from ._jsontypes import Snapshot, converter
from ._marks import Mark, forget_copies, mark_of, set_mark
from ._values import all_containers, containers, difference, innermost_model, non_finite, parts, shape
from ._warning import warn

Use = Literal["stored", "received", "input"]
"""Why a message is read. Only a stored one keeps the keys that its model drops. A caller can correct its input."""

Purpose = Literal["any", "state", "sent", "result", "draft"]
"""What is written: a state or table entry, a message that a handler sends, a function's reply, or an unchecked text."""

EntryName = tuple[str, bytes]
"""A table and a key."""

_CLEARED = (None, "null", "[]")
_readings = itertools.count()

# Each key that may have been renamed costs another validation.
_MAX_PROBES = 64


class Original(NamedTuple):
    """A stored text that differs from the text of its value."""

    text: str
    kept: str  # the same with the defaults that reading has generated
    rewritten: str
    rounded: frozenset[float]
    hides: bool  # otherwise, reading has at most added keys and respelled scalars
    trees: tuple[object, object]  # of kept and rewritten
    objects: list[tuple[Path, object]]  # the parts of the value that a handler may change or move
    number: int  # for the marks of those


class Replaced(NamedTuple):
    """The text that was stored where a handler has put another message."""

    original: Original
    guarded: bool  # its unknown keys must not be lost


class _Change(NamedTuple):
    """A value that is written where texts were read."""

    value: object
    placed: Original | None  # the text in its place
    source: Source
    guarded: list[Original]  # the texts whose unknown keys must not be lost
    rounded: set[float]
    is_stored: bool
    name: str


class Readings:
    """The texts that a handler has read, because it can move a value into another message."""

    def __init__(self) -> None:
        self.by_text: dict[tuple[JsonField, str], list[Original]] = {}
        self.by_value: dict[
            tuple[JsonField, int], tuple[object, Snapshot, str, bool]
        ] = {}  # by id, with the text to keep
        self.fields: set[JsonField] = set()
        self.rounded: set[float] = set()
        self.received: dict[int, object] = {}  # what came with messages, by id
        self._unchecked: list[tuple[JsonField, Original]] = []  # finding unknown keys is costly, and rarely needed
        self._has_unknown_keys = False
        self._unindexed: list[tuple[JsonField, Original, list[object]]] = []
        self._by_container: dict[int, list[tuple[JsonField, Original, object]]] = {}
        self._hiding: list[tuple[JsonField, Original]] = []
        self._indexed = 0  # how many of those are in _by_object
        self._by_object: dict[object, tuple[JsonField, Original]] = {}  # by an object's id, and by its label
        self._messages: list[object] = []
        self.stored: dict[int, object] = {}  # the messages with JSON fields that were read, by id
        self.state: object = None
        self.entry: EntryName | None = None  # the table entry that is being read
        self._entry_of: dict[int, EntryName] = {}  # by the number of a text
        self._unwritten: dict[EntryName, set[int]] = {}  # the texts that are still stored

    def has_unknown_keys(self) -> bool:
        """Reports whether any of the texts has a key that its model does not know."""
        while self._unchecked and not self._has_unknown_keys:
            field, original = self._unchecked.pop()
            self._has_unknown_keys = field._unknown_key([original], "") is not None
        return self._has_unknown_keys

    def add(self, field: JsonField, original: Original, value: object) -> None:
        self.fields.add(field)
        self.by_text.setdefault((field, original.text), []).append(original)
        self._unindexed.append((field, original, [value, *parts(value).values()]))
        if original.hides:
            self._unchecked.append((field, original))
            self._hiding.append((field, original))
        if self.entry:
            self._entry_of[original.number] = self.entry
            self._unwritten.setdefault(self.entry, set()).add(original.number)
        self.receive(None)

    def overwrite(self, entry: EntryName) -> None:
        """Notes that the handler replaces or deletes a table entry."""
        self._unwritten.pop(entry, None)

    def is_stored_elsewhere(self, original: Original, part: object) -> bool:
        """Reports whether an object stays in the state or entry that it was read from, while another is written."""
        if entry := self._entry_of.get(original.number):
            return original.number in self._unwritten.get(entry, ())
        return step.holder is not self.state and id(part) in all_containers(self.state)

    def receive(self, message: object) -> None:
        """Notes a message to the handler. Walking it is needed only once a stored text differs from its value."""
        self._messages.append(message)
        while self.by_text and self._messages:
            self.received |= all_containers(self._messages.pop())

    def sharing(self, value: object, own: Original | None) -> list[tuple[JsonField, Original]]:
        """Returns the other texts that were read as a value, or as one of which that may be a shallow copy."""
        if not self._by_container and all(original is own for _, original, _ in self._unindexed):
            return []
        for field, original, found in self._unindexed:
            for key, container in containers(found[0], found[1:]).items():
                self._by_container.setdefault(key, []).append((field, original, container))
        self._unindexed.clear()
        readings = (reading for key in containers(value) for reading in self._by_container.get(key, ()))
        return list(
            {id(original): (field, original) for field, original, _ in readings if original is not own}.values()
        )

    def hiding_in(self, value: object, known: Sequence[Original]) -> list[tuple[JsonField, Original]]:
        """Returns the further texts that hide something in an object that a value has at any depth, or has copied."""
        if len(self._hiding) <= sum(original.hides for original in known):
            return []
        for field, original in itertools.islice(self._hiding, self._indexed, None):
            for path, part in original.objects:
                self._by_object[id(part)] = self._by_object[original.number, path] = field, original
        self._indexed = len(self._hiding)
        keys = (key for part in all_containers(value).values() for key in (id(part), mark_of(part).origin))
        found = {id(reading[1]): reading for key in keys if (reading := self._by_object.get(key))}
        return [reading for key, reading in found.items() if key not in map(id, known)]


class _Step(threading.local):
    """What the running handler has read, and what it writes."""

    readings: Readings | None = None  # None outside handlers
    purpose: Purpose = "any"
    replaced: dict[tuple[int, str], Replaced] = {}  # by the id of the new message, and the field's name
    holder: object = None  # the state or table entry
    generated = False  # a default was filled in, so another run may have another result

    def begin_handler(self) -> None:
        self.readings = Readings()
        forget_copies(in_handler=True)

    def end_handler(self) -> None:
        self.readings = None
        forget_copies(in_handler=False)


step = _Step()


class JsonField:
    def __init__(
        self, hint: object, notes: list[object], default: Default | None, removed: Sequence[str], partial: bool
    ) -> None:
        self._hint, self._default, self._partial = hint, default, partial
        self._converter = converter(hint, notes)
        self._removed = [pattern.split(".") for pattern in removed]
        self._empty = None if default else next(filter(self._accepts, ("null", "{}", "[]")), None)
        self._has_warned = False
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
                set_mark(container, Mark(is_partial=True))
        snapshot = self._converter.snapshot(value)
        original = self._compare(text, value, snapshot, use) if snapshot else None
        if step.readings and snapshot and use == "stored" and shape(value.__class__)[0]:
            step.readings.by_value[self, id(value)] = value, snapshot, original.kept if original else text, not original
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
        lost = list(losses(given, read)) if (is_hiding := hides(given, read)) else []
        rounded = {loss.rounded: loss.path for loss in lost if loss.rounded is not None}
        if rounded and use == "input":
            raise JsonError(next(iter(rounded.values())), ROUNDED)
        if use == "input":
            self._check_finite(value)
        if step.readings:
            step.readings.rounded.update(rounded)
        generated = self._generated(text, given, read, [loss.dropped for loss in lost if loss.rounded is None])
        step.generated |= bool(generated)
        if use != "stored":
            return None
        kept = self._with_keys(text, generated, value) if generated else text
        trees = given if kept is text else parse(kept), read
        objects, number = differing_objects(given, read, value), next(_readings)
        original = Original(text, kept, rewritten, frozenset(rounded), is_hiding, trees, objects, number)
        for path, part in objects:
            set_mark(part, Mark((number, path), is_partial=self._partial and len(path) < 2))
        if step.readings:
            step.readings.add(self, original, value)
        return original

    def _rewrite(self, value: object, text: str) -> str:
        """Returns the text of a value that was read from another. It may be a value that cannot be written."""
        rewritten = text
        with suppress(JsonError):
            rewritten = self._converter.draft(value, self._partial)
            if rewritten != text and self._converter.has_aliases:
                return self._converter.dump(value, self._partial)
        return rewritten

    def _generated(self, text: str, given: object, read: object, dropped: list[object]) -> dict[Path, object]:
        """Returns the keys that reading has added, unless their values are empty, constant or only moved."""
        constants, factories = self._converter.constants, self._converter.factories
        added = {
            path: item
            for path, item in added_keys(given, read)
            if item not in ({}, []) and (path[-1] in factories or (path[-1], render(item)) not in constants)
        }
        if not (added and dropped):
            return added
        moved = set(map(render, dropped))
        root = self._aligned(text, given, read)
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

    def _aligned(self, text: str, stored: object, read: object) -> Part:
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

        return aligned(stored, read, rules)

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

    def write(
        self,
        value: object,
        own: Original | None,
        required: bool,
        over: Replaced | None = None,
        source: Source = "handler",
        name: str = "",
    ) -> str | None:
        """Returns a value's text, or None if the field stays unset. name is that of the field, for a warning."""
        if value is None and not (own or over) and self.absent() is None:
            return "null" if required and self._accepts("null") else None
        purpose, readings = step.purpose, step.readings
        if purpose == "draft":
            return self._rewrite(value, "null")
        if readings and not (own or over) and (text := self._untouched(value, readings)):
            return text
        if not (own or over or readings and (readings.by_text or readings.rounded)):
            return self._dump(value)
        sharing = readings.sharing(value, own) if readings else []
        originals = [*([own] if own else []), *(original for field, original in sharing if field._hint == self._hint)]
        is_stored = purpose == "state" or readings is None
        guarded = [*(originals if is_stored else []), *([over.original] if over and over.guarded else [])]
        placed = own or over and over.original
        for candidate in [*originals, *([placed] if placed else [])] if source == "handler" else []:
            if self._is_intact(value, candidate):
                path = self._unknown_key([other for other in guarded if other.text != candidate.text], candidate.kept)
                if not path:
                    return candidate.kept
                if candidate is placed:  # its message has replaced another
                    raise _loss(path)
        if value is None and self.absent() is None:
            return "null" if required and not own and self._accepts("null") else None
        rounded = {number for original in originals for number in original.rounded}
        rounded.update(readings.rounded if readings else ())
        if not is_stored:  # a reply or an event gets no unknown keys of a value from which it was only derived
            originals = [o for o in originals if o is own or _is_value_of(o, value) or self._reads_as(o.kept, value)]
        known = [*([placed] if placed else []), *(other for other in originals if other is not placed)]
        others = readings.hiding_in(value, known) if readings and is_stored else []
        change = _Change(value, placed, source, guarded, rounded, is_stored, name)
        for texts in [(self, o) for o in known] + others, [(self, o) for o in known] if others else []:
            if texts and (text := self._merge(change, texts)):
                return text
        text = self._dump(value)
        if path := self._unknown_key(guarded, text):
            raise _loss(path)
        for path, number in numbers(parse(text)) if rounded else ():
            if number in rounded:
                raise JsonError(path, ROUNDED)
        return text

    def _is_intact(self, value: object, original: Original) -> bool:
        """Reports whether a value is the one that was read from a text, with the same objects and no change."""
        if original.objects and not _is_value_of(original, value):
            return False
        if step.readings and (self, id(value)) in step.readings.by_value:
            is_unchanged = self._untouched(value, step.readings, original.kept) is not None
        else:
            is_unchanged = self._rewrite(value, original.rewritten) == original.rewritten
            is_unchanged = is_unchanged and self._reads_as(original.kept, value)
        return is_unchanged and _has_its_objects(original, value)

    def _untouched(self, value: object, readings: Readings, kept: str | None = None) -> str | None:
        """Returns the text to keep for a value that the handler has left alone, without walking that value."""
        _, snapshot, text, is_exact = readings.by_value.get((self, id(value)), (None, None, "", False))
        with suppress(Exception):  # some values cannot be compared
            # The texts do not show every change, such as that of a secret.
            if (
                snapshot
                and (is_exact if kept is None else text == kept)
                and self._converter.snapshot(value) == snapshot
            ):
                return text if value == self._converter.load(text) else None
        return None

    def _dump(self, value: object) -> str:
        marks = map(mark_of, containers(value).values()) if step.purpose == "sent" else ()
        partial = self._partial or any(mark.is_partial for mark in marks)
        try:
            text = self._converter.dump(value, partial)
        except JsonError:
            if step.purpose != "result" or (refused := self._converter.dump_refused(value, partial)) is None:
                raise
            text = refused
        check_limits(text)
        return text

    def _merge(self, change: _Change, texts: Sequence[tuple[JsonField, Original]]) -> str | None:
        """Returns a stored text with the changes of a value, or None if no such text reads as that value."""
        value, placed, first = change.value, change.placed, texts[0][1]
        if not (rewritten := self._rewrite(value, "")):
            return None
        new, tags, is_map = parse(rewritten), self._converter.tags, self._converter.is_map
        received = step.readings.received if step.readings else ()

        def is_equal() -> bool:
            return placed is not None and self._reads_as(placed.kept, value)

        merger = Merger(Write(value, new, step.holder, tags, change.rounded, received, is_map, is_equal))
        roots: dict[tuple[JsonField, str], Part] = {}  # a table's entry may have been read twice
        for field, original in texts:
            if (field, original.kept) not in roots:
                roots[field, original.kept] = field._root(original)
            stays = (
                functools.partial(step.readings.is_stored_elsewhere, original)
                if step.holder is not None and step.readings
                else None
            )
            merger.add(roots[field, original.kept], original.number, original.objects, stays)
        root = next(iter(roots.values()))
        is_moved = not placed and texts[0][0] is self and self._is_moved_collection(value, new, root.read)
        merged = merger.merged(root if placed or is_moved else None, change.source)
        if placed and change.is_stored and rewritten not in _CLEARED:
            self._check_losses(merger, change, is_related(root.read, new, tags))
        if merger.ambiguous is not None and change.is_stored:
            problem = "has stored members that the model reads as the same, and this write keeps only some of them"
            raise JsonError(merger.ambiguous, f"{problem}: declare them, or overwrite the list with writ.replace()")
        if (path := merger.overwritten()) is not None and step.purpose == "state":
            self._warn_of_overwriting(change.name, path)
        for tree in _candidates(merged, new):
            with suppress(ValueError):
                check_limits(text := render(tree))
                if self._reads_as(text, value):
                    return first.kept if tree == first.trees[0] and text == render(first.trees[0]) else text
        return None

    def _root(self, original: Original) -> Part:
        stored, read = original.trees
        return self._aligned(original.kept, stored, read) if original.hides else Part(stored, read, ())

    def _is_moved_collection(self, value: object, new: object, read: object) -> bool:
        """Reports whether a value is a list or map that may have been copied from another field."""
        if isinstance(new, dict) and isinstance(read, dict):
            is_map = isinstance(value, (dict, frozendict)) and self._converter.is_map(read.keys())
            return is_map and is_related(read, new, self._converter.tags)
        return new == read

    def _check_losses(self, merger: Merger, change: _Change, is_similar: bool) -> None:
        """Refuses to lose a key. Where a message has its place only by resemblance, the objects must be similar too."""
        is_guarded = change.placed is not None and any(change.placed.text == other.text for other in change.guarded)
        if (is_guarded or is_similar) and (path := merger.lost_key(only_to_similar=not is_guarded)):
            raise _loss(path)

    def check_dropped(self, original: Original, holder: object) -> None:
        """Refuses to lose the unknown keys of a text whose objects a state or table entry no longer has."""
        present = {key for part in all_containers(holder).values() for key in (id(part), mark_of(part).origin)}
        root = self._root(original)
        paths = (path for path, part in original.objects if present & {id(part), (original.number, path)})
        kept = set(filter(None, map(root.at, paths)))
        if path := next((path for part in root.hiding(kept) for path in part.own_unknown_keys()), None):
            raise _loss(path)

    def _unknown_key(self, originals: Iterable[Original], text: str) -> Path | None:
        """Returns a key that a new text would lose by replacing others. Clearing a field is no accident."""
        roots = (self._root(original) for original in originals if text not in _CLEARED)
        return next((path for root in roots for path in root.unknown_keys()), None)

    def _warn_of_overwriting(self, name: str, path: Path) -> None:
        if not self._has_warned:
            self._has_warned = True
            place = JsonError(path, "").within(name)
            problem = f"a new object has overwritten {place}, which the model had read as another value"
            warn(f"{problem}: to keep such values, or to overwrite them on purpose, use writ.replace(old, changes)")


def _is_value_of(original: Original, value: object) -> bool:
    return bool(original.objects) and original.objects[0][1] is innermost_model(value)


def _has_its_objects(original: Original, value: object) -> bool:
    """Reports whether no object in a value was exchanged for an equal one."""
    if len(original.objects) < 2:
        return True
    given = original.trees[0] if original.kept == original.text else parse(original.text)
    now = differing_objects(given, original.trees[1], value)
    return len(now) == len(original.objects) and all(a[1] is b[1] for a, b in zip(now, original.objects))


def _candidates(merged: object, new: object) -> Iterator[object]:
    yield merged
    yield completed(merged, new)  # a removed key may have implied others


def _loss(path: Path) -> JsonError:
    pattern = ".".join("*" if isinstance(key, int) else key[:64] for key in path)
    advice = "change its object in place or copy it with writ.replace(), declare the key, or remove it with"
    problem = "is stored, but the model does not know it, so this write would lose it"
    return JsonError(path, f"{problem}: {advice} writ.AsJson(removed_keys=[{pattern!r}])")
