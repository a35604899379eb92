"""Lists what the present sources and programs offer, and compares that with the listing of each release."""

import argparse
import difflib
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from common import BIN_DIR, ROOT, broken, output

# The tests of the SDKs read this variable when they are imported.
os.environ["TENURE_BIN_DIR"] = str(BIN_DIR)

import commands  # noqa: E402
import flags  # noqa: E402
import ports  # noqa: E402
import rust  # noqa: E402
import sdks  # noqa: E402
import settings  # noqa: E402
import surface  # noqa: E402

LISTINGS = ROOT / "tests/released/listings"
# The facts that have changed in a way that breaks no program, each below a comment that says why.
HARMLESS = LISTINGS / "harmless.txt"
KINDS: dict[str, Callable[[], Iterable[str]]] = {
    "rust": rust.facts,
    "python": sdks.python,
    "go": sdks.go,
    "js": sdks.javascript,
    "java": sdks.java,
    "flags": flags.facts,
    "settings": settings.facts,
    "commands": commands.facts,
    "routes": ports.routes,
    "metrics": ports.metrics,
    "reasons": ports.reasons,
}
# These kinds ask running replicas, whose answers leave out what they do not know yet. So a fact is recorded if every
# run shows it, and holds if one run does.
RUNS = {"commands": 3, "routes": 3, "metrics": 3}


def check_protos() -> list[str]:
    """Returns the complaints of buf."""
    try:
        output("buf", "breaking", "proto", "--against", "proto/baseline.binpb")
    except RuntimeError as error:
        return str(error).splitlines()[1:]
    return []


def released_facts(kind: str) -> dict[str, str]:
    """Returns each fact of a kind with the release that has added it."""
    files = LISTINGS.glob(f"*/{kind}.txt")
    return {fact: file.parent.name for file in files for fact in file.read_text().splitlines()}


def check(kind: str) -> list[str]:
    """Returns a message for each released fact of a kind that does not hold, and for each promise by accident."""
    released = released_facts(kind)
    if not released:
        return [f"no release in {LISTINGS} has a listing of this kind"]
    harmless = set(HARMLESS.read_text().splitlines())
    missing, present = [fact for fact in released if fact not in harmless], set()
    for _ in range(RUNS.get(kind, 1)):
        facts = list(KINDS[kind]())
        present = {fact.removeprefix(rust.HIDDEN) for fact in facts}
        if not (missing := broken(missing, present)):
            break
    new, messages = present - released.keys(), []
    for at, fact in enumerate(missing):
        nearest = difflib.get_close_matches(fact, new, 1, 0.8) if at < 50 else []
        messages.append(f"{released[fact]}: {fact}" + "".join(f"\n      now: {other}" for other in nearest))
    if kind == "rust":
        for path in surface.accidents(facts, released, surface.pages()):
            messages.append(f"{path} is new: mark it #[doc(hidden)], or offer it by this path in its crate's README")
    return messages


def record(folder: Path) -> None:
    """Writes the facts that no earlier release has, and makes the present protos the baseline."""
    listings = {
        kind: set.intersection(*(set(facts()) for _ in range(RUNS.get(kind, 1)))) for kind, facts in KINDS.items()
    }
    folder.mkdir()
    for kind, facts in listings.items():
        added = sorted(fact for fact in facts - released_facts(kind).keys() if not fact.startswith(rust.HIDDEN))
        if added:
            (folder / f"{kind}.txt").write_text("".join(f"{fact}\n" for fact in added))
    output("buf", "build", "proto", "--exclude-source-info", "--output", "proto/baseline.binpb")


def main() -> int:
    """Returns the exit code."""
    parser = argparse.ArgumentParser(prog="programs.sh", description=__doc__)
    parser.add_argument("--record", metavar="RELEASE", help="add the present sources as a release of this name")
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=", ".join(["protos", *KINDS]))
    args = parser.parse_args()
    if unknown := set(args.kinds) - {"protos", *KINDS}:
        parser.error(f"{min(unknown)} is no kind: use protos, {', '.join(KINDS)}")
    if args.record and (args.kinds or (LISTINGS / args.record).exists()):
        parser.error("--record takes the name of a new release, and no kinds: a released listing never changes")
    for program in ("cargo", "javac", "node", BIN_DIR / "tenure", BIN_DIR / "tenured"):
        if not shutil.which(program):
            parser.error(f"{program} is missing: install it, or run `cargo test`, which builds the programs")
    is_first = args.record and not any(LISTINGS.glob("*/*.txt"))
    failed = False
    for kind in [] if is_first else args.kinds or ["protos", *KINDS]:
        began = time.monotonic()
        try:
            messages = check_protos() if kind == "protos" else check(kind)
        except RuntimeError as error:
            messages = [f"cannot be listed: {error}"]
        print(f"{kind}: {'BROKEN' if messages else 'kept'} ({time.monotonic() - began:.0f} s)")
        print("".join(f"  {message}\n" for message in messages), end="", flush=True)
        failed |= bool(messages)
    if failed:
        print("Keep all that a release offers, and add only on purpose: see docs/contributing/releases.md.")
    elif args.record:
        record(LISTINGS / args.record)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
