"""Published crates require the versions that we test, because their users do not inherit Cargo.lock."""

import tomllib
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
KINDS = ("dependencies", "build-dependencies", "dev-dependencies")

Table = dict[str, Any]


def read(path: str) -> Table:
    return tomllib.loads((ROOT / path).read_text())


def requirements(manifest: Table, inherited: Table) -> Iterator[tuple[str, str]]:
    """Yields the package and the version requirement of each dependency that has one."""
    for section in manifest, *manifest.get("target", {}).values():
        for kind in KINDS:
            for name, own in section.get(kind, {}).items():
                entry = inherited[name] if isinstance(own, dict) and own.get("workspace") else own
                if isinstance(entry, str):
                    yield name, entry
                elif "version" in entry:
                    yield entry.get("package", name), entry["version"]


def locked(crate: str, packages: list[Table]) -> set[tuple[str, str]]:
    """Returns the package and the version of each direct dependency of a crate."""
    # The lock file names the version of a dependency only if it has several.
    names = next(package for package in packages if package["name"] == crate).get("dependencies", [])
    return {
        (package["name"], package["version"].partition("+")[0])
        for package in packages
        if package["name"] in names or f"{package['name']} {package['version']}" in names
    }


class Requirements(unittest.TestCase):
    def test_every_requirement_of_a_published_crate_names_the_locked_version(self) -> None:
        workspace, packages = read("Cargo.toml")["workspace"], read("Cargo.lock")["package"]
        manifests = [read(f"{member}/Cargo.toml") for member in workspace["members"]]
        published = {it["package"]["name"]: it for it in manifests if "publish" not in it["package"]}
        self.assertIn("tenure-client", published)
        wrong = set()
        for crate, manifest in published.items():
            tested = locked(crate, packages)
            for name, requirement in requirements(manifest, workspace["dependencies"]):
                if (name, requirement.removeprefix("=")) not in tested:
                    versions = " or ".join(version for package, version in tested if package == name)
                    wrong.add(f'{name}: replace "{requirement}" with "{versions}" in Cargo.toml')
        self.assertFalse(wrong, "\n" + "\n".join(sorted(wrong)))
