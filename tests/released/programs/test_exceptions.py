import tempfile
import unittest

from exceptions import load


class Exceptions(unittest.TestCase):
    def test_the_committed_lists_are_valid(self) -> None:
        for name in ("exceptions.toml", "commands.toml"):
            self.assertTrue(load(name))

    def test_an_unjustified_entry_ends_the_run(self) -> None:
        for fields, message in [
            ('reason = "r"', "no valid `kind`"),
            ('kind = "break", reason = "r"', "no valid `kind`"),
            ('kind = "timing"', "`reason`"),
            ('kind = "conflict", reason = "r"', "`remedy`"),
            ('kind = "timing", reason = "r", releases = ["0000000"]', "0000000 is not in"),
        ]:
            with self.subTest(fields), tempfile.NamedTemporaryFile("w") as file:
                print(f"edit = [{{ {fields} }}]", file=file, flush=True)
                with self.assertRaisesRegex(SystemExit, message):
                    load(file.name)
