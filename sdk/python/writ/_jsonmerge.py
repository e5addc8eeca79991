"""Applies a handler's changes to a stored text, so that whatever the model does not know stays."""

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from dataclasses import dataclass, field

from ._jsonpairs import Pairing, Tags, is_other_variant, is_related
from ._jsontext import ROUNDED, JsonError, Path, numbers, render
from ._values import mark_of, members, shape

Rules = Callable[[dict[str, object], dict[str, object], Path], dict[str, object]]
"""Returns a stored object after the model's renames and removals. It also gets the object as read, and its path."""


@dataclass(eq=False)
class Part:
    """A place in a value, as it is stored and as it was read."""

    stored: object
    read: object
    path: Path
    parts: dict[str | int, "Part"] = field(default_factory=dict)  # only if the two differ
    skipped: dict[int, object] = field(default_factory=dict)  # the stored elements that reading has left out
    shadowed: list["Part"] = field(default_factory=list)  # those of them in whose place another element was read
    family: object = None  # the class of the value, if it is known

    def own_unknown_keys(self) -> list[Path]:
        if isinstance(self.stored, dict) and isinstance(self.read, dict):
            return [(*self.path, key) for key in self.stored if key not in self.read]
        return []

    def unknown_keys(self) -> Iterator[Path]:
        yield from self.own_unknown_keys()
        for part in (*self.parts.values(), *self.shadowed):
            yield from part.unknown_keys()

    def at(self, path: Path) -> "Part | None":
        part = self.parts.get(path[0]) if path else self
        return part.at(path[1:]) if path and part else part


def aligned(stored: object, read: object, rules: Rules, path: Path = ()) -> Part:
    """Matches the parts of a stored tree with what reading has made of them."""
    part = Part(stored, read, path)
    if stored == read:
        return part
    if isinstance(stored, dict) and isinstance(read, dict):
        part.stored = kept = rules(stored, read, path)
        part.parts = {key: aligned(kept[key], item, rules, (*path, key)) for key, item in read.items() if key in kept}
    elif isinstance(stored, list) and isinstance(read, list):
        sources = _sources(stored, read)
        part.parts = {new: aligned(stored[old], read[new], rules, (*path, new)) for new, old in sorted(sources.items())}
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
    pairs = Pairing(views, read, agreed, ()).pairs
    olds = sorted(set(range(len(stored))) - set(pairs.values()))
    news = [index for index in range(len(read)) if index not in pairs]
    return pairs | dict(zip(news, olds)) if len(olds) == len(news) else pairs


def _agrees(stored: object, read: object) -> bool:
    if isinstance(stored, dict) and isinstance(read, dict):
        return all(_agrees(item, read[key]) for key, item in stored.items() if key in read)
    if isinstance(stored, list) and isinstance(read, list):
        return len(stored) == len(read) and all(map(_agrees, stored, read))
    return stored == read


def _without_others(stored: object, known: Container[str]) -> object:
    """Returns an element without the keys that no read element has."""
    if not isinstance(stored, dict):
        return stored
    return {key: item for key, item in stored.items() if key in known}


