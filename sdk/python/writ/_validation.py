"""Runs the validators and __post_init__ methods that decoding would skip, and applies their results."""

import copy
import functools
from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from contextlib import suppress
from typing import NamedTuple, cast

from ._classes import (
    alias_path,
    annotated_default,
    attributes,
    first_problem,
    initialize,
    is_pydantic,
    obstacle,
    shallow_copy,
)
from ._codec import FieldError, check_required, copy_hidden, decode_input, encode_attribute, handed_over, received
from ._context import Invalid
from ._declarations import is_revalidated
from ._jsonfield import JsonField
from ._jsontext import JsonError
from ._schema import Field, fields
from ._values import difference, parts, same
from ._warning import warn

_warned: set[type] = set()


class _Layout(NamedTuple):
    names: list[str]
    nested: dict[str, set[type]]  # the attributes that can hold messages, and the classes of those
    json: dict[str, JsonField]
    enums: list[Field]
    defaulted: set[str]  # pydantic does not validate these if they are omitted


@functools.cache
def _layout(cls: type) -> _Layout:
    declared = fields(cls).values()
    messages = [f for f in declared if f.type.name == "message"]
    defaulted = {a.name for a in attributes(cls) if a.default or annotated_default(a.hint, cls)}
    return _Layout(
        [a.name for a in attributes(cls)],
        {f.name: {other.type.cls for other in messages if other.name == f.name} for f in messages},
        {f.name: f.json for f in declared if f.json},
        [f for f in declared if f.type.members],
        defaulted - {f.name for f in declared if f.json and f.zero() is not None} if is_pydantic(cls) else set(),
    )


def validated[T](cls: type[T], data: bytes) -> T:
    """Decodes a command or query, and applies its validators. It raises Invalid if they refuse it."""
    try:
        message = decode_input(cls, data)
        if not _needs_validation(cast(type, cls)):
            return handed_over(message)
        check_required(cls, data)
        return handed_over(_approved(message, "", is_running=False))
    except FieldError as error:
        raise Invalid(error.field, error.problem) from None


def reapproved[T](message: T) -> T:
    """Applies the validators to a command that was accepted earlier. They can no longer refuse it."""
    try:
        return handed_over(_approved(_clone(message), "", is_running=True))
    except Exception:
        _warn_of_running(message, "it")
        return message


def _approved[T](message: T, path: str, is_running: bool) -> T:
    """Validates a message, innermost first, and returns it with the results.

    A result that cannot be applied refuses the message. In a running command, only that field stays as it was sent.
    """
    cls: type = message.__class__
    _replace_nested(message, lambda name, item: _approved(item, f"{path}{name}.", is_running))
    _check_members(message, path)
    if not _has_validators(cls):
        return message
    try:
        result = _constructed(message)
    except (ValueError, AssertionError) as error:
        raise _refusal(cls, error, path) from None
    changed = [name for name in _layout(cls).names if not same(getattr(message, name), getattr(result, name))]
    if not changed:
        return result
    wanted = {name: getattr(result, name) for name in changed}
    fitting = {name: _fitting(message, name, value) for name, value in wanted.items()}
    again = _revalidated(message, fitting)
    for name, value in fitting.items():
        # A validator that refuses its own output must not put the blame on the other fields.
        twice = _revalidated(message, {name: value}) if again is None else again
        sent = getattr(message, name)
        value = sent if twice is None else _stable(message, name, value, getattr(twice, name))
        object.__setattr__(result, name, value)
        if not _differs(value, wanted[name]):
            continue
        if not is_running:
            problem = f"gets a value from the validators of {cls.__name__} that cannot be applied"
            advice = "let them return the declared type and accept their own output unchanged"
            raise FieldError(path + name, f"{problem}: {advice}, or use @writ.skip_revalidation")
        _warn_of_running(message, name)
    return result


def _is_nested(message: object, name: str, *values: object) -> bool:
    """Reports whether an attribute and other values for it are messages of one class."""
    cls = getattr(message, name).__class__
    return cls in _layout(cast(type, message.__class__)).nested.get(name, ()) and all(
        value.__class__ is cls for value in values
    )


