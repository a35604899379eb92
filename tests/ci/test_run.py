"""`.ci/run` selects, schedules and reports its steps. The tests run it in a small repository of their own."""

import os
import runpy
import shutil
import subprocess
import tempfile
import unittest
from fnmatch import fnmatchcase
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = "# Title\n\nSome prose.\n\n```console\n$ true\n```\n"


class Repository(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="a repository ")))
        shutil.copytree(ROOT / ".ci", self.root / ".ci")
        (self.root / "sdk-tests").mkdir()
        shutil.copy(ROOT / "sdk-tests/need-packages.sh", self.root / "sdk-tests")
        self.write("README.md", PAGE)
        self.write("sdk/go/client.go", "package tenure\n")
        self.git("init")
        self.commit()
        self.git("tag", "base")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def git(self, *arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True, capture_output=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--message", "Change")

    def ci(self, *arguments, code=0):
        env = {**os.environ, "CARGO_TARGET_DIR": "target", "TENURE_CI_CACHE": ""}
        command = [self.root / ".ci/run", *arguments]
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=120, check=False)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout

    def steps(self, *arguments):
        return set(self.ci("--dry-run", *arguments).split())


class Selection(Repository):
    def test_no_change_selects_nothing(self):
        self.assertEqual(self.steps("changed", "base"), set())

    def test_prose_selects_only_the_checks_of_pages(self):
        self.write("README.md", PAGE.replace("Some", "Other"))
        self.write("docs/größe und\nform.md", "New prose.\n")
        self.assertEqual(self.steps("changed", "base"), {"docs", "site"})

    def test_an_example_selects_the_steps_that_run_it(self):
        self.write("README.md", PAGE.replace("true", "false"))
        self.assertLessEqual({"tutorial", "readme"}, self.steps("changed", "base"))

    def test_the_server_selects_long_steps_and_every_sdk(self):
        self.write("server/src/lib.rs", "")
        self.commit()
        self.assertLessEqual({"clippy", "test", "upgrades", "bugs", "sdk-java"}, self.steps("changed", "base"))

    def test_a_moved_file_selects_the_steps_of_both_places(self):
        self.git("mv", "sdk/go", "sdk/js")
        self.commit()
        selected = {step for step in self.steps("changed", "base") if step.startswith("sdk-")}
        self.assertEqual(selected, {"sdk-go", "sdk-js"})

    def test_an_unknown_path_or_base_selects_all(self):
        for base in "missing", "":
            self.assertEqual(self.steps("changed", base), self.steps("all"))
        self.write("new/thing.txt", "")
        self.assertEqual(self.steps("changed", "base"), self.steps("all"))

    def test_wrong_arguments_are_rejected(self):
        for arguments in ["changed"], ["changed", "--help"], ["changed", "base", "test"], ["missing"]:
            self.ci(*arguments, code=2)

    def test_the_rules_name_every_step_and_only_files_and_steps_that_exist(self):
        affected = runpy.run_path(str(ROOT / ".ci/affected.py"))
        listing = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], cwd=ROOT, text=True)
        files = listing.splitlines()
        named = {step for file in files for step in affected["steps_for"](file, True)}
        self.assertEqual(named, self.steps("all") | {"all"})
        for pattern in " ".join([*affected["RULES"], *affected["EXAMPLES"]]).split():
            self.assertTrue(any(fnmatchcase(file, pattern) for file in files), pattern)


class Scheduling(Repository):
    def replace_steps(self, script):
        with (self.root / ".ci/steps.sh").open("a") as steps:
            steps.write("cargo() { :; }; install_programs() { :; }; step_programs() { :; }\n" + script)

    def test_side_steps_run_at_once_and_before_those_that_need_a_quiet_machine(self):
        self.replace_steps("""
            meet() { touch "$1"; timeout 60 sh -c "until [ -e $2 ]; do sleep 0.1; done"; echo "$1" >>ended; }
            step_sdk_go() { meet go js; }
            step_sdk_js() { meet js go; }
            step_chaos() { [ "$(wc -l <ended)" = 2 ]; }
        """)
        left_out = self.ci("sdk-go", "sdk-js", "chaos").split("left out:")[1].splitlines()[0].split()
        self.assertEqual(self.steps("all") - set(left_out), {"sdk-go", "sdk-js", "chaos"})

    def test_a_failure_in_the_background_fails_the_run_after_the_other_steps(self):
        self.replace_steps("step_sdk_go() { false; true; }; step_chaos() { touch ran; }")
        self.assertIn("sdk-go FAILED", self.ci("sdk-go", "chaos", code=1))
        self.assertTrue((self.root / "ran").exists())