class Merger:
    """Builds the tree to store. It has the stored parts wherever the new value agrees with the one that was read."""

    def __init__(self, tags: Tags, rounded: Container[float]) -> None:
        self._tags, self._rounded = tags, rounded
        self._origins: dict[object, Part] = {}  # by an object's id, and by the mark that a model passes to its copies
        self._used: set[Part] = set()
        self._replaced: list[Part] = []

    def add(self, root: Part, text: str, objects: Iterable[tuple[Path, object]]) -> None:
        """Makes the objects of a reading known, so that they keep their stored parts wherever they are now."""
        for path, value in objects:
            if part := root.at(path):
                part.family = shape(value.__class__)[0]
                self._origins[id(value)] = self._origins[text, path] = part

    def lost_key(self) -> Path | None:
        """Returns an unknown key of an object that was replaced, and not only removed or moved."""
        return next((path for part in self._replaced for path in self._lost_keys(part)), None)

    def _lost_keys(self, part: Part) -> Iterator[Path]:
        if part not in self._used:
            yield from part.own_unknown_keys()
            for inner in (*part.parts.values(), *part.shadowed):
                yield from self._lost_keys(inner)

    def merge(self, old: Part | None, new: object, value: object, path: Path = ()) -> object:
        """Returns the tree for a value whose own tree is new, and which has taken the place of old."""
        part = self._source(old, new, value)
        if old and part is not old and new is not None:
            self._replaced.append(old)
        if part:
            self._used.add(part)
            has_parts = isinstance(new, (dict, list)) and type(part.stored) is type(new) and part.stored != part.read
            if not has_parts and new == part.read:
                return new if part.stored == new else part.stored  # equal objects may differ in their order
            part = part if has_parts else None
        if isinstance(new, dict):
            return self._object(part, new, value, path)
        if isinstance(new, list):
            return self._list(part, new, value, path)
        if self._rounded and any(number in self._rounded for _, number in numbers(new)):
            raise JsonError(path, ROUNDED)
        return new

    def _origin(self, value: object) -> Part | None:
        return self._origins.get(id(value)) or self._origins.get(mark_of(value))

    def _source(self, old: Part | None, new: object, value: object) -> Part | None:
        """Returns the part of which a value is a later version."""
        if origin := self._origin(value):
            return None if is_other_variant(origin.read, new, self._tags) else origin
        if not old:
            return None
        if isinstance(new, dict) and old.family and value is not None and old.family is not shape(value.__class__)[0]:
            return None
        read = old.read
        if isinstance(read, dict) and isinstance(new, dict) and not old.own_unknown_keys():
            # It has no unknown keys of its own, and may be a map that has lost most of its entries.
            if not (read := {key: item for key, item in read.items() if key in new}):
                return old
        return old if is_related(read, new, self._tags) else None

    def _object(self, part: Part | None, new: dict[str, object], value: object, path: Path) -> dict[str, object]:
        values = members(value, new)
        if not (part and isinstance(part.stored, dict) and isinstance(part.read, dict)):
            return {key: self.merge(None, item, values.get(key), (*path, key)) for key, item in new.items()}
        stored, read = part.stored, part.read
        merged = {
            key: self.merge(part.parts.get(key), item, values.get(key), (*path, key))
            for key, item in new.items()
            if key in stored or key not in read or render(item) != render(read[key])  # a default stays implied
        }
        merged |= {key: item for key, item in stored.items() if key not in read and key not in new}
        usual_order = [key for key in read if key in new] + [key for key in new if key not in read]
        if isinstance(value, Mapping) and list(new) != usual_order:
            return merged
        return {key: merged[key] for key in (*stored, *merged) if key in merged}

    def _list(self, part: Part | None, new: list[object], value: object, path: Path) -> list[object]:
        values = members(value, new)
        if not (part and isinstance(part.read, list)):
            return [self.merge(None, item, values.get(index), (*path, index)) for index, item in enumerate(new)]
        indexes = {inner: index for index, inner in part.parts.items() if isinstance(index, int)}
        origins = {index: self._origin(values.get(index)) for index in range(len(new))}
        known = {index: indexes.get(origin, -1) for index, origin in origins.items() if origin}
        pairing = Pairing(part.read, new, known, self._tags)
        at_risk = {index for index, inner in part.parts.items() if any(inner.unknown_keys())}
        self._replaced += [part.parts[index] for index in pairing.replaced(at_risk.__contains__)]
        doubtful = _doubtful(part, set(pairing.pairs.values()))
        olds = {index: part.parts.get(old) for index, old in pairing.pairs.items() if old not in doubtful}
        merged = [self.merge(olds.get(i), item, values.get(i), (*path, i)) for i, item in enumerate(new)]
        if new == part.read:
            for index, item in part.skipped.items():
                merged.insert(index, item)
        elif new:  # the skipped elements are dropped, or a list whose elements expire would grow forever
            self._replaced += part.shadowed
        return merged


def _doubtful(part: Part, kept: Container[str | int]) -> set[str | int]:
    """Returns the scalars in a list that read as equal but are stored differently, if only some of them are kept."""
    equals: defaultdict[object, list[str | int]] = defaultdict(list)
    for index, inner in part.parts.items():
        if not isinstance(inner.read, (dict, list)):
            equals[inner.read].append(index)
    reduced = (group for group in equals.values() if any(index not in kept for index in group))
    return {index for group in reduced if len({render(part.parts[i].stored) for i in group}) > 1 for index in group}


def completed(tree: object, whole: object) -> object:
    """Returns a tree with the keys that only another has."""
    if isinstance(tree, dict) and isinstance(whole, dict):
        return {key: completed(tree.get(key, whole.get(key)), whole.get(key)) for key in (*tree, *whole)}
    if isinstance(tree, list) and isinstance(whole, list) and len(tree) == len(whole):
        return list(map(completed, tree, whole))
    return tree


def differing_objects(stored: object, read: object, value: object, path: Path = ()) -> Iterator[tuple[Path, object]]:
    """Yields the objects in a value whose stored text differs from their own, and those directly in them."""
    if value is None or not isinstance(read, (dict, list)) or type(value) is tuple and not value:
        return
    yield path, value
    if stored != read:
        values = members(value, read)
        for key, inner in read.items() if isinstance(read, dict) else enumerate(read):
            if isinstance(inner, (dict, list)):
                yield from differing_objects(_get(stored, key), inner, values.get(key), (*path, key))


def _get(tree: object, key: str | int) -> object:
    if isinstance(tree, list):
        return tree[key] if isinstance(key, int) and key < len(tree) else None
    return tree.get(key) if isinstance(tree, dict) else None
