"""What an app can declare about a field besides its type and number, and the message without fields."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TypeVar

E = TypeVar("E", bound=type)


@dataclass
class Empty:
    """A message without fields, for a reply that says nothing."""

    proto_name = "google.protobuf.Empty"


class Required:
    """Refuses a command or query without the field, as in Annotated[Decimal, 1, writ.Required]. Zero is a value."""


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

    def __call__(self, cls: E) -> E:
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
