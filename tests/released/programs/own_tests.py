"""Runs the SDK tests and examples of each release, as git has them, against the present SDKs and server.

A test that is the same today, as are its helpers and its examples, is left to the tests of today. One that is
the same in a later release is left to that release.
"""

import os
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path

import exceptions
from common import BIN_DIR, ROOT, TARGET, output
from rustdoc import Workspace

EXCEPTIONS = exceptions.load("exceptions.toml")["exception"]
MENDED_IN = [commit for it in EXCEPTIONS for commit in it.get("mended-in", [])]
# The number of SDKs that are tested at a time.
MAX_SDKS = 3
OWN_NETWORK = ROOT / "sdk-tests/own-network.sh"
BESIDE_REPLICAS: list[str | Path] = [OWN_NETWORK, sys.executable, ROOT / "sdk-tests/replicas.py"]


class Release:
    """The sources of a release in a folder, with the edits of its exceptions."""

    def __init__(self, commit: str, folder: Path, covered: set[str]) -> None:
        self.name, self.root = commit[:7], folder / commit[:7]
        # The tests that a later release has run, with all the text that they depend on.
        self._covered = covered
        output("git", "archive", f"--prefix={self.name}/", "--output", folder / "sources.tar", commit)
        output("tar", "-xf", "sources.tar", cwd=folder)
        entries = [it for it in EXCEPTIONS if self.name in it.get("releases", [self.name])]
        self.left_out: list[str] = [name for it in entries for name in it.get("left-out", [])]
        self.rust_fixtures: list[list[str]] = [edit for it in entries for edit in it.get("rust-fixtures", [])]
        for entry in entries:
            for pattern, old, new in entry.get("edits", []):
                if not self.edit(pattern, old, new) and "releases" in entry:
                    raise RuntimeError(f"no file {pattern} of {self.name} has {old!r}: correct exceptions.toml")

    def edit(self, pattern: str, old: str, new: str) -> bool:
        """Replaces a regular expression in the files of a pattern. Tells whether one of them has it."""
        files = [file for file in self.files(pattern) if re.search(old, file.read_text())]
        for file in files:
            file.write_text(re.sub(old, new, file.read_text()))
        return bool(files)

    def files(self, *patterns: str) -> list[Path]:
        """Returns the files of these patterns that are not left out."""
        found = (file for pattern in patterns for file in self.root.glob(pattern) if file.is_file())
        return sorted(file for file in found if str(file.relative_to(self.root)) not in self.left_out)

    def differs(self, file: Path) -> bool:
        """Tells whether a file is another today."""
        today = ROOT / file.relative_to(self.root)
        return not today.is_file() or content(file) != content(today)

    def changed(self, files: list[Path], heading: str, uses: dict[str, str]) -> list[tuple[Path, str]]:
        """Returns the file and the name of each test that differs today, or whose file has a helper that does.

        `heading` finds the name of a test. A text with a word of `uses` differs if a file of that pattern does.
        """
        words = [word for pattern, word in uses.items() if any(map(self.differs, self.files(pattern)))]
        tests = []
        for file in files:
            kept = kept_definitions(file.relative_to(self.root))
            other = [it for it in definitions(file) if it not in kept or any(word in it for word in words)]
            if not all(re.search(heading, it) for it in other):
                other = definitions(file)
            helpers = [it for it in definitions(file) if not re.search(heading, it)]
            for text in other:
                names = [name for name in re.findall(heading, text) if name not in self.left_out]
                used = [pattern for pattern, word in uses.items() if any(word in it for it in [text, *helpers])]
                whole = repr([text, helpers, [content(it) for it in self.files(*used)]])
                if names and whole not in self._covered:
                    self._covered.add(whole)
                    tests += [(file, name) for name in names]
        return tests

    def take_present(self, *patterns: str) -> None:
        """Replaces these files of the release by those of today, except for the tests of Go."""
        for pattern in patterns:
            for file in self.root.glob(pattern):
                if not file.name.endswith("_test.go"):
                    file.unlink()
            for file in ROOT.glob(pattern):
                if not file.name.endswith("_test.go"):
                    copy = self.root / file.relative_to(ROOT)
                    copy.parent.mkdir(parents=True, exist_ok=True)
                    shutil.copy(file, copy)


def content(file: Path) -> list[str]:
    """Returns what counts of a file: the code of a page, or a source without its module comment."""
    text = file.read_text()
    return text.split("```")[1::2] if file.suffix == ".md" else [re.sub(r"(?m)^//!.*\n", "", text)]


