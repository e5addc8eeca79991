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
        self._removed_keys = [removed_keys] if isinstance(removed_keys, str) else list(removed_keys)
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
    """Lets the earlier values of a string enum's members read as their current ones.

    Decorate the enum with FormerNames({"canceled": ["cancelled"]}), or add that to the Annotated of a Literal.
    """

    def __init__(self, by_value: Mapping[str, Sequence[str]]) -> None:
        self._pairs = tuple(
            (former, value)
            for value, names in by_value.items()
            for former in ([names] if type(names) is str else names)
        )

    def __call__[E: type](self, cls: E) -> E:
        _DECORATORS.setdefault(cls, []).append(self)
        return cls


_DECORATORS: dict[type, list[FormerNames]] = {}


def former_names(cls: type, notes: Sequence[object], values: Sequence[str]) -> tuple[tuple[str, str], ...]:
    """Returns the sorted pairs of a former and a current value, from a class and a field's annotation."""
    declared = [note for note in (*_DECORATORS.get(cls, ()), *notes) if isinstance(note, FormerNames)]
    pairs, taken = sorted({pair for names in declared for pair in names._pairs}), set(values)
    for former, value in pairs:
        if not values:
            raise TypeError("only a string enum or a Literal needs former names, because it is stored by name")
        if value not in values:
            raise TypeError(f'{value!r} is not the value of a member: write FormerNames({{"current": ["former"]}})')
        if former in taken:
            raise TypeError(f"the former name {former!r} also belongs to another member")
        taken.add(former)
    return tuple(pairs)
