"""A new clone gets the compiled dependencies of another one, and never its crates. The tests use the real cargo."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

CACHE = Path(__file__).resolve().parents[2] / ".ci/cache.py"
# The workspace has downloaded this dependency already. It has a build script.
MANIFEST = 'package = { name = "tenure-sample", edition = "2024" }\ndependencies.anyhow = "1"\n'


class Cache(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # Both exist before the first build, so the times of their sources cannot tell them apart.
        for name in "first", "second":
            (self.folder / name / "src").mkdir(parents=True)
            (self.folder / name / "Cargo.toml").write_text(MANIFEST)
            (self.folder / name / "src/main.rs").write_text(f'use anyhow as _; fn main() {{ print!("{name}"); }}')

    def build(self, name, cache):
        """Builds a clone as .ci/run does, and returns the names of what had to be compiled."""
        env = {**os.environ, "TENURE_CI_CACHE": str(cache), "CARGO_TARGET_DIR": "target"}

        def run(*command):
            return subprocess.check_output(command, cwd=self.folder / name, env=env, text=True)

        run(sys.executable, CACHE, "restore", "target")
        messages = run("cargo", "build", "--quiet", "--offline", "--message-format=json").splitlines()
        run(sys.executable, CACHE, "save", "target")
        self.assertEqual(run("target/debug/tenure-sample"), name)
        return {it["target"]["name"] for it in map(json.loads, messages) if it.get("fresh") is False}

    def test_a_second_clone_compiles_only_its_own_crate(self):
        self.assertIn("anyhow", self.build("first", self.folder / "cache"))
        (self.folder / "first").rename(self.folder / "gone")
        self.assertEqual(self.build("second", self.folder / "cache"), {"tenure-sample"})

    def test_an_empty_name_turns_the_cache_off(self):
        self.build("first", "")
        self.assertIn("anyhow", self.build("second", ""))

    def test_a_cache_that_cannot_be_written_fails_no_build(self):
        self.assertIn("anyhow", self.build("first", self.folder / "first/Cargo.toml/cache"))
