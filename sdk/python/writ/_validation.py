"""Runs the validators and __post_init__ methods that decoding would skip."""

import functools
import warnings
from collections.abc import Iterable
from typing import TypeVar, cast

from ._classes import attributes, construct, initialize, is_pydantic, obstacle
from ._codec import FieldError, check_required, unmarshal
from ._context import Invalid
from ._declarations import is_revalidated
from ._legacy import refuses_own_mask
from ._schema import fields

T = TypeVar("T")


def validated(cls: type[T], data: bytes, strict: bool) -> T:
    """Decodes a command or query, and raises Invalid if its class refuses it."""
    try:
        message = unmarshal(cls, data)
        if _needs_validation(cast(type, cls)):
            check_required(cls, data)
            # Validators get a copy. A typed client has run them already, so their changes would apply twice.
            _validate(unmarshal(cls, data), "", strict)
    except FieldError as error:
        raise Invalid(error.field, error.problem) from None
    return message


def initialized(message: T) -> T:
    """Runs the constructors of a reply or state that a client has decoded, innermost first."""
    cls: type = message.__class__
    if _needs_validation(cls):
        for field in fields(cls).values():
            for item in _items(getattr(message, field.name)):
                if field.type.name == "message" and item.__class__ is field.type.cls:
                    initialized(item)
        if _has_validators(cls):
            given = {f.name: getattr(message, f.name) for f in attributes(cls)}
            late = {f.name: given.pop(f.name) for f in attributes(cls) if not f.init}
            initialize(message, given)
            for name, value in late.items():
                object.__setattr__(message, name, value)
    return message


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
        if _has_validators(cls) or any(f.type.members or f.required for f in fields(cls).values()):
            return True
        classes += {f.type.cls for f in fields(cls).values() if f.type.name == "message"} - set(classes)
    return False


def _validate(message: object, path: str, strict: bool) -> None:
    cls: type = message.__class__
    for field in fields(cls).values():
        for item in _items(getattr(message, field.name)):
            if field.type.name == "message" and item.__class__ is field.type.cls:
                _validate(item, f"{path}{field.name}.", strict)
            elif field.type.members and type(item) is str and item not in field.type.members:
                members = ", ".join(map(field.type.to_text, field.type.members))
                raise FieldError(path + field.name, f"must be one of {members}")
    if _has_validators(cls):
        values = {f.name: getattr(message, f.name) for f in attributes(cls) if f.init}
        try:
            construct(cls, values)
        except Exception as error:
            if not strict and refuses_own_mask(cls, values, error):
                problem = f"the validator of {cls.__name__} refuses a value that it has masked, which was accepted"
                advice = "let it accept its own output, or decorate the class with @writ.skip_revalidation"
                warnings.warn(f"{problem}: {advice}", RuntimeWarning)
            elif isinstance(error, (ValueError, AssertionError)):
                raise FieldError(path.rstrip(".") or cls.__name__, str(error) or "is not valid") from None
            else:
                raise
