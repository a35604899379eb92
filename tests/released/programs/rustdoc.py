"""Has rustdoc describe the published crates as JSON.

`cargo doc` would check all dependencies anew, which takes minutes. So rustdoc gets the libraries that the tests have
compiled, and reads only the sources of the crate itself.
"""

import json
import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from common import output

# These features are entry points for our own tests.
TEST_FEATURES = {"default", "failpoints", "fuzzing"}
# The JSON of rustdoc is not stable, but rust-toolchain.toml pins the compiler.
UNSTABLE = {"RUSTC_BOOTSTRAP": "1"}


def crates() -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields a feature and the JSON of a crate: first without features, and then with each of them."""
    host = output("rustc", "--print", "host-tuple").strip()
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host))
    # The examples select the features with which `cargo test --workspace` has compiled everything.
    build = output("cargo", "build", "--locked", "--workspace", "--lib", "--examples", "--message-format=json")
    libraries: dict[str, list[str]] = {}
    out_dirs: dict[str, str] = {}
    for message in map(json.loads, build.splitlines()):
        if message["reason"] == "build-script-executed":
            out_dirs[message["package_id"]] = message["out_dir"]
        elif message["reason"] == "compiler-artifact" and {"lib", "rlib", "proc-macro"} & {*message["target"]["kind"]}:
            libraries.setdefault(message["package_id"], []).append(message["filenames"][-1])
    dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    for package in metadata["packages"]:
        if package["id"] not in metadata["workspace_members"] or package["publish"] == []:
            continue
        target = next(target for target in package["targets"] if "lib" in target["kind"])
        own = Path(libraries[package["id"]][0])
        arguments = [target["src_path"], "--crate-name", target["name"], "--edition", target["edition"]]
        arguments += ["-L", f"dependency={own.parent}"]
        # A dependency of build scripts is compiled twice. The library knows which of the two it was linked with.
        linked = set(re.findall(r"^\d+ (\S+)", output("rustc", "-Zls=root", own, env=UNSTABLE), re.MULTILINE))
        for dependency in dependencies[package["id"]]:
            for file in libraries.get(dependency["pkg"], []):
                if Path(file).stem.removeprefix("lib") in linked:
                    arguments += ["--extern", f"{dependency['name']}={file}"]
        env = {
            "CARGO_MANIFEST_DIR": str(Path(package["manifest_path"]).parent),
            "CARGO_PKG_NAME": package["name"],
            "CARGO_PKG_VERSION": package["version"],
            "OUT_DIR": out_dirs.get(package["id"], ""),
        }
        for feature in ["", *sorted(package["features"].keys() - TEST_FEATURES)]:
            enabled = [feature, *package["features"].get("default", [])]
            yield feature, _describe([*arguments, *(f'--cfg=feature="{name}"' for name in enabled)], env)


def _describe(arguments: list[str], env: dict[str, str]) -> dict[str, Any]:
    with tempfile.TemporaryDirectory() as out:
        options = ["-Zunstable-options", "--output-format=json", "--document-hidden-items", "--cap-lints=allow"]
        output("rustdoc", *arguments, *options, "--crate-type=lib", "--out-dir", out, env={**env, **UNSTABLE})
        return dict(json.loads(next(Path(out).iterdir()).read_text()))