def _fitting(message: object, name: str, value: object) -> object:
    """Returns a result for an attribute, with the sent values wherever it does not fit the declared type."""
    sent = getattr(message, name)
    if _is_nested(message, name, value):
        names = _layout(sent.__class__).names
        return _with(value, {n: _fitting(sent, n, getattr(value, n, getattr(sent, n))) for n in names})
    with suppress(FieldError):
        _check_members(_with(message, {name: value}), "")
        if encode_attribute(message.__class__, name, value) is not None:
            return value
    return sent


def _stable(message: object, name: str, once: object, twice: object) -> object:
    """Returns a result for an attribute, with the sent values wherever validating it again changes it.

    A typed client has run the validators already, so such a change would apply twice.
    """
    sent = getattr(message, name)
    if _is_nested(message, name, once, twice):
        names = _layout(sent.__class__).names
        return _with(once, {n: _stable(sent, n, getattr(once, n), getattr(twice, n, None)) for n in names})
    if not _differs(once, twice) or _is_permuted(once, twice) and _ignores_order(message, name, once):
        return once
    # pydantic converts a result to the declared type only when it validates it again, such as "buy" to its enum.
    cls: type = message.__class__
    return once if encode_attribute(cls, name, once) == encode_attribute(cls, name, twice) else sent


def _is_permuted(a: object, b: object) -> bool:
    """Reports whether two values differ at most in the order of their lists."""
    if isinstance(a, list) and isinstance(b, list):
        with suppress(TypeError):  # items without a hash were in no set, so they must keep their places
            return Counter(a) == Counter(b)
    first, second = parts(a), parts(b)
    if a.__class__ is b.__class__ and first and first.keys() == second.keys():
        return all(_is_permuted(item, second[key]) for key, item in first.items())
    return not _differs(a, b)


def _ignores_order(message: object, name: str, value: object) -> bool:
    """Tells list(set(tags)), whose order is chance, from a validator that reverses a list: it drops a duplicate."""
    if not (isinstance(value, list) and all(isinstance(item, Hashable) for item in value)):
        return True  # only lists within it have another order
    probes = [*value, value[0]], [*value[:-1], value[0]]  # a limit on the length may refuse one of them
    return any(len(getattr(_revalidated(message, {name: probe}), name, probe)) < len(probe) for probe in probes)


def _revalidated(message: object, values: dict[str, object]) -> object:
    with suppress(Exception):
        return _constructed(_with(message, values))
    return None


def _constructed[T](message: T) -> T:
    """Returns a copy of a message on which its constructor has run. What that does not set stays as it is."""
    cls: type = message.__class__
    result, defaulted = _clone(message), _layout(cls).defaulted
    initialize(result, {n: v for n, v in _arguments(result).items() if v is not None or n not in defaulted})
    for name, _, default, init in attributes(cls):
        if not hasattr(result, name) or not init and default and getattr(result, name) == default():
            object.__setattr__(result, name, getattr(message, name))
    _restore(message, result)
    return result


def _restore(message: object, result: object) -> None:
    """Undoes what pydantic's constructor does besides validating: it drops hidden attributes, and adds iterators."""
    copy_hidden(message, result)
    for name, json in _layout(cast(type, result.__class__)).json.items():
        if hasattr(result, name):
            json.value_in(result, name)


def _refusal(cls: type, error: Exception, path: str) -> FieldError:
    """Converts a validator's error. pydantic's says which field it is about, but by the alias."""
    place, problem = first_problem(error)
    problem = problem.removeprefix("Value error, ") or "is not valid"
    layout = _layout(cls)
    for start, name in [(alias_path(cls, n), n) for n in layout.names] + [([n], n) for n in layout.names]:
        if list(place[: len(start)]) == start:
            inner = place[len(start) :] if name in layout.json else ()
            return FieldError(path + JsonError(inner, problem).within(name), problem)
    return FieldError(path.rstrip(".") or cls.__name__, problem)


def _check_members(message: object, path: str) -> None:
    for field in _layout(cast(type, message.__class__)).enums:
        for item in _items(getattr(message, field.name)):
            if type(item) is str and item not in field.type.members:
                members = list(map(field.type.to_text, field.type.members))
                if item not in members:
                    raise FieldError(path + field.name, f"must be one of {', '.join(members)}")


