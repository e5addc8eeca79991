"""Keeps former behavior for apps that are not strict.

Version 0.6.0 accepted a value that a validator refuses because it has masked that value before, such as the card
number "****4242" from a Python client. The validator has failed before its assignments, so only its code shows
what it would have masked. New code uses skip_revalidation instead.
"""

import dis
import inspect
import itertools
import re
from collections.abc import Iterator
from types import CodeType, TracebackType
from typing import NamedTuple

from ._classes import alias_path, construct

_Code = list[dis.Instruction]
_Scope = dict[str, object]

_CONSTANTS = ("LOAD_CONST", "LOAD_COMMON_CONSTANT", "LOAD_SMALL_INT", "RETURN_CONST")
_DIGEST_LENGTHS = (32, 40, 56, 64, 96, 128)


class _Refusal(NamedTuple):
    """A check that has failed."""

    read: set[str]  # the fields that it has read
    masks: dict[str, str]  # the fields that the validator goes on to mask, each with a pattern for the result


def refuses_own_mask(cls: type, values: dict[str, object], error: BaseException) -> bool:
    """Reports whether a validator has failed only because it masks a field whose value is already masked."""
    return _excused(cls, values, _refusals(cls, set(values), error), set())


def _excused(cls: type, values: dict[str, object], refusals: list[_Refusal], replaced: set[str]) -> bool:
    masked = [
        [name for name in sorted(r.read & set(r.masks) - replaced) if _matches(r.masks[name], values[name])]
        for r in refusals
    ]
    if not all(masked):
        return False
    # The failure has hidden the validator's later checks. They run if a stand-in gets past the failed one.
    name = masked[0][0]
    for stand_in in _stand_ins(values[name]):
        unmasked = values | {name: stand_in}
        try:
            return _matches(refusals[0].masks[name], getattr(construct(cls, unmasked), name))
        except Exception as error:
            later = _refusals(cls, set(values), error)
        if not any(name in r.read for r in later):
            return _excused(cls, unmasked, later, replaced | {name})
    return all(r.read == set(names) for r, names in zip(refusals, masked))


def _matches(pattern: str, value: object) -> bool:
    items = value if isinstance(value, list) else [value]
    return bool(items) and all(isinstance(item, str) and re.fullmatch(pattern, item) for item in items)


def _stand_ins(value: object) -> list[str]:
    """Returns values that might have been masked to give this one."""
    if not isinstance(value, str):
        return []
    return [re.sub("[*•]", "0", value), "4242424242424242", "123456789", "DE89370400440532013000", "Ann.1@example.com"]


def _refusals(cls: type, names: set[str], error: BaseException) -> list[_Refusal]:
    if not type(error).__module__.startswith("pydantic_core"):
        return [_refusal(cls, names, error)]
    found = []
    for failure in getattr(error, "errors")():
        cause = failure.get("ctx", {}).get("error")
        read = {name for name in names if {name, alias_path(cls, name)[0]} & set(failure["loc"][:1])}
        if not isinstance(cause, Exception):
            found.append(_Refusal(read, {}))
        elif not read:
            found.append(_refusal(cls, names, cause))
        else:  # a field validator, which returns the field's new value
            frame = next(_calls(cause)).tb_frame
            pattern = _masks(_in_source_order(frame.f_code), cls, frame.f_globals, set()).get("return")
            found.append(_Refusal(read, dict.fromkeys(read, pattern) if pattern else {}))
    return found


def _refusal(cls: type, names: set[str], error: BaseException) -> _Refusal:
    read: set[str] = set()
    masks: dict[str, str] = {}
    for call in _calls(error):
        code, scope = _in_source_order(call.tb_frame.f_code), call.tb_frame.f_globals
        if scope.get("__package__") == __package__:
            continue
        at = code.index(max((i for i in code if i.offset <= call.tb_lasti), key=lambda i: i.offset))
        for _, check in itertools.groupby(code[:at], lambda i: i.opname == "RAISE_VARARGS"):
            read = {i.argval for i in check if i.opname == "LOAD_ATTR"} & names or read
        masks |= _masks(code, cls, scope, set())
    return _Refusal(read, masks)


def _calls(error: BaseException) -> Iterator[TracebackType]:
    call = error.__traceback__
    while call:
        yield call
        call = call.tb_next


def _in_source_order(code: CodeType) -> _Code:
    """Lists a function's instructions. The compiler may have moved its except blocks to the end."""
    lines = {offset: line or 0 for start, end, line in code.co_lines() for offset in range(start, end, 2)}
    instructions = list(dis.get_instructions(code))
    end = max((n + 1 for n, i in enumerate(instructions) if i.opname.startswith("RETURN_")), default=0)
    ordered = instructions[:end]
    for moved in instructions[end:]:
        later = (n for n, i in enumerate(ordered) if lines[i.offset] > lines[moved.offset])
        ordered.insert(next(later, len(ordered)), moved)
    return ordered


def _masks(code: _Code, cls: type, scope: _Scope, callers: set[object]) -> dict[str, str]:
    """Returns a pattern for each attribute that a function masks, and under "return" for a masked result."""
    found: dict[str, str] = {}
    variables: dict[str, str] = {}
    statement: _Code = []
    for last in code:
        statement.append(last)
        if not last.opname.startswith(("STORE_", "RETURN_", "RAISE_", "POP_TOP")):
            continue
        loads = [i for i in statement if i.opname.startswith("LOAD_") and i.opname not in _CONSTANTS]
        words = [word for i in loads for word in (i.argval if isinstance(i.argval, tuple) else [i.argval])]
        patterns = [_pattern(statement), *(variables.get(word, "") for word in words)]
        for word in words:
            function = getattr(cls, str(word), None) or scope.get(word)
            if inspect.isfunction(function) and function not in callers:
                inner = _masks(_in_source_order(function.__code__), cls, function.__globals__, callers | {function})
                patterns.append(inner.pop("return", ""))
                found |= inner
        if pattern := "|".join(filter(None, patterns)):
            if last.opname == "STORE_ATTR":
                found[last.argval] = pattern
            elif last.opname.startswith("STORE_"):
                variables[last.argval[0] if isinstance(last.argval, tuple) else last.argval] = pattern
            elif last.opname.startswith("RETURN_"):
                found["return"] = pattern
            elif {"setattr", "__setattr__"} & set(words):
                found |= dict.fromkeys(_constants(statement, str)[:1], pattern)
        statement = []
    return found


def _pattern(statement: _Code) -> str:
    """Describes the result of a statement that writes asterisks, hashes a value, or keeps only its end."""
    texts = _constants(statement, str)
    if any(re.fullmatch("[*•][*• -]*", text) for text in texts):
        return ".*[*•].*"
    prefix = "".join(f"(?:{re.escape(text)})*" for text in texts if text)  # as in "ending in " + card[-4:]
    if any(i.argval == "hexdigest" for i in statement):
        lengths = [*_DIGEST_LENGTHS, *(n for n in _constants(statement, int) if n > 0)]
        return "|".join(f"{prefix}[0-9a-f]{{{n}}}" for n in lengths)
    loaded = [i.argval if i.opname in _CONSTANTS else "" for i in statement]
    bounds = [*itertools.pairwise(loaded), *((c.start, c.stop) for c in _constants(statement, slice))]
    return "|".join(f"{prefix}.{{{-n}}}" for n, stop in bounds if isinstance(n, int) and n < 0 and stop is None)


def _constants[T](code: _Code, of: type[T]) -> list[T]:
    return [i.argval for i in code if i.opname in _CONSTANTS and isinstance(i.argval, of)]