def definitions(file: Path, text: str | None = None) -> list[str]:
    """Returns the tests and the helpers in a file, without imports and without the words for their visibility."""
    indent = " {0,4}" if file.suffix == ".java" else ""
    text = file.read_text() if text is None else text
    parts = re.split(rf"\n\n+(?={indent}\S)", re.sub(r"pub\(crate\) |private ", "", text).strip())
    return [part for part in parts if not re.search(r"(?m)^(import|from|use) |^//!", part)]


@cache
def kept_definitions(path: Path) -> set[str]:
    """Returns the tests and helpers of a file of today, also in the words that they had before they were mended."""

    def name(definition: str) -> str:
        found = re.search(r"\b(?:fn|def|func|const|void) (\w+)", definition)
        return found[1] if found else definition

    if not (ROOT / path).is_file():
        return set()
    kept = set(definitions(ROOT / path))
    for commit in reversed(MENDED_IN):
        if not output("git", "diff", "--name-only", "--diff-filter=M", f"{commit}^", commit, "--", path):
            continue
        before = definitions(path, output("git", "show", f"{commit}^:{path}"))
        after = definitions(path, output("git", "show", f"{commit}:{path}"))
        # What has changed again since then no longer stands for its earlier words.
        changed_since = {name(it) for it in after if it not in kept}
        if changed_since - {name(it) for it in before}:
            # The commit has added this helper, which may be a part of any test.
            continue
        kept |= {it for it in before if name(it) not in changed_since}
    return kept


def passed(printed: str, pattern: str) -> int:
    """Returns the number of tests that have passed, each of which prints a line of this pattern."""
    if not (count := len(re.findall(pattern, printed, re.MULTILINE))):
        raise RuntimeError(f"no test has run:\n{printed}")
    return count


@cache
def pytest() -> Path:
    """Installs the present SDK with the frameworks, and returns the program that tests it."""
    programs, sdk = TARGET / "released-python/bin", ROOT / "sdk/python"
    if not (programs / "pytest").exists():
        output(sys.executable, "-m", "venv", "--clear", programs.parent)
    output(programs / "pip", "install", "--no-compile", "-r", sdk / "tests/requirements.txt")
    output(programs / "pip", "install", "--no-index", "--no-build-isolation", "--force-reinstall", sdk)
    return programs / "pytest"


def python(release: Release) -> int:
    uses = {"README.md": "README", "tests/workers/**/*": "workers", "tests/conftest.py": "", "tests/support.py": ""}
    uses = {f"sdk/python/{pattern}": word for pattern, word in uses.items()}
    if not (changed := release.changed(release.files("sdk/python/tests/test_*.py"), r"(?m)^def (test_\w+)", uses)):
        return 0
    release.take_present("sdk-tests/*.py", ".ci/*skip*")
    tests = [f"{file}::{name}" for file, name in changed]
    options = ["-q", "-rpfE", "-p", "report_skips", "--timeout", "180"]
    return passed(output(OWN_NETWORK, pytest(), *options, *tests, cwd=release.root / "sdk/python"), "^PASSED ")


def go(release: Release) -> int:
    uses = {"sdk/go/README.md": "README", "sdk/go/support_test.go": ""}
    if not (changed := release.changed(release.files("sdk/go/*_test.go"), r"(?m)^func (Test\w+)", uses)):
        return 0
    release.take_present("sdk/go/**/*.go", "sdk/go/go.mod")
    names = "|".join(name for _, name in changed)
    command = ["go", "test", "-v", "-vet=off", "-count=1", "-timeout=5m", f"-run=^({names})$"]
    return passed(output(*BESIDE_REPLICAS, *command, cwd=release.root / "sdk/go"), "^--- PASS")


def javascript(release: Release) -> int:
    files, uses = release.files("sdk/js/test/*.test.js"), {"sdk/js/README.md": "README"}
    if not (changed := release.changed(files, r"(?m)^ *test\(.(.+?)['\"`], ", uses)):
        return 0
    release.take_present("sdk/js/src/**/*.js", "sdk/js/index.js", "sdk/js/package.json")
    command = ["node", "--test", "--test-reporter=tap", "--test-timeout=300000"]
    # A name may be a template.
    command += ["--test-name-pattern=" + re.sub(r"\$\{.*?\}|[^\w ]", ".*", name) for _, name in changed]
    return passed(output(*BESIDE_REPLICAS, *command, *{file for file, _ in changed}), r"^ok (?!.*(# SKIP|\.js$))")


