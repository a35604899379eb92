"""Tests of the checker, which elections.py runs before it trusts a verdict."""

from __future__ import annotations

import unittest

from .checker import Rule, check


def log(token: int, *times: int) -> str:
    return "".join(f"working {time} {token}\n" for time in times)


class CheckerTest(unittest.TestCase):
    def expect(self, *rules: Rule, **logs: str) -> None:
        self.assertEqual(tuple(violation.rule for violation in check(logs)), rules)

    def test_leaders_may_take_turns(self) -> None:
        self.expect(a="campaigning\n" + log(9, 1, 2) + log(11, 5) + "stopping\nshut down\n", b=log(10, 3, 4))

    def test_one_late_step_is_an_overlap(self) -> None:
        self.expect(Rule.OVERLAP, a=log(1, 10, 21), b=log(2, 20, 30))

    def test_the_order_of_lines_does_not_hide_an_overlap(self) -> None:
        self.expect(Rule.OVERLAP, a=log(1, 21, 10), b=log(2, 30, 20))

    def test_an_old_token_must_not_work_after_a_newer_term(self) -> None:
        self.expect(Rule.OVERLAP, a=log(1, 40), b=log(2, 20, 30))

    def test_two_terms_of_one_process_can_overlap(self) -> None:
        self.expect(Rule.OVERLAP, a=log(1, 10, 30) + log(2, 20), b=log(3, 40))

    def test_a_token_has_one_holder(self) -> None:
        self.expect(Rule.OVERLAP, a=log(1, 10), b=log(1, 20))

    def test_another_holder_must_take_over(self) -> None:
        self.expect(Rule.NO_SUCCESSOR, a="", b="")
        self.expect(Rule.NO_SUCCESSOR, a=log(1, 10) + log(2, 20), b="campaigning\n")

    def test_an_unknown_line_is_reported(self) -> None:
        self.expect(Rule.MALFORMED, a=log(1, 10) + "working 3e1 1\n", b=log(2, 20))

    def test_an_unfinished_line_is_not_read(self) -> None:
        self.expect(a=log(11, 10), b=log(12, 20) + "working 30 1")
