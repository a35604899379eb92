"""Keeps the crates that make up `tenured` from promising by accident what is public only for our own programs."""

import re
from collections.abc import Iterable

from common import ROOT

PATH = r"tenure_(?:server|kube|console|gateway)(?:::\w+)+"


def pages() -> str:
    """Returns the text of the pages for users."""
    files = [*ROOT.glob("*/README.md"), *ROOT.glob("docs/*.md"), *ROOT.glob("docs/operations/*.md")]
    return "\n".join(file.read_text() for file in files)


def _paths(facts: Iterable[str]) -> set[str]:
    # The fact about a hidden item begins with its mark, and so does not match.
    return {found[1] for fact in facts if (found := re.match(rf"(?:\[\S+\] )?({PATH})", fact))}


def accidents(present: Iterable[str], released: Iterable[str], text: str) -> list[str]:
    """Returns the new items that are neither hidden nor named in the text. A new type stands for its members."""
    new = _paths(present) - _paths(released)
    outermost = {path for path in new if path.rpartition("::")[0] not in new}
    return sorted(outermost - set(re.findall(PATH, text)))