def check_answer(cls: type, data: bytes, accept_unknown_enums: bool) -> None:
    """Raises FieldError for a receiver's reply that a node would park."""
    check_required(cls, data)
    if not accept_unknown_enums:
        _check_enums(received(cls, data), "")


def _check_enums(message: object, path: str) -> None:
    _check_members(message, path)
    for field in fields(message.__class__).values():
        for item in _items(getattr(message, field.name)):
            if field.type.name == "message" and item.__class__ is field.type.cls:
                _check_enums(item, f"{path}{field.name}.")
            elif field.type.name == "enum" and field.shape != "variant" and type(item) is int:
                raise FieldError(path + field.name, f"{item} is not a member of {field.type.cls.__name__}")


def as_stored[T](message: T) -> T:
    """Gives a reply or state the attributes that its constructors derive. They cannot change or refuse its fields."""
    cls: type = message.__class__
    if _needs_validation(cls):
        _replace_nested(message, lambda _, item: as_stored(item))
    if _has_validators(cls):
        with suppress(Exception):
            return _with(_constructed(message), {name: getattr(message, name) for name in _layout(cls).names})
    return message


def _warn_of_running(message: object, part: str) -> None:
    """Warns once for each class."""
    if (cls := message.__class__) not in _warned:
        _warned.add(cls)
        problem = f"the validators of {cls.__name__} refuse a running command, so {part} stays as it was sent"
        warn(f"{problem}: keep the values that they correct in the state")


def _differs(a: object, b: object) -> bool:
    try:
        return a != b and difference(a, b) is not None
    except Exception:  # a validator can return an object that cannot be compared, such as an array
        return True


def _arguments(message: object) -> dict[str, object]:
    cls: type = message.__class__
    values = {f.name: getattr(message, f.name) for f in attributes(cls) if f.init}
    for name, json in _layout(cls).json.items():
        if name in values and is_pydantic(cls):
            values[name] = json.argument(values[name])
    return values


def _with[T](message: T, values: dict[str, object]) -> T:
    changed = shallow_copy(message)
    for name, value in values.items():
        object.__setattr__(changed, name, value)
    return changed


def _clone[T](message: T) -> T:
    """Copies a message, and everything in its fields that a validator could change in place."""
    clone, layout = shallow_copy(message), _layout(cast(type, message.__class__))
    for name in layout.names:
        value = getattr(message, name)
        if name in layout.json:
            object.__setattr__(clone, name, copy.deepcopy(value))
        elif isinstance(value, (list, dict)):
            object.__setattr__(clone, name, value.copy())
    if layout.nested:
        _replace_nested(clone, lambda _, item: _clone(item))
    return clone


def _replace_nested(message: object, replace: Callable[[str, object], object]) -> None:
    """Passes the messages in a message's attributes through a function."""
    for name, classes in _layout(cast(type, message.__class__)).nested.items():
        value = getattr(message, name)
        if value.__class__ in classes:
            object.__setattr__(message, name, replace(name, value))
        elif isinstance(value, frozendict):
            items = {key: replace(name, item) if item.__class__ in classes else item for key, item in value.items()}
            object.__setattr__(message, name, frozendict(items))
        elif isinstance(value, (list, dict)):
            for key in value if isinstance(value, dict) else range(len(value)):
                if value[key].__class__ in classes:
                    value[key] = replace(name, value[key])


def _items(value: object) -> Iterable[object]:
    return value.values() if isinstance(value, (dict, frozendict)) else value if isinstance(value, list) else [value]


def declares_validators(cls: type) -> bool:
    return hasattr(cls, "__post_init__") or is_pydantic(cls)


@functools.cache
def _has_validators(cls: type) -> bool:
    """Reports whether a class has validators that its fields suffice to run, and that may run again."""
    return is_revalidated(cls) and declares_validators(cls) and not obstacle(cls)


@functools.cache
def _needs_validation(root: type) -> bool:
    classes = [root]
    for cls in classes:
        if _has_validators(cls) or any(f.type.members or f.required or f.json for f in fields(cls).values()):
            return True
        classes += {f.type.cls for f in fields(cls).values() if f.type.name == "message"} - set(classes)
    return False
