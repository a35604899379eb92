"""The ways in which a scene fails."""

from __future__ import annotations

import re


class Failure(Exception):
    """Says what an SDK has done wrong."""


def expect(condition: object, otherwise: str) -> None:
    """Fails the scene unless the condition holds."""
    if not condition:
        raise Failure(otherwise)


def expect_equal(seen: object, wanted: object, what: str) -> None:
    """Fails the scene unless a value is the wanted one."""
    expect(seen == wanted, f"{what} should be {wanted!r}, and not {seen!r}")


def expect_named(error: str, word: str) -> None:
    """Fails unless an error has a word that begins like this."""
    expect(re.search(rf"\b{word}", error, re.IGNORECASE), f"the failure does not name {word}: {error}")
