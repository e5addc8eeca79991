"""Recognizes a validator that may have refused its own output, such as a card number that it has masked.

A typed client's message has been through its constructor, but a worker cannot tell it from one that has not. The
validator has failed before its assignments, so only its code shows what it would have changed. A validator
that only rounds, trims or lowercases accepts its own output, so without a sign of masking its refusal stands.
"""

import dis
import inspect
import itertools
import re
from collections.abc import Iterator
from types import CodeType, TracebackType

from ._schema import fields


def masks_what_it_refused(cls: type, error: BaseException) -> bool:
    """Reports whether the validator that raised an error goes on to mask a string that the failed check has read."""
    if type(error).__module__.startswith("pydantic_core"):
        causes = [(e["loc"], e.get("ctx", {}).get("error")) for e in getattr(error, "errors")()]
        return all(
            isinstance(cause, Exception) and (_returns_masked if loc else masks_what_it_refused)(cls, cause)
            for loc, cause in causes
        )
    names = {field.name for field in fields(cls).values()}
    read: set[str] = set()
    remaining: list[list[dis.Instruction]] = []
    for call in _calls(error):
        code, scope = _in_source_order(call.tb_frame.f_code), call.tb_frame.f_globals
        if scope.get("__package__") == __package__:
            continue
        at = code.index(max((i for i in code if i.offset <= call.tb_lasti), key=lambda i: i.offset))
        for _, check in itertools.groupby(code[:at], lambda i: i.opname == "RAISE_VARARGS"):
            read = {i.argval for i in check if i.opname == "LOAD_ATTR"} & names or read
        if any(i.argval in ("setattr", "__setattr__") for i in code[:at]):
            # In setattr(self, "card", mask(self.card)), the name comes before the call that fails.
            at = max((n for n in range(at) if code[n].opname == "POP_TOP"), default=0)
        remaining += _with_callees(code[at:], cls, scope, set())
    refused = {field.name for field in fields(cls).values() if field.type.cls is str} & (read or names)
    return any(map(_masks, remaining)) and any(_assigned(code) & refused for code in remaining)


def _calls(error: BaseException) -> Iterator[TracebackType]:
    call = error.__traceback__
    while call:
        yield call
        call = call.tb_next


def _in_source_order(code: CodeType) -> list[dis.Instruction]:
    """Lists a function's instructions. The compiler may have moved its except blocks to the end."""
    lines = {offset: line or 0 for start, end, line in code.co_lines() for offset in range(start, end, 2)}
    instructions = list(dis.get_instructions(code))
    end = max((n + 1 for n, i in enumerate(instructions) if i.opname.startswith("RETURN_")), default=0)
    ordered = instructions[:end]
    for moved in instructions[end:]:
        later = (n for n, i in enumerate(ordered) if lines[i.offset] > lines[moved.offset])
        ordered.insert(next(later, len(ordered)), moved)
    return ordered


def _with_callees(
    code: list[dis.Instruction], cls: type, scope: dict[str, object], seen: set[object]
) -> Iterator[list[dis.Instruction]]:
    """Yields some instructions, and those of the methods and functions that they name."""
    yield code
    for word in {i.argval for i in code if isinstance(i.argval, str)}:
        function = getattr(cls, word, None) or scope.get(word)
        if inspect.isfunction(function) and function not in seen:
            seen.add(function)
            yield from _with_callees(list(dis.get_instructions(function)), cls, function.__globals__, seen)


def _assigned(code: list[dis.Instruction]) -> set[str]:
    """Returns the attributes that some instructions assign."""
    found = {i.argval for i in code if i.opname == "STORE_ATTR"}
    if any(i.argval in ("setattr", "__setattr__") for i in code):
        found |= {i.argval for i in code if i.opname == "LOAD_CONST" and isinstance(i.argval, str)}
    return found


def _masks(code: list[dis.Instruction]) -> bool:
    """Reports whether some instructions write asterisks, hash a value, or keep only its end, as in card[-4:]."""
    constants = [i.argval if i.opname == "LOAD_CONST" else "" for i in code]
    bounds = [*itertools.pairwise(constants), *((c.start, c.stop) for c in constants if isinstance(c, slice))]
    return (
        any(isinstance(c, str) and re.fullmatch("[*•][*• -]*", c) for c in constants)
        or any(i.argval == "hexdigest" for i in code)
        or any(isinstance(start, int) and start < 0 and stop is None for start, stop in bounds)
    )


def _returns_masked(cls: type, error: BaseException) -> bool:
    """Reports whether the pydantic field validator that raised an error returns its argument masked."""
    call = next(_calls(error))
    function = call.tb_frame.f_code
    code = list(dis.get_instructions(function))
    replaced = {i.argval for i in code if i.opname == "STORE_FAST" and i.offset > call.tb_lasti}
    arguments = set(function.co_varnames[: function.co_argcount]) - replaced
    changes = any(b.opname == "RETURN_VALUE" and a.argval not in arguments for a, b in itertools.pairwise(code))
    return changes and any(map(_masks, _with_callees(code, cls, call.tb_frame.f_globals, set())))
