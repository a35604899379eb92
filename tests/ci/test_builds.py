"""The documented commands share their builds, and the programs that users build contain nothing meant for tests."""

import json
import os
import re
import subprocess
import unittest
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ENV = {name: value for name, value in os.environ.items() if not name.startswith(("CARGO_PROFILE", "CARGO_INCREMENTAL"))}


@cache
def units(command):
    """Returns what a command compiles. Two commands share a unit if it has the same key."""
    # The unit graph is not stable, but rust-toolchain.toml pins the compiler.
    script = f"RUSTC_BOOTSTRAP=1 {command} --locked --quiet -Zunstable-options --unit-graph"
    graph = json.loads(subprocess.check_output(script, shell=True, cwd=ROOT, env=ENV))["units"]

    @cache
    def key(index):
        unit = graph[index]
        dependencies = sorted(key(it["index"]) for it in unit["dependencies"])
        return hash(repr({**unit, "profile": {**unit["profile"], "name": ""}, "dependencies": dependencies}))

    return {key(index): unit for index, unit in enumerate(graph)}


def compiled_again(command, *earlier):
    """Returns the libraries that earlier commands have compiled too, but differently."""
    built = {key: unit for other in earlier for key, unit in units(other).items()}
    packages = {unit["pkg_id"] for unit in built.values()}
    new = (unit for key, unit in units(command).items() if key not in built)
    return {unit["target"]["name"] for unit in new if unit["pkg_id"] in packages and unit["target"]["kind"] == ["lib"]}


def documented(page):
    """Returns the commands of cargo in the code blocks of a page, without the arguments of their programs."""
    # `cargo run` cannot print its unit graph, and builds what `cargo build` does.
    text = (ROOT / page).read_text().replace(" --quiet", "").replace("cargo run", "cargo build")
    return re.findall(r"(?m)^(?:\$ )?(cargo .*?)(?: -- .*)?$", text)


class Builds(unittest.TestCase):
    def test_the_first_run_builds_most_of_its_units_as_the_tests_do(self):
        run, test = documented("README.md")[:2]
        # Only what depends on tokio or regex differs: docs/decisions/builds.md.
        self.assertGreater(len(units(run).keys() & units(test).keys()), 0.9 * len(units(run)))

    def test_the_guides_reuse_the_builds_of_the_readme(self):
        first = [*documented("README.md")[:2], "cargo build --bin tenure"]
        self.assertEqual(compiled_again(first[2], first[0]) & {"tokio", "tonic", "rustls"}, set())
        for page in "README.md", "docs/quick-start.md", "docs/tutorial.md", "docs/reference/building.md":
            self.assertTrue(documented(page), page)
            for command in documented(page):
                self.assertEqual(compiled_again(command, *first), set(), command)

    def test_ci_and_long_tests_reuse_the_dependencies_of_cargo_test(self):
        [settings] = re.findall(r"export (CARGO_INCREMENTAL=.*)", (ROOT / ".ci/run").read_text())
        for command in "cargo test", "tests/cargo build --workspace --examples --bins":
            again = compiled_again(f"{settings} {command}", "cargo test")
            self.assertEqual({name for name in again if not name.startswith("tenure_")}, set(), command)

    def test_users_build_no_feature_of_tests(self):
        for profile in "dev", "release", "dist":
            built = units(f"cargo build --profile {profile}").values()
            features = {feature for unit in built for feature in unit["features"]}
            self.assertEqual(features & {"failpoints", "fuzzing", "test-util"}, set(), profile)

    def test_packages_optimise_every_crate_that_they_contain(self):
        # With --target, only build scripts and macros have no platform.
        built = units("cargo build --profile dist --target x86_64-unknown-linux-gnu").values()
        profiles = [unit["profile"] for unit in built if unit["platform"] and unit["mode"] == "build"]
        settings = {(it["opt_level"], it["lto"], it["codegen_units"]) for it in profiles}
        self.assertEqual(settings, {("3", "fat", 1)})
