"""What an app can declare about a field besides its type and number, and the message without fields."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

_SKIP = "__writ_skip_revalidation__"


@dataclass
class Empty:
    """A message without fields, for a reply that says nothing."""

    proto_name = "google.protobuf.Empty"


class Required:
    """Refuses a command or query without the field, as in Annotated[Decimal, 1, writ.Required]. Zero is a value."""


class AsJson:
    """Stores a field as JSON, as in Annotated[ChatCompletion | None, 1, writ.AsJson].

    The type is any that pydantic can serialize. Without pydantic, it consists of dict, list and JSON's scalars.

    A write keeps the stored keys that the type does not know. To drop such keys, name them as in
    `AsJson(removed_keys=["fax", "lines.*.note"])`, where `*` stands for any index or key.

    With `partial=True`, a model is sent with only the fields that were set, as a PATCH needs. Otherwise it also has
    the values from a `default_factory`.
    """

    def __init__(self, *, removed_keys: Sequence[str] = (), partial: bool = False) -> None:
        self._removed_keys = _listed(removed_keys)
        self._partial = partial


def skip_revalidation[E: type](cls: E) -> E:
    """Decorates a class whose validators refuse their own output, so that decoding does not run them again.

    They then run only where Python code constructs the message. Calls over HTTP or gRPC reach the handler unchecked.
    """
    setattr(cls, _SKIP, True)
    return cls


def is_revalidated(cls: type) -> bool:
    """Reports whether decoding runs a class's validators. A subclass does not inherit skip_revalidation."""
    return _SKIP not in vars(cls)


class FormerNames:
    """Declares the earlier names of a field or of an enum's members, so that a deploy accepts the new ones.

    For a field, write Annotated[int, 2, FormerNames("bonus")]. JSON must then use the new name.

    For members, decorate the enum with FormerNames({"canceled": ["cancelled"]}), or add that to the Annotated of a
    Literal. A string enum's earlier values read as their current ones. For an IntEnum, give the members' names.
    """

    def __init__(self, by_value: str | Sequence[str] | Mapping[str, Sequence[str]]) -> None:
        members = by_value if isinstance(by_value, Mapping) else {}
        self._pairs = tuple((former, value) for value, earlier in members.items() for former in _listed(earlier))
        self._of_field = [] if isinstance(by_value, Mapping) else _listed(by_value)

    def __call__[E: type](self, cls: E) -> E:
        if self._of_field:
            raise TypeError('name the renamed members, as in FormerNames({"current": ["former"]})')
        _DECORATORS.setdefault(cls, []).append(self)
        return cls


_DECORATORS: dict[type, list[FormerNames]] = {}


def _listed(names: Sequence[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


def former_field_names(notes: Sequence[object]) -> tuple[str, ...]:
    return tuple(sorted({name for note in notes if isinstance(note, FormerNames) for name in note._of_field}))


def former_names(cls: type, notes: Sequence[object], values: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Returns the sorted pairs of a former and a current value, from a class and a field's annotation."""
    declared = [note for note in (*_DECORATORS.get(cls, ()), *notes) if isinstance(note, FormerNames)]
    pairs, taken = sorted({pair for names in declared for pair in names._pairs}), set(values)
    for former, value in pairs:
        if not values:
            raise TypeError('only an enum or a Literal has members. For the field itself, write FormerNames("former")')
        if value not in values:
            raise TypeError(f'{value!r} is not the value of a member: write FormerNames({{"current": ["former"]}})')
        if former in taken:
            raise TypeError(f"the former name {former!r} also belongs to another member")
        taken.add(former)
    return tuple(pairs)
