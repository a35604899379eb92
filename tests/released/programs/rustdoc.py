"""Has rustdoc describe the published crates as JSON.

`cargo doc` would check all dependencies anew, which takes minutes. So rustdoc gets the libraries that the tests have
compiled, and reads only the sources of the crate itself.
"""

import json
import os
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common import output

# These features are entry points for our own tests.
TEST_FEATURES = {"default", "failpoints", "fuzzing"}
# These crates are published only because others need them. Their READMEs offer nothing to programs.
INTERNAL = {"tenure-names", "tenure-text"}
LIBRARY_KINDS = {"lib", "rlib", "proc-macro"}
# The JSON of rustdoc is not stable, but rust-toolchain.toml pins the compiler.
UNSTABLE = {"RUSTC_BOOTSTRAP": "1"}


def build_messages() -> str:
    """Returns cargo's report on the libraries. .ci/run provides it, because another step may hold cargo's lock."""
    if file := os.environ.get("TENURE_BUILD_MESSAGES"):
        return Path(file).read_text()
    # The examples select the features with which `cargo test` has compiled everything.
    return output("cargo", "build", "--locked", "--lib", "--examples", "--message-format=json")


class Workspace:
    """The packages of the workspace, and the libraries that cargo has compiled for its tests."""

    def __init__(self) -> None:
        host = output("rustc", "--print", "host-tuple").strip()
        metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))
        self.packages = {it["name"]: it for it in metadata["packages"] if it["id"] in metadata["workspace_members"]}
        self.out_dirs: dict[str, str] = {}
        self._libraries: dict[str, list[Path]] = {}
        self._dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
        for message in map(json.loads, build_messages().splitlines()):
            if message["reason"] == "build-script-executed":
                self.out_dirs[message["package_id"]] = message["out_dir"]
            elif message["reason"] == "compiler-artifact" and LIBRARY_KINDS & {*message["target"]["kind"]}:
                file = Path(re.sub(r"\.rmeta$", ".rlib", message["filenames"][-1]))
                self._libraries.setdefault(message["package_id"], []).append(file)

    def library(self, name: str) -> Path:
        """Returns the library of a package."""
        return self._libraries[self.packages[name]["id"]][0]

    def dependencies(self, name: str) -> list[str]:
        """Returns the arguments with which the compiler finds the dependencies of a package."""
        own = self.library(name)
        # Each library has a folder of its own.
        arguments = [f"-Ldependency={file.parent}" for files in self._libraries.values() for file in files]
        # A dependency of build scripts is compiled twice. The library knows which of the two it was linked with.
        linked = set(re.findall(r"^\d+ (\S+)", output("rustc", "-Zls=root", own, env=UNSTABLE), re.MULTILINE))
        for dependency in self._dependencies[self.packages[name]["id"]]:
            files = self._libraries.get(dependency["pkg"], [])
            for file in files:
                if len(files) == 1 or file.stem.removeprefix("lib") in linked:
                    arguments += ["--extern", f"{dependency['name']}={file}"]
        return arguments


def crates() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields a feature and the JSON of a crate: first without features, and then with each of them."""
    workspace = Workspace()
    for package in workspace.packages.values():
        if package["publish"] == [] or package["name"] in INTERNAL:
            continue
        target = next(target for target in package["targets"] if "lib" in target["kind"])
        arguments = [target["src_path"], "--crate-name", target["name"], "--edition", target["edition"]]
        arguments += workspace.dependencies(package["name"])
        env = {
            "CARGO_MANIFEST_DIR": str(Path(package["manifest_path"]).parent),
            "CARGO_PKG_NAME": package["name"],
            "CARGO_PKG_VERSION": package["version"],
            "OUT_DIR": workspace.out_dirs.get(package["id"], ""),
        }
        for feature in ["", *sorted(package["features"].keys() - TEST_FEATURES)]:
            enabled = [feature, *package["features"].get("default", [])]
            yield feature, describe([*arguments, *(f'--cfg=feature="{name}"' for name in enabled)], env)


def describe(arguments: list[str], env: dict[str, str]) -> dict[str, Any]:
    """Returns the JSON of the crate that these arguments of rustdoc name."""
    with tempfile.TemporaryDirectory() as out:
        options = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
        output("rustdoc", *arguments, *options, "--crate-type=lib", "--out-dir", out, env={**env, **UNSTABLE})
        return dict(json.loads(next(Path(out).iterdir()).read_text()))
