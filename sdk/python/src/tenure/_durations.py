"""Durations as programs give them: seconds, a timedelta, or a text in the grammar of the command line."""

from __future__ import annotations

import math
import re
from datetime import timedelta
from typing import Any, Union

from ._errors import Misuse

Timespan = Union[timedelta, str]
"""A duration that has its unit, such as `timedelta(minutes=2)` or `"1m30s"`. A number means seconds."""

_UNITS = {
    1_000: "ms msec msecs millisecond milliseconds",
    1_000_000: "s sec secs second seconds",
    60_000_000: "m min mins minute minutes",
    3_600_000_000: "h hr hrs hour hours",
    86_400_000_000: "d day days",
    604_800_000_000: "w week weeks",
}
_MICROSECONDS = {name: microseconds for microseconds, names in _UNITS.items() for name in names.split()}
_NUMBER = r"(?:[0-9]+,[0-9]+|[0-9]+(?:\.[0-9]*)?|\.[0-9]+)"
_TERM = re.compile(rf"({_NUMBER})\s*([A-Za-z]+)\s*")
# The number of decimals that count. Further ones are less than a microsecond in every unit.
_MAX_DECIMALS = 18
_MAX_DIGITS = 30
_MAX_SECONDS = 2**64 - 1


def seconds(option: str, value: Any) -> float:
    """Returns the value of an option in seconds. Raises Misuse, with the name of the option, if it is no duration."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, str):
        try:
            return microseconds(value) / 1e6
        except ValueError as error:
            raise Misuse(f"{option} cannot be {value[:60]!a}: {error}") from None
    if isinstance(value, bool) or not hasattr(value, "__float__") or math.isnan(value):
        raise Misuse(f'{option} must be a number of seconds, a timedelta or a string such as "15s", not {value!r}')
    return float(value)


def optional_seconds(option: str, value: Any) -> float | None:
    """Does the same as `seconds`, and lets None pass."""
    return None if value is None else seconds(option, value)


def microseconds(text: str) -> int:
    """Reads a text such as `15s` or `1 min 30 s`. Raises ValueError with the cause."""
    text, at, total = text.strip(), 0, 0
    if text == "0":
        return 0
    if len(text) <= _MAX_DIGITS and re.fullmatch(_NUMBER, text):
        raise ValueError(f"it has no unit; write {text}s or {text}ms")
    while at < len(text) or not text:
        if not (term := _TERM.match(text, at)) or term[2].lower() not in _MICROSECONDS:
            raise ValueError("write a duration such as 15s, 500ms, 1m30s, 2h or 1d")
        at, total = term.end(), total + _term(term[1], term[2])
    if total // 1_000_000 > _MAX_SECONDS:
        raise ValueError("it is too long")
    return total


def _term(number: str, unit: str) -> int:
    whole, _, decimals = number.replace(",", ".").partition(".")
    if "," in number and len(decimals) == 3:
        raise ValueError("a comma before three digits may mark thousands or decimals; drop it, or use a point")
    if unit == "M":
        raise ValueError("M may mean minutes or months; write m for minutes")
    whole, decimals = whole.lstrip("0")[:_MAX_DIGITS], decimals[:_MAX_DECIMALS]
    scale: int = 10 ** len(decimals)
    return (int("0" + whole + decimals) * _MICROSECONDS[unit.lower()] + scale // 2) // scale
