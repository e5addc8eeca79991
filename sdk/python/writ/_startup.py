"""Refuses, before an app runs, the declarations that would silently have no effect."""

from collections.abc import Iterable
from contextlib import suppress

from ._classes import (
    annotated_default,
    attributes,
    declares_rules,
    excluded,
    is_frozen,
    is_pydantic,
    is_record,
    obstacle,
)
from ._declarations import is_revalidated
from ._schema import fields
from ._validation import declares_validators


def check_state(cls: type) -> None:
    """Refuses a frozen state with a field that no handler could assign."""
    scalars = [field.name for field in fields(cls).values() if field.shape not in ("repeated", "map")]
    if scalars and is_frozen(cls):
        advice = "remove frozen=True, and change the state in place, as in s.n += 1"
        raise TypeError(f"no handler can change {cls.__name__}.{scalars[0]}: {advice}")


def check_messages(classes: Iterable[type]) -> None:
    """Refuses an excluded field, and a default inside Annotated that would change a stored zero."""
    for cls in filter(is_record, classes):
        if names := excluded(cls):
            problem = f"{cls.__name__}.{names[0]} has exclude=True, but Writ would show it in replies and reads"
            raise TypeError(f"{problem}: use a class without it, or remove exclude=True")
        zeros = {field.name: field for field in fields(cls).values() if not (field.required or field.json)}
        for name, hint, _, _ in attributes(cls):
            default = annotated_default(hint, cls)
            if default is None or name not in zeros:
                continue
            with suppress(Exception):  # a factory may need arguments
                if default() == zeros[name].zero():
                    continue
            problem = f"{cls.__name__}.{name} reads as {zeros[name].zero()!r} if it is omitted, and not as its default"
            raise TypeError(f"{problem}: add writ.Required, or make it optional and apply the default in the handler")


def check_inputs(classes: Iterable[type]) -> None:
    """Refuses a class in a command or query whose validators cannot run."""
    for cls in filter(is_revalidated, filter(is_record, classes)):
        reason = obstacle(cls) if declares_validators(cls) else None
        if not is_pydantic(cls) and declares_rules(cls, [f.name for f in fields(cls).values() if f.json]):
            reason = "a plain dataclass ignores pydantic's rules: use pydantic's @dataclass or BaseModel"
        if reason:
            advice = "To leave the checks to the handler, decorate the class with @writ.skip_revalidation"
            raise TypeError(f"the validators of {cls.__name__} cannot run, because {reason}. {advice}")
