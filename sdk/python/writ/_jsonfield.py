"""Reads and writes a JSON field, and refuses a write that would lose something."""

import copy
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from ._classes import Default
from ._jsontext import JsonError, Loss, Path, check_limits, losses, numbers, owner, parse, render, with_generated
from ._jsontypes import converter
from ._values import containers, difference, non_finite

Use = Literal["stored", "received", "input"]
"""Why a message is read. Only a stored one keeps the keys that its model drops. A caller can correct its input."""

_CLEARED = (None, "null", "[]")
_ROUNDED = "is a number that would be rounded: write it as a string, or with fewer digits"

# Each key that may have been renamed costs another validation.
_MAX_RENAMED = 32


class Original(NamedTuple):
    """A stored text that differs from the text of its value."""

    text: str
    kept: str  # the same with the defaults that reading has generated
    rewritten: str
    lost_key: Path | None = None
    rounded: frozenset[float] = frozenset()


class Reading(NamedTuple):
    """A value that lacks something of the text from which it was read."""

    field: "JsonField"
    containers: dict[int, object]
    original: Original


class _Step(threading.local):
    """What the running handler has read, because it can move a value into another message."""

    lossy: list[Reading] | None = None
    storing = False  # the state or a table entry is being written, and not a reply or an event
    generated = False  # a default was filled in, so another run may have another result


step = _Step()


class JsonField:
    def __init__(self, hint: object, notes: list[object], default: Default | None, removed: Sequence[str]) -> None:
        self._hint, self._default = hint, default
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
        rewritten = self._rewrite(value, text)
        if rewritten == text:
            return value, None
        given, read = parse(text), parse(rewritten)
        completed = with_generated(given, read, self._converter.constants)
        kept = text if completed == given else render(completed)
        step.generated |= kept != text
        lost = list(losses(given, read))
        rounded = {loss.rounded: loss.path for loss in lost if loss.rounded is not None}
        if rounded and use == "input":
            raise JsonError(next(iter(rounded.values())), _ROUNDED)
        if use == "input":
            self._check_finite(value)
        lost_key = self._unknown_key(text, read, lost) if use == "stored" else None
        original = Original(text, kept, rewritten, lost_key, frozenset(rounded))
        if (lost_key or rounded) and step.lossy is not None:
            step.lossy.append(Reading(self, containers(value) if use == "stored" else {}, original))
        return value, original if use == "stored" else None

    def _rewrite(self, value: object, text: str) -> str:
        """Returns the text of a value that was just read. It may be a value that cannot be written."""
        rewritten = text
        with suppress(JsonError):
            rewritten = self._converter.draft(value)
            if rewritten != text:
                return self._converter.dump(value)
        return rewritten

    def _check_finite(self, value: object) -> None:
        """Refuses a float that the model has read from a string such as "NaN", and that it could not write."""
        for path in non_finite(value):
            try:
                return check_limits(self._converter.dump(value))
            except JsonError:
                raise JsonError(path, "must be a finite number") from None

    def _unknown_key(self, text: str, read: object, lost: list[Loss]) -> Path | None:
        """Returns the first dropped key that the model has not renamed, and that may not be removed."""
        renamed: set[tuple[str | int, ...]] = set()
        for loss in filter(self._must_keep, lost):
            names = [name for name, item in owner(read, loss.path).items() if item == loss.dropped]
            if (loss.path[-1], *names) in renamed:
                continue
            if not names or len(renamed) == _MAX_RENAMED or not self._is_renamed(text, loss, names):
                return loss.path
            renamed.add((loss.path[-1], *names))
        return None

    def _is_renamed(self, text: str, loss: Loss, names: list[str | int]) -> bool:
        """Reports whether a new key has its value from a dropped one. A default may only happen to be equal."""
        probe = parse(text)
        given = owner(probe, loss.path)
        if not (added := [name for name in names if name not in given]):
            return False
        given[loss.path[-1]] = "another value"
        try:
            read = owner(parse(self._converter.draft(self._converter.load(render(probe)))), loss.path)
        except Exception:  # the model has looked at the key
            return True
        return any(read.get(name, loss.dropped) != loss.dropped for name in added)

    def _must_keep(self, loss: Loss) -> bool:
        patterns = (pattern for pattern in self._removed if len(pattern) == len(loss.path))
        removed = any(all(part in ("*", str(key)) for part, key in zip(pattern, loss.path)) for pattern in patterns)
        return loss.rounded is None and not removed

    def write(self, value: object, original: Original | None, required: bool) -> str | None:
        """Returns a value's text, or None if the field stays unset."""
        if value is None and not original and self.absent() is None:
            return "null" if required and self._accepts("null") else None
        lossy = step.lossy or []
        own, ids = [original] if original else [], set(containers(value) if lossy else ())
        originals = own + [
            r.original for r in lossy if not ids.isdisjoint(r.containers) and r.field._hint == self._hint
        ]
        replaced = originals if step.storing or step.lossy is None else []
        for candidate in originals:
            if self._is_unchanged(value, candidate):
                check_keys([other for other in replaced if other.text != candidate.text], candidate.kept)
                return candidate.kept
        if value is None and self.absent() is None:
            return None
        text = self._converter.dump(value)
        check_limits(text)
        check_keys(replaced, text)
        if rounded := {number for read in (*originals, *(r.original for r in lossy)) for number in read.rounded}:
            for path, number in numbers(parse(text)):
                if number in rounded:
                    raise JsonError(path, _ROUNDED)
        return text

    def _is_unchanged(self, value: object, original: Original) -> bool:
        """Reports whether a value is still the one that was read."""
        if self._rewrite(value, original.rewritten) == original.rewritten:
            with suppress(JsonError):
                return difference(value, self._converter.load(original.kept)) is None
        return False


def check_keys(originals: Sequence[Original], text: str | None) -> None:
    """Raises JsonError if a new text replaces one with unknown keys. Clearing a field is no accident."""
    for path in (original.lost_key for original in originals):
        if path and text not in _CLEARED:
            pattern = ".".join("*" if isinstance(key, int) else key[:64] for key in path)
            advice = f"declare the key, or remove it with writ.AsJson(removed_keys=[{pattern!r}])"
            raise JsonError(path, f"is stored, but the model does not know it, so this write would lose it: {advice}")
