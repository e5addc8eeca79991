"""Applies a handler's changes to a stored text. An object that was read keeps what the model does not show.

A write merges three trees: the stored one, the value as it was read, and the new value. Wherever the last two agree
within an object that was read, the first stays. Such an object is known by its identity or its mark, and never by its
content or position: a new bank account must not inherit "verified" from the one that it replaces. Refusing to change
a value with unknown keys would instead fail commands during every rolling restart that adds a key.
"""

import enum
import functools
from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Set
from typing import Literal, NamedTuple, cast

from ._jsonpairs import Pairing, Tags, has_other_id, ids, is_other_variant, is_related
from ._jsonparts import Part
from ._jsontext import CONTAINERS, ROUNDED, JsonError, Path, numbers, render
from ._marks import mark_of
from ._values import all_containers, innermost_model, is_named_tuple, members, parts, shape, unwrapped

Source = Literal["handler", "message", "replace"]
"""Who has given a field its value: a handler's own code, the sender of a message, or a call of replace()."""

Tree = dict[str, object] | list[object]

Stays = Callable[[object], bool]
"""Reports whether an object remains stored in another state or table entry."""

_KEEP_DIGITS = ". To keep the stored digits, change its object in place, or copy it with writ.replace()"


class Keeps(enum.IntEnum):
    """What a value keeps of the stored one in its place."""

    NOTHING = 0
    UNSEEN = 1  # unknown keys and digits
    ALL = 2  # also omitted keys, and values that were read as others


class Write(NamedTuple):
    """What is known about a write."""

    value: object
    tree: object
    holder: object  # the state or table entry with the value
    tags: Tags
    rounded: Container[float]
    received: Container[int]  # the ids of what came with messages
    is_map: Callable[[Set[str]], bool]  # tells a dict from a TypedDict by its keys
    is_equal: Callable[[], bool]  # to the whole value that was stored in the field


class _Scope(NamedTuple):
    """The surroundings of a value."""

    keeps: Keeps  # for a scalar, a list or a map
    old: object = None  # the trees that directly contain the old and the new value
    new: object = None
    is_certain: bool = True  # nothing around it has its place only by resemblance
    is_named: bool = False  # it was given to replace()


_NEW = _Scope(Keeps.NOTHING)
_ROOTS = {"handler": _Scope(Keeps.ALL), "message": _NEW, "replace": _Scope(Keeps.UNSEEN, is_named=True)}


class _Origin(NamedTuple):
    part: Part | None  # None for a default
    value: object
    stays: Stays | None


