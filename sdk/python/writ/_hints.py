"""Reads annotations. It looks through "type" aliases, and evaluates only what Writ needs."""

import typing
from annotationlib import Format, ForwardRef
from collections.abc import Iterator, Mapping
from types import UnionType
from typing import Annotated, Any, Literal, TypeVar

# A recursive alias can give itself ever longer arguments.
_MAX_NESTED_ALIASES = 12


def annotations_of(owner: object) -> dict[str, object]:
    """Returns the annotations of a class or function. Pass those that are needed to defined."""
    return typing.get_type_hints(owner, include_extras=True, format=Format.FORWARDREF)


def defined(hint: object) -> object:
    """Returns an annotation, or raises NameError if it has a name that does not exist at run time."""
    if isinstance(hint, ForwardRef):
        advice = "define or import it before this declaration, and outside TYPE_CHECKING"
        raise NameError(f"{hint.__forward_arg__} is not defined, but Writ needs it: {advice}")
    for argument in typing.get_args(hint):
        defined(argument)
    return hint


def is_alias(hint: object) -> bool:
    """Reports whether a hint is an alias, with or without arguments. typing_extensions has a class of its own."""
    return not isinstance(hint, type) and type(typing.get_origin(hint) or hint).__name__ == "TypeAliasType"


def expanded(hint: object) -> object:
    """Returns the type that an alias stands for, also within Annotated. Deeper ones stay: they may be recursive."""
    if typing.get_origin(hint) is Annotated:
        inner, *notes = typing.get_args(hint)
        return Annotated[(expanded(inner), *notes)] if is_alias(inner) else hint
    if not is_alias(hint):
        return hint
    alias: Any = typing.get_origin(hint) or hint
    parameters, arguments = alias.__type_params__, typing.get_args(hint)
    if not all(isinstance(parameter, TypeVar) for parameter in parameters) or len(arguments) > len(parameters):
        raise TypeError(f"the arguments of {hint} cannot be matched with its parameters: write out the type")
    values: dict[object, object] = dict(zip(parameters, arguments))
    for parameter in parameters[len(arguments) :]:
        if parameter.has_default():
            values[parameter] = _substituted(parameter.__default__, values)
    return expanded(_substituted(alias.__value__, values) if values else alias.__value__)


def _substituted(hint: Any, values: Mapping[object, object]) -> object:
    if isinstance(hint, TypeVar):
        return values.get(hint, hint)
    if parameters := _open_parameters(hint):
        return hint[tuple(values.get(parameter, parameter) for parameter in parameters)]
    origin: Any = typing.get_origin(hint)
    arguments = typing.get_args(hint)
    if origin is Annotated:
        return Annotated[(_substituted(arguments[0], values), *arguments[1:])]
    if origin is Literal or not arguments:
        return hint
    return origin[tuple(_substituted(argument, values) for argument in arguments)]


def _open_parameters(hint: object) -> tuple[object, ...]:
    """Returns the type variables of a generic model of pydantic, which is a class even if it has arguments."""
    metadata = getattr(hint, "__pydantic_generic_metadata__", None) if isinstance(hint, type) else None
    return metadata["parameters"] if metadata else ()


def walk(hint: object, aliases: tuple[object, ...] = ()) -> Iterator[object]:
    """Yields a hint and its arguments at any depth, with each alias replaced by its type."""
    if not is_alias(hint):
        yield hint
        for argument in () if typing.get_origin(hint) is Literal else typing.get_args(hint):
            yield from walk(argument, aliases)
    elif hint not in aliases and len(aliases) < _MAX_NESTED_ALIASES:
        yield from walk(expanded(hint), (*aliases, hint))


def members(hint: object) -> list[object]:
    """Returns the members of a union, or else the one type. It drops their notes."""
    hint = expanded(defined(hint))
    if typing.get_origin(hint) is Annotated:
        return members(typing.get_args(hint)[0])
    if isinstance(hint, UnionType):
        return list(dict.fromkeys(member for part in typing.get_args(hint) for member in members(part)))
    return [hint]


def bare[T](hint: T) -> T:
    """Returns the one type that a hint names, such as the class of a message."""
    found = [hint] if isinstance(hint, type) else members(hint)
    return typing.cast(T, found[0] if len(found) == 1 else hint)
