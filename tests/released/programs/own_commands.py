"""Runs the process tests of `cron`, `shards` and `exec` of each release, as git has them, against this build.

The tests keep the harness and the client of their release. Only `tenure` and `tenured` are those of today.
"""

import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import exceptions
from common import BIN_DIR, output
from old_builds import OldBuild, chosen, releases

EXCEPTIONS = exceptions.load("commands.toml")
# The files of tests that start one of the three commands, as far as a release has them.
MODULES = ("cron", "due_times", "jobs", "shards", "work_under_faults", "exec*", "sharing", "yielding")
# More would disturb each other's timing.
MAX_TESTS = 3


def edit(release: OldBuild, folder: Path) -> None:
    """Makes the edits of the exceptions, each within its test, and prints them."""
    for it in EXCEPTIONS["edit"]:
        if release.name not in it["releases"]:
            continue
        module, name = it["test"].split("::")
        file = folder / f"{module}.rs"
        test = re.search(rf"(?s)fn {name}\(.*?\n}}\n", text := file.read_text())
        if not test or it["old"] not in test[0]:
            raise RuntimeError(f"{it['test']} does not have {it['old']!r}: correct commands.toml")
        file.write_text(text.replace(test[0], test[0].replace(it["old"], it["new"])))
        print(f"{release.name} edited {it['test']} ({it['kind']}): {it['reason']}", flush=True)


def compile_tests(release: OldBuild, work: Path) -> tuple[Path, list[str]]:
    """Returns a program with the tests of the commands and the files that they use, and the modules of the former."""
    sources = release.unpack(work)
    # The first release has a program for each file of tests.
    folder = next(it for it in (sources / "tests/process/tests/cli", sources / "tests/tests") if it.is_dir())
    edit(release, folder)
    modules = [file.stem for pattern in MODULES for file in sorted(folder.glob(f"{pattern}.rs"))]
    if not (main := folder / "main.rs").exists():
        main.write_text("".join(f"mod {module};\n" for module in modules))
    # The harness keeps the files of a failed test beside this program.
    program = release.folder / "tests"
    arguments = ["--test", "--edition=2024", "--cap-lints=allow", "-Cstrip=debuginfo", *release.rustc_arguments()]
    env = {"CARGO_BIN_EXE_runner": str(release.folder / "runner")}
    output("rustc", *arguments, main, "-o", program, cwd=sources, env=env)
    return program, modules


def choose_tests(release: OldBuild, program: Path, modules: list[str]) -> list[str]:
    """Returns the tests of these modules that are not left out, and prints those that are."""
    listed = re.findall(r"(?m)^(\S+): test$", output(program, "--list"))
    tests = [name for name in listed if name.split("::")[0] in modules]
    for it in EXCEPTIONS["left-out"]:
        if release.name in it["releases"]:
            if it["test"] not in tests:
                raise RuntimeError(f"there is no test {it['test']}: correct commands.toml")
            tests.remove(it["test"])
            print(f"{release.name} left out {it['test']} ({it['kind']}): {it['reason']}", flush=True)
    return tests


def keeps_promise(release: OldBuild, words: list[str]) -> bool:
    """Runs the tests of a release that have one of these words in their names, or all. Prints the outcome."""
    try:
        release.build()
        began = time.monotonic()
        with tempfile.TemporaryDirectory(prefix="tenure-release-") as work:
            program, modules = compile_tests(release, Path(work))
        tests = choose_tests(release, program, modules)
        if not (tests := [name for name in tests if any(word in name for word in words or [""])]):
            raise RuntimeError("it has no such test")
    except (RuntimeError, OSError) as error:
        print(f"{release.name} commands: FAILED\n{error}", flush=True)
        return False
    command = [str(program), "--include-ignored", f"--test-threads={MAX_TESTS}", "--exact", *tests]
    env = {**os.environ, "TENURE_BIN_DIR": str(BIN_DIR)}
    has_passed = subprocess.run(command, env=env, stdin=subprocess.DEVNULL).returncode == 0
    outcome = f"{len(tests)} tests pass" if has_passed else "FAILED"
    print(f"{release.name} commands: {outcome} ({time.monotonic() - began:.0f} s)", flush=True)
    return has_passed


def main() -> int:
    """Returns the exit code."""
    names = [it for it in sys.argv[1:] if "::" not in it]
    words = [it for it in sys.argv[1:] if "::" in it]
    outcomes = [keeps_promise(release, words) for release in chosen(names, releases())]
    if all(outcomes):
        return 0
    print("Scripts of a release rely on what these tests show. Keep it working: see docs/contributing/releases.md.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
