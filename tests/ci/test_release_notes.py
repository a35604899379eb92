"""`.ci/release-notes` accepts only the tag of the current version, and prints only that version's notes."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CHANGELOG = "# Changelog\n\n## 1.2.30\n\n- Later.\n\n## 1.2.3\n\n- See [a](docs/a.md#b).\n\n## 1.2.2\n\n- Earlier.\n"


class ReleaseNotes(unittest.TestCase):
    def notes(self, version, tag):
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / ".ci", root / ".ci")
        (root / "Cargo.toml").write_text(f'[workspace.package]\nversion = "{version}"\n')
        (root / "CHANGELOG.md").write_text(CHANGELOG)
        env = os.environ | {"GITHUB_SERVER_URL": "https://host.example", "GITHUB_REPOSITORY": "team/tenure"}
        command = [root / ".ci/release-notes", tag]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=60, check=False)

    def test_the_notes_are_the_section_of_the_tag_with_absolute_links(self):
        done = self.notes("1.2.3", "v1.2.3")
        expected = "- See [a](https://host.example/team/tenure/blob/v1.2.3/docs/a.md#b).\n"
        self.assertEqual((done.returncode, done.stdout), (0, expected))

    def test_a_tag_of_another_version_is_rejected(self):
        done = self.notes("1.2.3", "v1.2.2")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
        self.assertIn("tag this commit as v1.2.3", done.stderr)

    def test_a_version_without_notes_is_rejected(self):
        done = self.notes("1.2.4", "v1.2.4")
        self.assertEqual((done.returncode, done.stdout), (1, ""))
        self.assertIn("no section for 1.2.4", done.stderr)
