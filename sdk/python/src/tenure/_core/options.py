"""The check of keyword arguments against the TypedDict that describes them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._durations import seconds

# None stands for the default of these, or for no limit.
_OPTIONAL = {"stop_before", "renew_every", "retention", "preempt_after", "drain"}
_DURATIONS = {"duration", "request_timeout", "attempt_timeout", *_OPTIONAL}


def checked(options: Mapping[str, Any], known: type) -> dict[str, Any]:
    """Returns options with all durations in seconds. Raises TypeError for an unknown one, and Misuse for a value."""
    for key in options.keys() - known.__annotations__.keys():
        raise TypeError(f"there is no option {key!r}; use one of {', '.join(known.__annotations__)}")
    durations = (key for key in options.keys() & _DURATIONS if options[key] is not None or key not in _OPTIONAL)
    return {**options, **{key: seconds(key, options[key]) for key in durations}}
