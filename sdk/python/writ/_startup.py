"""Warns, before an app runs, of declarations and settings that would silently have no effect."""

import decimal
import threading
import warnings
from collections.abc import Iterable
from contextlib import suppress

from ._classes import annotated_default, attributes, declares_rules, excluded, is_pydantic, is_record, obstacle
from ._declarations import is_revalidated
from ._schema import fields
from ._validation import declares_validators


def warn_of_defaults(classes: Iterable[type]) -> None:
    """Warns of each default inside Annotated that is not zero. Applying it would change a stored zero."""
    for cls in filter(is_record, classes):
        zeros = {field.name: field for field in fields(cls).values() if not (field.required or field.json)}
        for name, hint, _, _ in attributes(cls):
            default = annotated_default(hint, cls)
            if default is None or name not in zeros:
                continue
            with suppress(Exception):  # a factory may need arguments
                if default() == zeros[name].zero():
                    continue
            problem = f"{cls.__name__}.{name} reads as {zeros[name].zero()!r} if it is omitted, and not as its default"
            advice = "add writ.Required, or make it optional and apply the default in the handler"
            warnings.warn(f"{problem}: {advice}", RuntimeWarning)


def warn_of_enums(inputs: Iterable[type]) -> None:
    """Warns of each enum that its class requires, but that a caller can omit to get its first member."""
    for cls in filter(is_record, inputs):
        needed = {a.name for a in attributes(cls) if a.init and not (a.default or annotated_default(a.hint, cls))}
        for field in fields(cls).values():
            has_choice = len(field.type.members) > 1 or field.type.name == "enum"
            if has_choice and field.shape == "plain" and field.name in needed and not field.required:
                problem = f"{cls.__name__}.{field.name} reads as {field.zero()!r} if it is omitted"
                warnings.warn(f"{problem}: add writ.Required, or declare that default", RuntimeWarning)


def warn_of_exclusions(classes: Iterable[type]) -> None:
    for cls in filter(is_record, classes):
        for name in excluded(cls):
            problem = f"{cls.__name__}.{name} has exclude=True, but Writ stores it, and shows it in replies and reads"
            warnings.warn(f"{problem}: use a class without it, or remove exclude=True", RuntimeWarning)


def warn_of_skipped_validators(inputs: Iterable[type]) -> None:
    for cls in filter(is_revalidated, filter(is_record, inputs)):
        reason = obstacle(cls) if declares_validators(cls) else None
        if not is_pydantic(cls) and declares_rules(cls, [f.name for f in fields(cls).values() if f.json]):
            reason = "a plain dataclass ignores pydantic's rules: use pydantic's @dataclass or BaseModel"
        if reason:
            warnings.warn(f"the validators of {cls.__name__} are skipped, because {reason}", RuntimeWarning)


def warn_of_decimal_context() -> None:
    """Warns if this thread's decimal context differs from that of new threads, in which a worker runs the app."""
    contexts = [decimal.getcontext()]
    thread = threading.Thread(target=lambda: contexts.append(decimal.getcontext()))
    thread.start()
    thread.join()
    own, other = contexts
    settings = ("prec", "rounding", "Emin", "Emax", "capitals", "clamp", "traps")
    if lost := [name for name in settings if getattr(own, name) != getattr(other, name)]:
        problem = f"the worker's threads do not get the {' and '.join(lost)} of this thread's decimal context"
        advice = "set decimal.DefaultContext too, or use decimal.localcontext in the handlers"
        warnings.warn(f"{problem}, so they calculate differently than tests do: {advice}", RuntimeWarning)
