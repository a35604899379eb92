#!/usr/bin/env python3
"""Checks that the lease table behaves exactly like that of the previous release, under each of its cluster versions.

It compiles the program in src/ against each table, runs both with the same seed, and compares all outcomes, events,
notices, reads and snapshot bytes. It needs cargo and the history of git, and builds below the target folder.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import zip_longest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WORK = (ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")).resolve() / "table-comparison"

# Release 0.1.6, and the cluster versions that it defines. A table without a version has 0.
REFERENCE = "72014b4825558234bcb60cd4f0d4f32d86853b28"
VERSIONS = range(12)
# Cargo.toml explains this.
REFERENCE_FEATURE = "release-0-1-6"

# Each of these deliberate bugs changes one rule. The comparison must notice it under this cluster version.
CHANGED_RULES = {
    "bug_expiry_at_deadline": 0,
    "bug_last_first": 6,
    "bug_detach_ends_hold": 7,
    "bug_reclaim_shortens": 8,
    "bug_failing_shard_stays": 8,
    "bug_passed_in_silence": 9,
    "bug_requests_forgotten": 10,
    "bug_abandon_by_holder_name": 11,
}

MANIFEST = """\
[workspace]

[package]
name = "transcript-{name}"
version = "0.0.0"
edition = "2024"

[lib]
name = "tenure_lease"
path = "{table}/src/lib.rs"

[[bin]]
name = "transcript-{name}"
path = "{root}/tests/table/src/main.rs"

[features]
{feature} = []

[dependencies]
hashbrown = {{ version = "{hashbrown[version]}", default-features = false }}
siphasher = "{siphasher}"
thiserror = "{thiserror}"

[profile.release]
overflow-checks = true

[lints.rust]
unexpected_cfgs = "allow"
"""


def build(name: str, table: Path, *options: str, rustflags: str = "") -> Path:
    """Compiles the program against the crate in the folder `table`, with the dependencies of our lock file."""
    package = WORK / name
    package.mkdir(parents=True, exist_ok=True)
    versions = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["dependencies"]
    manifest = MANIFEST.format(name=name, table=table, root=ROOT, feature=REFERENCE_FEATURE, **versions)
    (package / "Cargo.toml").write_text(manifest)
    shutil.copy(ROOT / "Cargo.lock", package)
    target = WORK / ("build-with-bugs" if rustflags else "build")
    command = ["cargo", "build", "--quiet", "--release", "--target-dir", str(target), *options]
    subprocess.run(command, cwd=package, env={**os.environ, "RUSTFLAGS": rustflags}, check=True)
    return target / "release" / f"transcript-{name}"


def build_reference(commit: str) -> Path:
    """Compiles the program against the table of a commit."""
    source = WORK / f"source-{commit}"
    source.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(["git", "archive", commit, "lease/src"], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode != 0:
        sys.exit(f"commit {commit} is missing from this checkout: run `git fetch --unshallow`")
    subprocess.run(["tar", "--extract", "--directory", source], input=archive.stdout, check=True)
    return build(commit[:7], source / "lease", "--features", REFERENCE_FEATURE)


@dataclass(frozen=True)
class Table:
    """A compiled table, and the deliberate bug with which it runs."""

    program: Path
    bug: str | None = None

    def run(self, mode: str, version: int, seed: int, number: int) -> subprocess.CompletedProcess[str]:
        command = [str(self.program), mode, str(version), str(seed), str(number), *([self.bug] if self.bug else [])]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    def digests(self, version: int, seed: int, commands: int) -> list[str]:
        done = self.run("digests", version, seed, commands)
        if done.returncode != 0:
            sys.exit(f"{self.program.name} failed under version {version} with seed {seed}:\n{done.stderr}")
        return done.stdout.splitlines()


def first_difference(expected: list[str], actual: list[str]) -> int | None:
    return next((at for at, (one, other) in enumerate(zip_longest(expected, actual)) if one != other), None)


def explain(reference: Table, current: Table, version: int, seed: int, episode: int) -> str:
    """Returns the first line in which the transcripts of an episode differ, and the entry that has led to it."""
    expected = reference.run("print", version, seed, episode).stdout.splitlines()
    actual = current.run("print", version, seed, episode).stdout.splitlines()
    # The inputs only explain. Their form may differ between commits.
    outputs = [(at, line) for at, line in enumerate(actual) if not line.startswith(">")]
    expected = [line for line in expected if not line.startswith(">")]
    number = first_difference(expected, [line for _, line in outputs]) or 0
    at, found = outputs[number] if number < len(outputs) else (len(actual), "nothing")
    entry = next((line for line in reversed(actual[:at]) if line.startswith(">")), "")
    return (
        f"episode {episode} differs\n  entry:    {entry[2:3000]}\n"
        f"  expected: {''.join(expected[number : number + 1])}\n  found:    {found}\n"
        f"  for the whole transcript, run: {current.program} print {version} {seed} {episode}"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--commands", type=int, default=1_000_000, help="the number of commands for each version")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("TENURE_TEST_SEED", "1")))
    parser.add_argument("versions", type=int, nargs="*", help="the cluster versions to compare, by default all")
    arguments = parser.parse_args()
    seed: int = arguments.seed
    versions: list[int] = arguments.versions or list(VERSIONS)
    if unknown := set(versions) - set(VERSIONS):
        sys.exit(f"{REFERENCE[:7]} does not define cluster version {min(unknown)}: change REFERENCE in {__file__}")

    reference = Table(build_reference(REFERENCE))
    current = Table(build("current", ROOT / "lease"))
    with_bugs = build("current", ROOT / "lease", rustflags="--cfg tenure_bugs")

    def compare(version: int) -> bool:
        expected = reference.digests(version, seed, arguments.commands)
        episode = first_difference(expected, current.digests(version, seed, arguments.commands))
        if episode is not None:
            print(f"version {version}: {explain(reference, current, version, seed, episode)}", flush=True)
            return False
        commands = sum(int(line.split()[1]) for line in expected)
        print(f"version {version}: equal to {REFERENCE[:7]} for {commands} commands with seed {seed}", flush=True)
        return True

    def notices(bug: str) -> bool:
        version = CHANGED_RULES[bug]
        # The seed is fixed, so that this needs no luck.
        expected = reference.digests(version, 1, 50_000)
        if Table(with_bugs).digests(version, 1, 50_000) != expected:
            print(f"{bug}: the table differs even without this bug", flush=True)
            return False
        episode = first_difference(expected, Table(with_bugs, bug).digests(version, 1, 50_000))
        print(f"{bug}: " + ("NOT noticed" if episode is None else f"noticed in episode {episode}"), flush=True)
        return episode is not None

    with ThreadPoolExecutor(os.cpu_count()) as pool:
        results = list(pool.map(compare, reversed(versions)))
        results += pool.map(notices, [bug for bug, version in CHANGED_RULES.items() if version in versions])
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
