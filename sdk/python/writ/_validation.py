"""Runs the validators and __post_init__ methods that decoding would skip."""

import dataclasses
import functools
import inspect
import warnings
from collections.abc import Iterable
from typing import TypeVar, cast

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
            given = {f.name: getattr(message, f.name) for f in dataclasses.fields(cls)}
            late = {f.name: given.pop(f.name) for f in dataclasses.fields(cls) if not f.init}
            getattr(message, "__init__")(**given)
            for name, value in late.items():
                object.__setattr__(message, name, value)
    return message


def _items(value: object) -> Iterable[object]:
    return value.values() if isinstance(value, dict) else value if isinstance(value, list) else [value]


@functools.cache
def _has_validators(cls: type) -> bool:
    """Reports whether a class has validators that its fields suffice to run, and that may run again."""
    if not is_revalidated(cls):
        return False
    if not any(hasattr(cls, name) for name in ("__post_init__", "__pydantic_validator__", "__pydantic_model__")):
        return False
    try:
        inspect.signature(cls).bind(**{f.name: None for f in dataclasses.fields(cls) if f.init})
    except TypeError:  # it needs an InitVar, which no message carries
        return False
    return True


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
        values = {f.name: getattr(message, f.name) for f in dataclasses.fields(cls) if f.init}
        try:
            cls(**values)
        except Exception as error:
            if not strict and refuses_own_mask(cls, values, error):
                problem = f"the validator of {cls.__name__} refuses a value that it has masked, which was accepted"
                advice = "let it accept its own output, or decorate the class with @writ.skip_revalidation"
                warnings.warn(f"{problem}: {advice}", RuntimeWarning)
            elif isinstance(error, (ValueError, AssertionError)):
                raise FieldError(path.rstrip(".") or cls.__name__, str(error) or "is not valid") from None
            else:
                raise
