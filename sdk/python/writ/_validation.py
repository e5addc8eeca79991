"""Runs the validators and __post_init__ methods that decoding would skip, and decides which of their results count."""

import copy
import functools
import warnings
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple, cast

from ._classes import annotated_default, attributes, construct, initialize, is_pydantic, obstacle, shallow_copy
from ._codec import FieldError, check_required, copy_hidden, decode_input, encode_attribute, handed_over
from ._context import Invalid
from ._declarations import is_revalidated
from ._jsonfield import JsonField
from ._legacy import refuses_own_mask
from ._schema import Field, fields
from ._values import difference, same
from ._warning import warn

_SET_OPTION = "give the App the option apply_validators=True"
_warned: set[tuple[type, str]] = set()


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


def validated[T](cls: type[T], data: bytes, strict: bool, apply: bool = False) -> T:
    """Decodes a command or query, and raises Invalid if its class refuses it."""
    try:
        message = decode_input(cls, data)
        if not _needs_validation(cast(type, cls)):
            return handed_over(message)
        check_required(cls, data)
        if apply:
            return handed_over(_approved(message, "", strict))
        _check(_clone(message), message, "", strict)
        return handed_over(message)
    except FieldError as error:
        raise Invalid(error.field, error.problem) from None


def reapproved[T](message: T, strict: bool) -> T:
    """Applies the validators to a command that was accepted earlier. They can no longer refuse it."""
    try:
        return handed_over(_approved(_clone(message), "", strict))
    except Exception:
        problem = f"the validators of {message.__class__.__name__} refuse a running command, so it stays as it was sent"
        _warn(message, "again", f"{problem}: keep the values that they correct in the state")
        return message


def _check(message: object, sent: object, path: str, strict: bool) -> None:
    """Validates a copy of the message that was sent, innermost first."""
    cls: type = message.__class__
    layout = _layout(cls)
    for name, classes in layout.nested.items():
        for item, sent_item in zip(_items(getattr(message, name)), _items(getattr(sent, name))):
            if item.__class__ in classes:
                _check(item, sent_item, f"{path}{name}.", strict)
    _check_members(message, path)
    if not _has_validators(cls):
        return
    values = _arguments(message)
    try:
        result: object = construct(cls, values)
    except Exception as error:
        _refuse(cls, values, error, path, strict)
        return
    if layout.json:
        _restore(message, result)
    if name := _first_change({name: getattr(sent, name) for name in layout.names}, result):
        problem = f"the validators of {cls.__name__} change {name}, but the handler gets it as it was sent"
        _warn(message, "validate", f"{problem}: {_SET_OPTION}")


def _approved[T](message: T, path: str, strict: bool) -> T:
    """Validates a message, innermost first, and returns it with the results that can be applied."""
    cls: type = message.__class__
    _replace_nested(message, lambda name, item: _approved(item, f"{path}{name}.", strict))
    _check_members(message, path)
    if not _has_validators(cls):
        return message
    try:
        result = _constructed(message)
    except Exception as error:
        _refuse(cls, _arguments(message), error, path, strict)
        return message
    changed = [name for name in _layout(cls).names if not same(getattr(message, name), getattr(result, name))]
    if not changed:
        return result
    wanted = {name: getattr(result, name) for name in changed}
    fitting = {name: _fitting(message, name, value) for name, value in wanted.items()}
    again = _revalidated(message, fitting)
    for name, value in fitting.items():
        # A validator that refuses its own output must not cost the other fields their results.
        twice = _revalidated(message, {name: value}) if again is None else again
        sent = getattr(message, name)
        value = sent if twice is None else _stable(message, name, value, getattr(twice, name))
        object.__setattr__(result, name, value)
        if _differs(value, wanted[name]):
            problem = f"the validators of {cls.__name__} change {name}, but the handler gets it as it was sent"
            advice = "let them return the declared type, and accept their own output unchanged"
            _warn(message, "validate", f"{problem}: {advice}")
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
    if not _differs(once, twice):
        return once
    # pydantic converts a result to the declared type only when it validates it again, such as "buy" to its enum.
    cls: type = message.__class__
    return once if encode_attribute(cls, name, once) == encode_attribute(cls, name, twice) else sent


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


def _refuse(cls: type, values: dict[str, object], error: Exception, path: str, strict: bool) -> None:
    """Raises the error for a failed validator, unless the app tolerates that failure."""
    if not strict and refuses_own_mask(cls, values, error):
        problem = f"the validator of {cls.__name__} refuses a value that it has masked, which was accepted"
        advice = "let it accept its own output, or decorate the class with @writ.skip_revalidation"
        warnings.warn(f"{problem}: {advice}", RuntimeWarning)
    elif isinstance(error, (ValueError, AssertionError)):
        raise FieldError(path.rstrip(".") or cls.__name__, str(error) or "is not valid") from None
    else:
        raise error


def _check_members(message: object, path: str) -> None:
    for field in _layout(cast(type, message.__class__)).enums:
        for item in _items(getattr(message, field.name)):
            if type(item) is str and item not in field.type.members:
                members = list(map(field.type.to_text, field.type.members))
                if item not in members:
                    raise FieldError(path + field.name, f"must be one of {', '.join(members)}")


def as_stored[T](message: T) -> T:
    """Gives a reply or state the attributes that its constructors derive. They cannot change or refuse its fields."""
    cls: type = message.__class__
    if _needs_validation(cls):
        _replace_nested(message, lambda _, item: as_stored(item))
    if _has_validators(cls):
        with suppress(Exception):
            return _with(_constructed(message), {name: getattr(message, name) for name in _layout(cls).names})
    return message


def initialized[T](message: T) -> T:
    """Runs the constructors of a reply or state, innermost first, and keeps their changes."""
    cls: type = message.__class__
    if _needs_validation(cls):
        _replace_nested(message, lambda _, item: initialized(item))
    if _has_validators(cls):
        values = _arguments(message)
        hidden = shallow_copy(message) if _layout(cls).json else None
        stored = copy_containers(values if hidden is None else {name: getattr(message, name) for name in values})
        late = {f.name: getattr(message, f.name) for f in attributes(cls) if not f.init}
        initialize(message, values)
        for name, value in late.items():
            object.__setattr__(message, name, value)
        if hidden is not None:
            _restore(hidden, message)
        warn_if_read_differently(stored, message)
    return message


def copy_containers(values: dict[str, object]) -> dict[str, object]:
    return {name: value.copy() if isinstance(value, (list, dict)) else value for name, value in values.items()}


def warn_if_read_differently(stored: dict[str, object], read: object) -> None:
    if name := _first_change(stored, read):
        problem = f"the validators of {read.__class__.__name__} change {name} when a client reads it"
        _warn(read, "read", f"{problem}: to get the stored value, {_SET_OPTION}")


def _warn(message: object, occasion: str, text: str) -> None:
    """Warns once for each class."""
    if (message.__class__, occasion) in _warned:
        return
    _warned.add((message.__class__, occasion))
    warn(text)


def _first_change(values: dict[str, object], result: object) -> str:
    """Returns the name of an attribute that differs from the given value, or an empty string."""
    for name, before in values.items():
        after = getattr(result, name, before)
        if before is not after and _differs(before, after):
            return name
    return ""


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
        elif isinstance(value, (list, dict)):
            for key in value if isinstance(value, dict) else range(len(value)):
                if value[key].__class__ in classes:
                    value[key] = replace(name, value[key])


def _items(value: object) -> Iterable[object]:
    return value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]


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
