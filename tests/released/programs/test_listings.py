import unittest
from collections import Counter

from common import ROOT


class Listings(unittest.TestCase):
    def test_each_fact_stands_in_one_release_only(self) -> None:
        files = list(ROOT.glob("tests/released/listings/*/*.txt"))
        self.assertTrue(files)
        counts = Counter((file.stem, fact) for file in files for fact in file.read_text().splitlines())
        repeated = [fact for fact, count in counts.items() if count > 1]
        self.assertEqual(len(repeated), 0, f"for example {repeated[:3]}")
