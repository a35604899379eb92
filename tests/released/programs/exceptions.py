"""Reads the lists of released tests that are edited or omitted, and rejects an entry without a justification."""

import sys
import tomllib
from typing import Any

from common import ROOT

Entry = dict[str, Any]

KINDS = {
    "corrected-result": "the test expects a wrong result that has been corrected",
    "timing": "the test depends on the speed of the machine, or on an order that is not promised",
    "harness": "the test depends on a fixture, on the repository, or on the wording of a message",
    "addition": "the test rules out a new last column of a table, or a new field of a generated message",
    "conflict": "a later release has shipped the opposite behaviour, so a fix would break its programs",
}


def problem_of(entry: Entry, releases: set[str]) -> str | None:
    """Returns what is wrong with an entry, if anything."""
    if entry.get("kind") not in KINDS:
        kinds = "".join(f"\n  {kind}: {meaning}" for kind, meaning in KINDS.items())
        return f"it has no valid `kind`. Fix the product, unless one of these applies:{kinds}"
    if not entry.get("reason"):
        return "add a `reason`"
    if entry["kind"] == "conflict" and not entry.get("remedy"):
        return "add the `remedy` for old programs, and list it in docs/operations/upgrade.md"
    if unknown := set(entry.get("releases", [])) - releases:
        return f"{min(unknown)} is not in tests/releases"
    return None


def load(name: str) -> dict[str, list[Entry]]:
    """Returns the entries of a file in tests/released, by table. Exits if one is invalid."""
    path = ROOT / "tests/released" / name
    releases = {line[:7] for line in (ROOT / "tests/releases").read_text().splitlines()}
    tables = tomllib.loads(path.read_text())
    for table, entries in tables.items():
        for number, entry in enumerate(entries, 1):
            if problem := problem_of(entry, releases):
                sys.exit(f"{path}: [[{table}]] number {number}: {problem}")
    return tables
