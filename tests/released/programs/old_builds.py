"""Builds the `tenure` of a release, and the libraries that its process tests need, from the history of git.

It builds no server, and optimises nothing. What it has built stays below the target folder.
"""

import fcntl
import json
import os
import re
import shutil
import sys
import tempfile
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from common import BIN_DIR, ROOT, TARGET, output
from rustdoc import UNSTABLE

# tests/process/src/installed.rs builds the servers of releases here, with the same settings and the same lock.
SHARED_TARGET = TARGET / "debug/tenure-tests/releases"
SETTINGS = {
    "RUSTFLAGS": "",
    "CARGO_PROFILE_DEV_OPT_LEVEL": "0",
    "CARGO_PROFILE_DEV_DEBUG": "false",
    "CARGO_INCREMENTAL": "0",
}
# The cluster version of the first release that has `tenure cron` and `tenure shards`.
FIRST_VERSION_WITH_RUNNERS = 7


@dataclass(frozen=True)
class OldBuild:
    """A line of tests/releases, and what is built of that commit."""

    commit: str
    version: int

    @property
    def name(self) -> str:
        return self.commit[:7]

    @property
    def folder(self) -> Path:
        """Has the helper `runner`, the libraries of the release, and its `tenure` if that has runners."""
        return TARGET / "released-builds" / self.name

    @property
    def has_runners(self) -> bool:
        return self.version >= FIRST_VERSION_WITH_RUNNERS

    def unpack(self, folder: Path) -> Path:
        """Puts the sources below a folder that is in no workspace, and returns their root."""
        sources, archive = folder / self.name, folder / f"{self.name}.tar"
        try:
            output("git", "archive", "--output", archive, self.commit)
        except RuntimeError as error:
            raise RuntimeError(f"git does not have {self.name} here: run `git fetch --unshallow`\n{error}") from error
        sources.mkdir()
        # With the times of the commit, cargo could take what it has built of another commit for up to date.
        output("tar", "--touch", "-xf", archive, cwd=sources)
        # The libraries must fit the compiler of this checkout, which links the tests.
        shutil.copy(ROOT / "rust-toolchain.toml", sources)
        # The profiles would optimise, and would differ between commits.
        sections = (sources / "Cargo.toml").read_text().split("\n[")
        (sources / "Cargo.toml").write_text("\n[".join(it for it in sections if not it.startswith("profile.")))
        return sources

    def build(self) -> dict[str, str]:
        """Fills the folder unless it is complete. Returns the library of each crate that the tests may name."""
        # Only the compiler that has built a library can link it.
        receipt = self.folder / f"libraries-{output('rustc', '--version').split()[1]}.json"
        SHARED_TARGET.parent.mkdir(parents=True, exist_ok=True)
        with SHARED_TARGET.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not receipt.exists() or not all(map(os.path.exists, json.loads(receipt.read_text()).values())):
                began = time.monotonic()
                with tempfile.TemporaryDirectory(prefix="tenure-release-") as folder:
                    libraries = self._compile(self.unpack(Path(folder)))
                receipt.write_text(json.dumps(libraries))
                print(f"{self.name} is built ({time.monotonic() - began:.0f} s)", flush=True)
            return dict(json.loads(receipt.read_text()))

    def rustc_arguments(self) -> list[str]:
        """Returns the arguments with which the compiler finds the dependencies of the tests."""
        externs = [f"--extern={name}={file}" for name, file in self.build().items()]
        folders = [self.folder, *SHARED_TARGET.glob("debug/build/*/*/out")]
        return [*externs, *(f"-Ldependency={folder}" for folder in folders)]

    def _compile(self, sources: Path) -> dict[str, str]:
        programs = ["runner", "tenure"] if self.has_runners else ["runner"]
        # Both packages are always chosen, so that all releases ask for the same features of their dependencies.
        command = ["cargo", "build", "--locked", "--package=tenure-tests", "--package=tenure-cli"]
        command += [f"--target-dir={SHARED_TARGET}", "--message-format=json-render-diagnostics"]
        printed = output(*command, *(f"--bin={name}" for name in programs), cwd=sources, env=SETTINGS)
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        for name in programs:
            shutil.copy(SHARED_TARGET / "debug" / name, self.folder)
        artifacts = [it for it in map(json.loads, printed.splitlines()) if it["reason"] == "compiler-artifact"]
        return self._keep_libraries(artifacts, sources)

    def _keep_libraries(self, artifacts: list[dict[str, Any]], sources: Path) -> dict[str, str]:
        files: dict[str, list[Path]] = {}
        for artifact in artifacts:
            for file in (Path(it) for it in artifact["filenames"] if it.endswith(".rlib")):
                # The next release overwrites the crates of the workspace.
                kept = Path(shutil.copy(file, self.folder)) if artifact["package_id"].startswith("path+") else file
                files.setdefault(artifact["target"]["name"], []).append(kept)
        manifest = next(it["manifest_path"] for it in artifacts if it["target"]["name"] == "tenure_tests")
        names = ["tenure-tests", *tomllib.loads(Path(manifest).read_text())["dependencies"]]
        # A dependency of build scripts is compiled twice. The harness knows which of the two it was linked with.
        linked = output("rustc", "-Zls=root", files["tenure_tests"][0], cwd=sources, env=UNSTABLE).split()
        return {
            name: str(file)
            for name in (it.replace("-", "_") for it in names)
            for file in files[name]
            if len(files[name]) == 1 or file.stem.removeprefix("lib") in linked
        }


def releases() -> list[OldBuild]:
    """Returns all releases, newest first."""
    lines = re.findall(r"(?m)^(\w{40}) (\d+)$", (ROOT / "tests/releases").read_text())
    return [OldBuild(commit, int(version)) for commit, version in reversed(lines)]


def chosen(names: list[str], among: list[OldBuild]) -> list[OldBuild]:
    """Returns the releases with these names, or all if there is no name. Exits if this build has no programs."""
    if unknown := set(names) - {it.name for it in among}:
        sys.exit(f"{min(unknown)} is no release with such tests: use {', '.join(it.name for it in among)}")
    for program in "tenure", "tenured":
        if not (BIN_DIR / program).exists():
            sys.exit(f"{BIN_DIR} has no {program}: run `cargo build`, or set TENURE_BIN_DIR")
    return [it for it in among if not names or it.name in names]