class Merger:
    """Builds the tree to store, and finds out what that loses."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._origins: dict[object, _Origin] = {}  # by an object's id, and by its label
        self._shared: set[int] = set()  # the objects that reading has put in several places
        self._duplicates: set[int] = set()  # the changed copies that stand beside an unchanged one
        self._roots: list[Part] = []
        self._used: set[Part] = set()
        self._replaced: list[Part] = []  # with all that they contain
        self._displaced: dict[Part, bool] = {}  # only their own keys are lost; True if the new object resembles them
        self._overwritten: list[Path] = []
        self.ambiguous: Path | None = None
        """A list that has lost some of the members that read as one, so that it is unknown which ones remain."""
        self._id_counts: dict[tuple[int, bool], Counter[tuple[str, str]]] = {}

    def add(self, root: Part, reading: int, objects: Iterable[tuple[Path, object]], stays: Stays | None = None) -> None:
        """Makes the objects of a reading known, so that they keep their stored parts wherever they are now."""
        self._roots.append(root)
        for path, value in objects:
            if part := root.at(path):
                part.family = shape(value.__class__)[0]
            origin = _Origin(part, value, stays)
            self._origins.setdefault((reading, path), origin)
            if self._origins.setdefault(id(value), origin).part is not part:
                self._shared.add(id(value))

    def merged(self, old: Part | None, source: Source = "handler") -> object:
        """Returns the tree to store in the place of old."""
        return self._merge(old, self._write.tree, self._write.value, (), _ROOTS[source])

    def lost_key(self, only_to_similar: bool = False) -> Path | None:
        """Returns an unknown key of an object that was replaced, and not only removed or moved."""
        displaced = [part for part, is_similar in self._displaced.items() if is_similar or not only_to_similar]
        lost = [part for part in displaced if part not in self._used and part not in self._moved_out]
        lost += () if only_to_similar else self._dropped()
        return next((path for part in lost for path in part.own_unknown_keys()), None)

    def overwritten(self) -> Path | None:
        """Returns the place of a value that was read as another, and that a new object has overwritten."""
        return next(iter([*self._overwritten, *(part.path for part in self._dropped() if part.is_misread())]), None)

    def _dropped(self) -> Iterator[Part]:
        replaced = [part for part in self._replaced if part.hides and part not in self._used]
        kept = self._used | self._moved_out if replaced else ()
        return (inner for part in replaced for inner in part.hiding(kept))

    @functools.cached_property
    def _inside(self) -> Container[int]:
        return all_containers(self._write.value)

    @functools.cached_property
    def _outside(self) -> Container[int]:
        return all_containers(self._write.holder, except_in=self._write.value)

    @functools.cached_property
    def _moved_out(self) -> set[Part]:
        """The parts whose objects are now in another field."""
        return {part for part, value, _ in self._origins.values() if part and id(value) in self._outside}

    @functools.cached_property
    def _is_equal(self) -> bool:
        return self._write.is_equal()

    @functools.cached_property
    def _has_equal_text(self) -> bool:
        """Is like _is_equal, but does not ask the model. That is enough if only spellings are at stake."""
        return self._roots[0].read == self._write.tree

    @functools.cached_property
    def _any_hides(self) -> bool:
        return any(root.hides for root in self._roots)

    @functools.cached_property
    def _reads(self) -> list[object]:
        return [root.read for root in self._roots]

    def _merge(self, old: Part | None, new: object, value: object, path: Path, scope: _Scope) -> object:
        """Returns the tree for a value whose own tree is new, and which has taken the place of old."""
        if isinstance(new, CONTAINERS):
            value = innermost_model(value)
            if (origin := self._origin(new, value)) and origin is old and _is_untouched(origin, new, value, scope):
                return origin.stored
            return self._container(old, origin, new, value, path, scope)
        if old and new == old.read:
            if scope.keeps == Keeps.ALL or scope.keeps == Keeps.UNSEEN and not old.is_misread():
                return old.stored
        if old and isinstance(old.read, CONTAINERS):
            self._replaced += [] if new is None else [old]
        elif old:
            self._overwrite(old, scope)
        if self._write.rounded and any(number in self._write.rounded for _, number in numbers(new)):
            raise JsonError(path, ROUNDED + (_KEEP_DIGITS if old and new == old.read else ""))
        return new

    def _overwrite(self, old: Part, scope: _Scope) -> None:
        if scope.keeps < Keeps.ALL and not scope.is_named and old.is_misread():
            self._overwritten.append(old.path)

    def _container(
        self, old: Part | None, origin: Part | None, new: Tree, value: object, path: Path, outer: _Scope
    ) -> object:
        part, scope = origin, _NEW
        if origin:
            scope = self._scope_of_origin(origin, new, value, outer)
        elif old and old.stored != old.read and self._may_succeed(old, new, value):
            part, scope = old, self._scope_of_successor(old, new, value, outer)
        if old and part is not old:
            self._replaced.append(old)
        if part and scope.keeps > Keeps.NOTHING:
            self._used.add(part)
        if part and type(part.stored) is not type(new):  # reading has made it from something else
            if scope.keeps == Keeps.ALL and new == part.read:
                return part.stored
            self._overwrite(part, scope)
            part = None
        if part and not self._any_hides and part.stored == new:
            return new  # equal objects may differ in their order
        if isinstance(new, dict):
            return self._object(part, new, value, path, scope)
        return self._list(part, new, value, path, scope)

    def _origin(self, new: object, value: object) -> Part | None:
        """Returns the part that was read as a value, or as the object of which that is a marked copy."""
        origin = self._origins.get(id(value)) or self._origins.get(mark_of(value).origin)
        if not (origin and (part := origin.part)) or id(origin.value) in self._shared:
            return None
        if new != part.read and is_other_variant(part.read, new, self._write.tags):
            return None
        if origin.value is value:
            return part
        is_beside = id(value) in self._duplicates or id(origin.value) in self._inside
        is_beside = is_beside or id(origin.value) in self._outside
        is_beside = is_beside or origin.stays is not None and origin.stays(origin.value)
        return None if is_beside or has_other_id(part.read, new) else part

    def _note_duplicates(self, new: Tree, values: Mapping[str | int, object]) -> None:
        """Finds the changed copies in a list or map that also has an unchanged one, which stands for the original."""
        unchanged: set[Part] = set()
        changed: dict[int, Part] = {}
        for key, item in members(new, new).items() if self._any_hides else ():
            is_other = isinstance(item, dict) and id(value := innermost_model(values.get(key))) not in self._origins
            if is_other and (part := self._origin(item, value)):
                if item == part.read and not mark_of(value).named:
                    unchanged.add(part)
                else:
                    changed[id(value)] = part
        self._duplicates.update(key for key, part in changed.items() if part in unchanged)

    def _may_succeed(self, old: Part, new: object, value: object) -> bool:
        """Reports whether a new container has the sort of the one in its place, so that their parts correspond."""
        if is_other_variant(old.read, new, self._write.tags) or has_other_id(old.read, new):
            return False
        return not (isinstance(new, dict) and old.family and value is not None) or old.family is _family(value)

    def _is_collection(self, old: Part, value: object) -> bool:
        """Reports whether a value is a list or map that the handler has made, and not an object."""
        if id(value) in self._write.received or id(value := unwrapped(value)) in self._write.received:
            return False
        if isinstance(old.read, dict):
            return isinstance(value, Mapping) and self._write.is_map(old.read.keys())
        return not is_named_tuple(value)

    def _scope_of_origin(self, origin: Part, new: object, value: object, outer: _Scope) -> _Scope:
        is_named = outer.is_named or unwrapped(value) is not value and bool(mark_of(value).named)
        if is_named and self._is_collection(origin, value):
            return _Scope(Keeps.UNSEEN, origin.read, new, is_named=True)
        if unwrapped(value) is not value and id(unwrapped(value)) in self._write.received:
            return _Scope(Keeps.NOTHING, origin.read, new)
        return _Scope(Keeps.ALL, origin.read, new)

    def _scope_of_successor(self, old: Part, new: object, value: object, outer: _Scope) -> _Scope:
        """Decides what a container keeps that was not read, but has the place of one that was."""
        is_element, keeps = isinstance(outer.new, list), Keeps.NOTHING
        if (value is None or id(value) in self._shared) and new == old.read:  # nothing tells where it comes from
            keeps = outer.keeps
        elif self._is_collection(old, value) and (not old.own_unknown_keys() or self._resembles(old, new)):
            keeps = min(outer.keeps, Keeps.UNSEEN) if is_element and _is_rewritten(old.read, new) else outer.keeps
        is_twin = self._has_same_id(old, new, outer)
        if keeps == Keeps.NOTHING and (is_twin or (self._is_equal if old.hides else self._has_equal_text)):
            keeps = Keeps.UNSEEN
        if keeps == Keeps.NOTHING and old.hides and isinstance(new, dict):
            self._displace(old, new)
        return _Scope(keeps, old.read, new, is_twin or outer.is_certain and not is_element, outer.is_named)

    def _displace(self, old: Part, new: dict[str, object]) -> None:
        is_similar = self._resembles(old, new)
        if old.own_unknown_keys():
            self._displaced[old] = is_similar
        if not is_similar:  # a changed copy has removed the keys that it lacks
            self._replaced += [part for key, part in old.parts.items() if key not in new]

    def _resembles(self, old: Part, new: object) -> bool:
        read = old.read
        if isinstance(read, dict) and isinstance(new, dict) and not old.own_unknown_keys():
            # It may be a map that has lost most of its entries.
            if not (read := {key: item for key, item in read.items() if key in new}):
                return True
        return is_related(read, new, self._write.tags)

    def _has_same_id(self, old: Part, new: object, scope: _Scope) -> bool:
        """Reports whether two objects have an id that none beside them has. Without certainty, none may have it."""
        trees = (scope.old, scope.new) if scope.is_certain else (self._reads, self._write.tree)
        stored = old.stored if isinstance(old.stored, dict) else {}
        shared = [(key, text) for key, text in ids(new) & ids(old.read) if key in stored]
        return any(all(self._count_ids(tree, not scope.is_certain)[id] <= 1 for tree in trees) for id in shared)

    def _count_ids(self, tree: object, at_any_depth: bool) -> Counter[tuple[str, str]]:
        if (key := (id(tree), at_any_depth)) not in self._id_counts:
            inner = all_containers(tree).values() if at_any_depth else members(tree, tree).values()
            self._id_counts[key] = Counter(found for item in inner for found in ids(item))
        return self._id_counts[key]

    def _object(self, part: Part | None, new: dict[str, object], value: object, path: Path, scope: _Scope) -> object:
        values = members(value, new)
        if not (part and isinstance(part.stored, dict) and isinstance(part.read, dict)):
            return {key: self._merge(None, item, values.get(key), (*path, key), _NEW) for key, item in new.items()}
        stored, read, named, merged = part.stored, part.read, _named_keys(value, values), {}
        if part.hides and self._is_collection(part, value):
            self._note_duplicates(new, values)
        for key, item in new.items():
            inner = _named(scope) if key in named else scope
            if key in named and key in read and item == read[key] and not isinstance(item, CONTAINERS):
                merged[key] = item
            elif key in stored or inner.keeps < Keeps.ALL or not self._is_default(read, key, item, values.get(key)):
                merged[key] = self._merge(part.parts.get(key), item, values.get(key), (*path, key), inner)
        for gone in part.parts.keys() - new.keys() if part.hides and not isinstance(value, Mapping) else ():
            self._overwrite(part.parts[gone], scope)
        if scope.keeps == Keeps.NOTHING:
            return merged
        merged |= {key: item for key, item in stored.items() if key not in read and key not in new}
        usual_order = [key for key in read if key in new] + [key for key in new if key not in read]
        if isinstance(value, Mapping) and list(new) != usual_order:
            return merged
        return {key: merged[key] for key in (*stored, *merged) if key in merged}

    def _is_default(self, read: dict[str, object], key: str, new: object, value: object) -> bool:
        """Reports whether an omitted key still has the value that reading has given it."""
        return key in read and render(new) == render(read[key]) and not self._is_built(new, value)

    def _is_built(self, tree: object, value: object) -> bool:
        """Reports whether a value has a new object, or a list from a message."""
        if value is None or not isinstance(tree, CONTAINERS):
            return False
        if id(value := innermost_model(value)) not in self._origins and mark_of(value).origin not in self._origins:
            if not self._is_collection(Part(None, tree, ()), value):
                return True
        values = members(value, tree)
        inner = (self._is_built(item, values.get(key)) for key, item in members(tree, tree).items())
        return bool(mark_of(value).named) or any(inner)

    def _list(self, part: Part | None, new: list[object], value: object, path: Path, scope: _Scope) -> object:
        values = {index: innermost_model(item) for index, item in members(value, new).items()}
        self._note_duplicates(new, values)
        if not (part and isinstance(part.read, list)) or part.stored == part.read:
            return [self._merge(None, item, values.get(i), (*path, i), _NEW) for i, item in enumerate(new)]
        origins = [
            self._origin(item, values.get(i)) if isinstance(item, CONTAINERS) else None for i, item in enumerate(new)
        ]
        olds, named, merged = self._places(part, part.read, new, origins, scope), _named_keys(value, values), []
        for i, (item, origin) in enumerate(zip(new, origins)):
            if i in named:
                is_as_read = not isinstance(item, CONTAINERS) and i < len(part.read) and item == part.read[i]
                merged.append(
                    item if is_as_read else self._merge(olds.get(i), item, values[i], (*path, i), _named(scope))
                )
            elif not origin:
                merged.append(self._merge(olds.get(i), item, values.get(i), (*path, i), scope))
            elif _is_untouched(origin, item, values[i], scope):
                merged.append(origin.stored)
            else:
                merged.append(self._container(None, origin, cast(Tree, item), values[i], (*path, i), scope))
        is_needed = scope.keeps == Keeps.UNSEEN and any(any(inner.unknown_keys()) for inner in part.shadowed)
        if part.skipped and new == part.read and (scope.keeps == Keeps.ALL or is_needed):
            for index, item in part.skipped.items():
                merged.insert(index, item)
        elif new:  # the skipped elements are dropped, or a list whose elements expire would grow forever
            self._replaced += [inner for inner in part.shadowed if any(inner.unknown_keys())]
        return merged

    def _places(
        self, part: Part, read: list[object], new: list[object], origins: list[Part | None], scope: _Scope
    ) -> dict[int, Part | None]:
        """Returns the stored elements whose places the new ones have. It notes those that were replaced."""
        if not (left := [index for index, origin in enumerate(origins) if not origin]):
            return {}
        indexes = {inner: index for index, inner in part.parts.items() if isinstance(index, int)}
        known = {index: indexes.get(origin, -1) for index, origin in enumerate(origins) if origin}
        taken = set(known.values())
        if len(read) == len(new) and part.hides and self._is_equal:
            known |= {index: index for index in left if index not in taken}
        pairing = Pairing(read, new, known, self._write.tags, is_exact=part.hides)
        if not part.hides:
            return {index: part.parts[pairing.pairs[index]] for index in left if index in pairing.pairs}
        may_warn = scope.keeps < Keeps.ALL and not scope.is_named
        at_risk = {i for inner, i in indexes.items() if inner.hides and (may_warn or isinstance(read[i], CONTAINERS))}
        self._replaced += [part.parts[index] for index in pairing.replaced(at_risk.__contains__)]
        doubtful = _doubtful(part, set(pairing.pairs.values())) if scope.keeps == Keeps.ALL else set()
        if any(part.parts[old].is_misread() for old in doubtful):
            self.ambiguous = part.path
        return {index: part.parts.get(old) for index, old in pairing.pairs.items() if old not in doubtful}


def _family(value: object) -> object:
    return shape(value.__class__)[0]


def _named_keys(value: object, keys: Iterable[str | int]) -> set[str | int]:
    """Returns those keys or indexes of a value's members that replace() has given."""
    if not (named := mark_of(value).named) or unwrapped(value) is not value:
        return set()
    names = getattr(value, "_fields") if is_named_tuple(value) else parts(value)
    return {key for key, name in zip(keys, names) if name in named}


