"""Reads and writes a JSON field, and refuses a write that would lose something."""

import copy
import threading
from collections.abc import Sequence
from contextlib import suppress
from typing import Literal, NamedTuple

from ._classes import Default
from ._jsontext import JsonError, Loss, Path, check_limits, losses, numbers, parse, render, with_defaults
from ._jsontypes import converter
from ._values import containers, difference

Use = Literal["stored", "received", "input"]
"""Why a message is read. Only a stored one keeps the keys that its model drops. A caller can correct its input."""

_CLEARED = (None, "null", "[]")
_ROUNDED = "is a number that would be rounded: write it as a string, or with fewer digits"


class Original(NamedTuple):
    """A stored text that differs from the text of its value."""

    text: str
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
        step.generated |= with_defaults(given, read) != given
        lost = list(losses(given, read))
        rounded = {loss.rounded: loss.path for loss in lost if loss.rounded is not None}
        if rounded and use == "input":
            raise JsonError(next(iter(rounded.values())), _ROUNDED)
        lost_key = next((loss.path for loss in lost if use == "stored" and self._must_keep(loss)), None)
        original = Original(text, rewritten, lost_key, frozenset(rounded))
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
            if text := self._unchanged(value, candidate):
                check_keys([other for other in replaced if other.text != candidate.text], text)
                return text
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

    def _unchanged(self, value: object, original: Original) -> str | None:
        """Returns the text to keep, if a value is still the one that was read."""
        if self._rewrite(value, original.rewritten) == original.rewritten:
            text = kept_text(original)
            with suppress(JsonError):
                if difference(value, self._converter.load(text)) is None:
                    return text
        return None


def kept_text(original: Original) -> str:
    """Returns the stored text, with the defaults that reading has generated."""
    given = parse(original.text)
    completed = with_defaults(given, parse(original.rewritten))
    return original.text if completed == given else render(completed)


def check_keys(originals: Sequence[Original], text: str | None) -> None:
    """Raises JsonError if a new text replaces one with unknown keys. Clearing a field is no accident."""
    for path in (original.lost_key for original in originals):
        if path and text not in _CLEARED:
            pattern = ".".join("*" if isinstance(key, int) else key[:64] for key in path)
            advice = f"declare the key, or remove it with writ.AsJson(removed_keys=[{pattern!r}])"
            raise JsonError(path, f"is stored, but the model does not know it, so this write would lose it: {advice}")
