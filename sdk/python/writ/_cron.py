"""Validates calendars as a node does, so that a mistake shows in tests."""

import functools
import re

from ._zones import ZONES

_MONTHS = "january february march april may june july august september october november december".split()
_WEEKDAYS = "sunday monday tuesday wednesday thursday friday saturday".split()
_FIELDS: tuple[tuple[str, int, int, list[str]], ...] = (
    ("minute", 0, 59, []),
    ("hour", 0, 23, []),
    ("day of the month", 1, 31, []),
    ("month", 1, 12, _MONTHS),
    ("day of the week", 0, 7, _WEEKDAYS),
)
_SHORTHANDS = ("@yearly", "@annually", "@monthly", "@weekly", "@daily", "@midnight", "@hourly")
_MONTH_DAYS = (31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31)


@functools.lru_cache(maxsize=256)
def check_calendar(cron: str = "", zone: str = "") -> None:
    """Raises ValueError for an invalid cron expression or time zone. Either may be empty."""
    try:
        if cron:
            _check_cron(cron)
    except ValueError as error:
        raise ValueError(f"the cron expression {cron[:64]!r} is not valid: {error}") from None
    if zone and zone not in ZONES:
        raise ValueError(f"{zone[:64]!r} is not an IANA time zone, such as Europe/Berlin")


def _check_cron(text: str) -> None:
    parts = text.lower().split()
    if len(text.encode()) > 256:
        raise ValueError("it is longer than 256 bytes")
    if len(parts) == 1 and parts[0] in _SHORTHANDS:
        return
    if len(parts) != 5:
        raise ValueError("give five fields (minute, hour, day of the month, month, day of the week), or @daily")
    listed: list[set[int]] = []
    for part, (name, low, high, names) in zip(parts, _FIELDS):
        try:
            listed.append({value for item in part.split(",") if item for value in _values(item, low, high, names)})
        except ValueError as error:
            raise ValueError(f"{name} {part.upper()}: {error}") from None
    minutes, hours, days, months, weekdays = listed
    by_date = any(day <= _MONTH_DAYS[month - 1] for day in days for month in months)
    wildcard = any(re.fullmatch(r"[*?](-[^/]*)?(/\+?0*1)?", item) for i in (2, 4) for item in parts[i].split(","))
    if not (minutes and hours and months and (by_date and weekdays if wildcard else by_date or weekdays)):
        raise ValueError("it matches no date")


def _values(item: str, low: int, high: int, names: list[str]) -> range:
    def number(text: str, least: int, most: int) -> int:
        if not (re.fullmatch(r"\+?[0-9]+", text) and least <= int(text) <= most):
            raise ValueError(f"{text!r} is not a number from {least} to {most}")
        return int(text)

    def value(text: str) -> int:
        named = [low + i for i, name in enumerate(names) if text in (name, name[:3])]
        return named[0] if named else number(text, low, high)

    if high == 31 and item == "l":
        return range(28, 29)  # every month has a last day
    if names is _WEEKDAYS and ("#" in item or item.endswith("l")):
        weekday, numbered, week = item.partition("#")
        number(week if numbered else "1", 1, 5)
        return range(value(weekday if numbered else item[:-1]) + 1)
    span, stepped, step = item.partition("/")
    start, ranged, end = span.partition("-")
    first = low if start in ("*", "?") else value(start)
    last = high if start in ("*", "?") else value(end) if ranged else high if stepped else first
    if names is _WEEKDAYS and last == 0 < first:
        last = 7
    if first > last:
        raise ValueError("the range ends before it starts")
    return range(first, last + 1, number(step, 1, 2**63 - 1) if stepped else 1)
