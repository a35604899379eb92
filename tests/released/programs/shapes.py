"""Lists the fields of a JSON document, with their values where those are the same in every run."""

import json
import re
from collections.abc import Iterator
from typing import Any

# The scenarios choose these texts, so a field that shows one of them must go on showing it.
CHOSEN = {"alice", "bob", "user:alice", "job", "default", "nodes", "node-1", "web", "hello", "aGVsbG8=", "/w==", "r-1"}
# These fields have settings, constants or counts that the scenarios decide.
EXACT = {
    "@type", "allowed", "apiVersion", "claimed", "code", "domain", "duration", "for", "kind", "leaseDurationSeconds",
    "leasesPerNamespace", "position", "released", "retention", "state", "transitions", "waitersPerLease",
}  # fmt: skip
FORMS = {
    r"\d+": "a number in a text",
    r"\d+(\.\d+)?s": "a duration",
    r"\d{4}-\d\d-\d\dT[\d:.]+Z": "a time",
    r"[\d.]+:\d+": "an address",
}


def fields(subject: str, value: Any, path: str = "") -> Iterator[str]:
    """Yields a fact for each value in a document."""
    key = path.rsplit(".", 1)[-1]
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from fields(subject, inner, f"{path}.{'N' if name.isdigit() else name}")
        if not value:
            yield f"{subject}: {path or '.'} is an object"
    elif isinstance(value, list):
        for inner in value:
            yield from fields(subject, inner, f"{path}[]")
        if not value:
            yield f"{subject}: {path or '.'} is a list"
    elif key in EXACT or (isinstance(value, str) and (value in CHOSEN or re.fullmatch(r"[A-Z_]{4,}", value))):
        yield f"{subject}: {path} = {json.dumps(value)}"
    else:
        yield f"{subject}: {path} is {_form(key, value)}"


def _form(key: str, value: Any) -> str:
    if isinstance(value, str):
        # A hash may consist of digits by chance.
        forms = {} if key.endswith(("Hash", "Digest")) else FORMS
        return next((form for pattern, form in forms.items() if re.fullmatch(pattern, value)), "a text")
    return {bool: "a boolean", int: "a number", float: "a number", type(None): "null"}[type(value)]