def _named(scope: _Scope) -> _Scope:
    return scope._replace(keeps=min(scope.keeps, Keeps.UNSEEN), is_named=True)


def _is_untouched(origin: Part, new: object, value: object, scope: _Scope) -> bool:
    """Reports whether an object of scalars is as it was read, and hides nothing. Most in a long list are."""
    if (
        origin.hides
        or scope.is_named
        or new != origin.read
        or not (isinstance(new, dict) and isinstance(origin.read, dict))
    ):
        return False
    kinds = set(map(type, new.values()))
    return dict not in kinds and list not in kinds and list(new) == list(origin.read) and not mark_of(value).named


def _is_rewritten(old: object, new: object) -> bool:
    """Reports whether a list has both lost and gained elements. It may then be a tuple that stands for another."""
    if not (isinstance(old, list) and isinstance(new, list)):
        return False
    before, after = Counter(map(render, old)), Counter(map(render, new))
    return bool(before - after and after - before)


def _doubtful(part: Part, kept: Container[str | int]) -> set[str | int]:
    """Returns the scalars in a list that read as equal but are stored differently, if only some of them are kept."""
    equals: defaultdict[object, list[str | int]] = defaultdict(list)
    for index, inner in part.parts.items():
        if not isinstance(inner.read, CONTAINERS):
            equals[inner.read].append(index)
    reduced = (group for group in equals.values() if 0 < sum(index in kept for index in group) < len(group))
    return {index for group in reduced if len({render(part.parts[i].stored) for i in group}) > 1 for index in group}


def completed(tree: object, whole: object) -> object:
    """Returns a tree with the keys that only another has."""
    if isinstance(tree, dict) and isinstance(whole, dict):
        return {key: completed(tree.get(key, whole.get(key)), whole.get(key)) for key in (*tree, *whole)}
    if isinstance(tree, list) and isinstance(whole, list) and len(tree) == len(whole):
        return list(map(completed, tree, whole))
    return tree
