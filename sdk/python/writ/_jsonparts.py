"""Matches the parts of a stored text with what a model has read from them."""

from collections.abc import Callable, Container, Iterator

from ._jsonpairs import Pairing
from ._jsontext import CONTAINERS, Path, hides, is_rounded
from ._values import innermost_model, members

Rules = Callable[[dict[str, object], dict[str, object], Path], dict[str, object]]
"""Returns a stored object after the model's renames and removals. It also gets the object as read, and its path."""


class Part:
    """A place in a value, as it is stored and as it was read."""

    hides = False  # otherwise, reading has at most added keys and respelled scalars
    skipped: dict[int, object] = {}  # the stored elements that reading has left out
    shadowed: list[Part] = []  # those of them in whose place another element was read
    family: object = None  # the class of the value, if it is known
    _parts: dict[str | int, Part] | None = None

    def __init__(self, stored: object, read: object, path: Path) -> None:
        self.stored, self.read, self.path = stored, read, path

    @property
    def parts(self) -> dict[str | int, Part]:
        """The parts in it, by their keys or indexes as read. Most are never needed, so they are made late."""
        if self._parts is None:
            stored, read, path = self.stored, self.read, self.path
            if isinstance(stored, dict) and isinstance(read, dict):
                self._parts = {key: Part(item, read[key], (*path, key)) for key, item in stored.items() if key in read}
            elif isinstance(stored, list) and isinstance(read, list):
                self._parts = {i: Part(item, read[i], (*path, i)) for i, item in enumerate(stored)}
            else:
                self._parts = {}
        return self._parts

    def at(self, path: Path) -> Part | None:
        part = self
        for key in path:
            if (inner := part.parts.get(key)) is None:
                return None
            part = inner
        return part

    def own_unknown_keys(self) -> list[Path]:
        if self.hides and isinstance(self.stored, dict) and isinstance(self.read, dict):
            return [(*self.path, key) for key in self.stored if key not in self.read]
        return []

    def unknown_keys(self) -> Iterator[Path]:
        return (path for part in self.hiding() for path in part.own_unknown_keys())

    def is_misread(self) -> bool:
        """Reports whether it is a value that the model has read as another, such as an unknown member of an enum."""
        is_container = isinstance(self.read, CONTAINERS) and isinstance(self.stored, type(self.read))
        return self.hides and not is_container and not is_rounded(self.stored, self.read)

    def hiding(self, except_in: Container[Part] = ()) -> Iterator[Part]:
        """Yields itself and the parts within it that hide something."""
        if self.hides and self not in except_in:
            yield self
            for part in (*self.parts.values(), *self.shadowed):
                yield from part.hiding(except_in)


def aligned(stored: object, read: object, rules: Rules, path: Path = ()) -> Part:
    """Matches the parts of a stored tree with what reading has made of them."""
    part = Part(stored, read, path)
    if stored == read or not hides(stored, read):
        return part
    part.hides = True
    if isinstance(stored, dict) and isinstance(read, dict):
        part.stored = kept = rules(stored, read, path)
        part._parts = {key: aligned(kept[key], item, rules, (*path, key)) for key, item in read.items() if key in kept}
    elif isinstance(stored, list) and isinstance(read, list):
        sources = _sources(stored, read)
        part._parts = {i: aligned(stored[old], read[i], rules, (*path, i)) for i, old in sorted(sources.items())}
        part.skipped = {index: stored[index] for index in sorted(set(range(len(stored))) - set(sources.values()))}
        part.shadowed = [aligned(stored[i], read[i], rules, (*path, i)) for i in part.skipped if i < len(read)]
    return part


def _sources(stored: list[object], read: list[object]) -> dict[int, int]:
    """Returns the index of the stored element by that of the read one. A model may sort or filter a list."""
    alike = len(stored) == len(read)
    agreed = {i: i for i, pair in enumerate(zip(stored, read)) if alike and _agrees(*pair)}
    if len(agreed) == len(read):
        return agreed
    known = {key for item in read if isinstance(item, dict) for key in item}
    views = [_without_others(item, known) for item in stored]
    pairs = Pairing(views, read, agreed, (), is_reading=True).pairs
    olds = sorted(set(range(len(stored))) - set(pairs.values()))
    news = [index for index in range(len(read)) if index not in pairs]
    return pairs | dict(zip(news, olds)) if len(olds) == len(news) else pairs


def _agrees(stored: object, read: object) -> bool:
    if isinstance(stored, dict) and isinstance(read, dict):
        return all(_agrees(item, read[key]) for key, item in stored.items() if key in read)
    if isinstance(stored, list) and isinstance(read, list):
        return len(stored) == len(read) and all(map(_agrees, stored, read))
    return stored == read or not hides(stored, read)


def _without_others(stored: object, known: Container[str]) -> object:
    """Returns an element without the keys that no read element has."""
    if not isinstance(stored, dict):
        return stored
    return {key: item for key, item in stored.items() if key in known}


def differing_objects(stored: object, read: object, value: object) -> list[tuple[Path, object]]:
    """Returns the objects in a value whose stored text differs from their own, and those directly in them."""
    found: list[tuple[Path, object]] = []

    def visit(stored: object, read: object, value: object, path: Path) -> None:
        if value is None or type(value) is tuple and not value:
            return
        found.append((path, value := innermost_model(value)))
        values = None
        for key, inner in read.items() if isinstance(read, dict) else enumerate(read) if isinstance(read, list) else ():
            if isinstance(inner, CONTAINERS):
                if values is None:
                    if stored == read:
                        return
                    values = members(value, read)
                visit(_get(stored, key), inner, values.get(key), (*path, key))

    if isinstance(read, CONTAINERS):
        visit(stored, read, value, ())
    return found


def _get(tree: object, key: str | int) -> object:
    if isinstance(tree, list):
        return tree[key] if isinstance(key, int) and key < len(tree) else None
    return tree.get(key) if isinstance(tree, dict) else None
