"""Recognizes a validator that may have refused its own output, such as a card number that it has masked.

A typed client's message has been through its constructor, but a worker cannot tell it from one that has not. The
validator has failed before its assignments, so only its code shows what it would have changed.
"""

import dis
import inspect
import itertools
from collections.abc import Iterator
from types import CodeType, TracebackType

from ._schema import fields


def rewrites_what_it_refused(cls: type, error: BaseException) -> bool:
    """Reports whether the validator that raised an error goes on to replace a field that the failed check has read."""
    if type(error).__module__.startswith("pydantic_core"):
        causes = [(e["loc"], e.get("ctx", {}).get("error")) for e in getattr(error, "errors")()]
        return all(
            isinstance(cause, Exception) and (_returns_another(cause) if loc else rewrites_what_it_refused(cls, cause))
            for loc, cause in causes
        )
    names = {field.name for field in fields(cls).values()}
    read: set[str] = set()
    assigned: set[str] = set()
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
        assigned |= _assigned(code[at:], cls, scope, set())
    return not assigned.isdisjoint(read or names)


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


def _assigned(code: list[dis.Instruction], cls: type, scope: dict[str, object], seen: set[object]) -> set[str]:
    """Returns the attributes that some instructions assign, with those of the methods and functions that they name."""
    words = {i.argval for i in code if isinstance(i.argval, str)}
    found = {i.argval for i in code if i.opname == "STORE_ATTR"}
    if words & {"setattr", "__setattr__"}:
        found |= {i.argval for i in code if i.opname == "LOAD_CONST"} & words
    for word in words:
        function = getattr(cls, word, None) or scope.get(word)
        if inspect.isfunction(function) and function not in seen:
            seen.add(function)
            found |= _assigned(list(dis.get_instructions(function)), cls, function.__globals__, seen)
    return found


def _returns_another(error: Exception) -> bool:
    """Reports whether the pydantic field validator that raised an error returns something other than its argument."""
    call = next(_calls(error))
    function = call.tb_frame.f_code
    code = list(dis.get_instructions(function))
    replaced = {i.argval for i in code if i.opname == "STORE_FAST" and i.offset > call.tb_lasti}
    arguments = set(function.co_varnames[: function.co_argcount]) - replaced
    return any(b.opname == "RETURN_VALUE" and a.argval not in arguments for a, b in itertools.pairwise(code))
