"""What the latest release's user docs show works with this build, after the changelog's upgrade steps.

The patches in upgrade-steps apply those steps to the record. A line `Step: PHRASE` in a patch names its step.
"""

import re
import shutil
import tomllib
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import commands
import expected
import files
import programs
import pytest
from common import HERE, ROOT, run
from record import COMMIT, RECORD

NAMES = sorted(str(file.relative_to(RECORD)) for file in RECORD.rglob("*") if file.is_file())
PATCHES = sorted((HERE / "upgrade-steps").glob("*.patch"))


class Check(NamedTuple):
    files: list[str]
    # It takes the record and an empty folder.
    run: Callable[[Path, Path], None]


def each(verb: str, check: Callable[[str, Path, Path], None], names: Iterable[str]) -> dict[str, Check]:
    return {f"{verb}:{name}": Check([name], partial(check, name)) for name in names}


CHECKS = {
    **{
        f"session:{name}": Check(parts, partial(commands.session_runs, parts))
        for name, parts in expected.SESSIONS.items()
    },
    **{
        f"run:{name}": Check([name, *program.uses], partial(programs.runs, name, program))
        for name, program in expected.PROGRAMS.items()
    },
    **each("compile", programs.compiles, expected.FRAGMENTS),
    **each("check-config", files.is_accepted, expected.CONFIGURATIONS),
    **each("apply", files.is_applied, expected.MANIFESTS),
    **each("render", commands.values_render, expected.HELM_VALUES),
    **each("parse", commands.parses, (name for name in NAMES if commands.command_lines(RECORD / name))),
    "inline-commands": Check(["inline-commands.txt"], commands.inline_commands_exist),
    "inline-flags": Check(["inline-flags.txt"], partial(commands.inline_flags_exist, expected.FOREIGN_FLAGS)),
}


def patched(patches: list[Path], folder: Path) -> Path:
    """Returns a copy of the record with these patches."""
    record = Path(shutil.copytree(RECORD, folder / "record"))
    for patch in patches:
        run(record, "patch", "--strip=1", "--force", "--no-backup-if-mismatch", "--input", patch)
    return record


@pytest.fixture(scope="session")
def record(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return patched(PATCHES, tmp_path_factory.mktemp("patched"))


@pytest.mark.parametrize("name", CHECKS)
def test_works(name: str, record: Path, tmp_path: Path) -> None:
    CHECKS[name].run(record, tmp_path)


def test_the_record_is_that_of_the_latest_release() -> None:
    assert (RECORD / "COMMIT").read_text().strip() == COMMIT, "run tests/documented/record.py"


def test_each_file_has_either_a_check_or_a_reason() -> None:
    checked = {name for check in CHECKS.values() for name in check.files}
    assert sorted(" ".join(expected.UNCHECKED.values()).split()) == sorted({*NAMES} - checked - {"COMMIT"})


def test_the_changelog_has_the_step_of_each_patch() -> None:
    version = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    section = (ROOT / "CHANGELOG.md").read_text().partition(f"\n## {version}")[2].partition("\n## ")[0]
    steps = section.partition("\n### Upgrade steps\n")[2].partition("\n### ")[0]
    for patch in PATCHES:
        phrases = re.findall(r"(?m)^Step: (.+)", patch.read_text())
        assert phrases, f"{patch.name} names no step"
        for phrase in phrases:
            assert phrase in steps, f"no upgrade step of {version} in CHANGELOG.md has the phrase {phrase}"


def test_each_file_fails_without_its_patch(tmp_path_factory: pytest.TempPathFactory) -> None:
    for patch in PATCHES:
        record = patched([other for other in PATCHES if other != patch], tmp_path_factory.mktemp("unpatched"))
        for name in re.findall(r"(?m)^\+\+\+ b/(\S+)", patch.read_text()):
            with suppress(AssertionError):
                for check in CHECKS.values():
                    if name in check.files:
                        check.run(record, tmp_path_factory.mktemp("work"))
                pytest.fail(f"{name} works without {patch.name}")


@pytest.mark.parametrize(
    ("check", "file", "name"),
    [
        ("run:README/3.rs", "README/3.rs", "run_until"),
        ("run:docs/sdks/1.py", "docs/sdks/1.py", "run_until"),
        ("run:docs/sdks/2.go", "docs/sdks/2.go", "RunUntil"),
        ("run:docs/sdks/3.js", "docs/sdks/3.js", "runUntil"),
        ("run:docs/sdks/4.java", "docs/sdks/4.java", "runUntil"),
        ("session:http", "docs/http/1.console", "holder"),
        ("check-config:docs/security/5.toml", "docs/security/5.toml", "jwks_ca"),
        ("check-config:docs/security/7.toml", "docs/security/7.toml", "holders"),
        ("parse:docs/operations/helm/3.console", "docs/operations/helm/3.console", "replicas"),
        ("parse:docs/operations/disaster-recovery/7.sh", "docs/operations/disaster-recovery/7.sh", "--preview"),
        ("parse:docs/cron/6.yaml", "docs/cron/6.yaml", "--drain"),
        ("inline-commands", "inline-commands.txt", "--learner-only"),
        ("inline-commands", "inline-commands.txt", "check-policy"),
        ("inline-flags", "inline-flags.txt", "--kill-after"),
    ],
)
def test_a_missing_name_is_noticed(check: str, file: str, name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    record = patched(PATCHES, tmp_path_factory.mktemp("renamed"))
    (record / file).write_text((record / file).read_text().replace(name, name + name[-1]))
    with pytest.raises(AssertionError):
        CHECKS[check].run(record, tmp_path_factory.mktemp("work"))