def java(release: Release) -> int:
    files, uses = release.files("sdk/java/src/**/*Tests.java"), {"sdk/java/README.md": "README"}
    if not (changed := release.changed(files, r"public static void (\w+)\(\)", uses)):
        return 0
    release.take_present("sdk/java/src/main/**/*.java")
    sdk, quick = release.root / "sdk/java", "-XX:TieredStopAtLevel=1"
    output("javac", f"-J{quick}", "-encoding", "UTF-8", "-d", sdk / "classes", *sdk.glob("src/**/*.java"))
    names = "|".join(name for _, name in changed)
    command = ["java", quick, f"-Dsdk.dir={sdk}", "-cp", f"{sdk}/classes", "dev.tenure.Runner", f"^({names})$"]
    return passed(output(*BESIDE_REPLICAS, *command), "^ok ")


workspace = cache(Workspace)


def rustc(package: str, source: Path, program: Path, *options: str) -> None:
    """Compiles a test or an example of a package against the libraries that cargo has built."""
    own = f"--extern={package.replace('-', '_')}={workspace().library(package)}"
    arguments = ["--edition=2024", "--cap-lints=allow", "-Cstrip=debuginfo", own, *workspace().dependencies(package)]
    env = {"CARGO_BIN_EXE_candidate": str(BIN_DIR / "candidate")}
    output("rustc", *arguments, *options, source, "-o", program, env=env)


def rust(release: Release) -> int:
    # The first release has a program for each file of tests.
    tests = release.files("tests/process/tests/sdk/*.rs", "tests/tests/sdk_*.rs", "tests/tests/examples.rs")
    tests = [file for file in tests if file.stem != "main"]
    heading = r"(?s)#\[(?:tokio::)?test\b.*?fn (\w+)"
    if not (changed := release.changed(tests, heading, {"client/examples/*.rs": "binaries::examples"})):
        return 0
    for old, new in release.rust_fixtures:
        release.edit("tests/**/*.rs", old, new)
    programs, main = Path(tempfile.mkdtemp(dir=release.root)), tests[0].with_name("main.rs")
    (programs / "examples").mkdir()
    for name in "tenure", "tenured":
        (programs / name).symlink_to(BIN_DIR / name)
    for example in release.files("client/examples/*.rs"):
        if release.differs(example):
            rustc("tenure-client", example, programs / "examples" / example.stem)
        else:
            (programs / "examples" / example.stem).symlink_to(BIN_DIR / "examples" / example.stem)
    main.write_text("".join(f"mod {file.stem};\n" for file in tests))
    rustc("tenure-tests", main, programs / "tests", "--test")
    options = ["--include-ignored", "--test-threads=3", "--exact", *(f"{file.stem}::{name}" for file, name in changed)]
    printed = output(OWN_NETWORK, programs / "tests", *options, env={"TENURE_BIN_DIR": str(programs)})
    return passed(printed, r" \.\.\. ok$")


SDKS: dict[str, Callable[[Release], int]] = {"rust": rust, "python": python, "go": go, "js": javascript, "java": java}


def keeps_promise(sdk: str, release: Release) -> bool:
    """Runs the tests that a release has for an SDK, and prints the outcome."""
    began = time.monotonic()
    try:
        count = SDKS[sdk](release)
    except (RuntimeError, OSError) as error:
        print(f"{release.name} {sdk}: FAILED\n{error}", flush=True)
        return False
    outcome = f"{count} tests pass ({time.monotonic() - began:.0f} s)" if count else "has no test of its own"
    print(f"{release.name} {sdk}: {outcome}", flush=True)
    return True


def main() -> int:
    """Returns the exit code."""
    sdks = list(dict.fromkeys(sys.argv[1:] or SDKS))
    if unknown := set(sdks) - SDKS.keys():
        sys.exit(f"{min(unknown)} is no SDK: use {', '.join(SDKS)}")
    if not (BIN_DIR / "tenured").exists():
        sys.exit(f"{BIN_DIR} has no tenured: run `cargo test`, or set TENURE_BIN_DIR")
    os.environ["TENURE_BIN_DIR"] = str(BIN_DIR)
    commits = re.findall(r"(?m)^\w{40}", (ROOT / "tests/releases").read_text())
    with tempfile.TemporaryDirectory(prefix="tenure-releases-") as folder, ThreadPoolExecutor(MAX_SDKS) as pool:
        covered: set[str] = set()
        try:
            releases = [Release(commit, Path(folder), covered) for commit in reversed(commits)]
        except RuntimeError as error:
            sys.exit(f"The releases cannot be taken from the history of git, which must be whole: {error}")
        outcomes = list(pool.map(lambda sdk: [keeps_promise(sdk, release) for release in releases], sdks))
    if all(map(all, outcomes)):
        return 0
    print("Programs of a release rely on what these tests show. Keep it working: see docs/contributing/releases.md.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
