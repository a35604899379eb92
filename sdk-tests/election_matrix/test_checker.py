"""Tests of the checker, which each matrix runs before it trusts a verdict."""

from __future__ import annotations

import unittest

from .checker import Rule, check
from .timeline import SECOND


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


def timed(text: str) -> str:
    """Turns `word SECONDS rest; ...` into the lines of a log."""
    lines = (line.split() for line in text.split(";") if line.strip())
    return "".join(" ".join([word, str(int(float(at) * SECOND)), *rest]) + "\n" for word, at, *rest in lines)


class JournalTest(unittest.TestCase):
    """Each test changes one thing in a good handover from `a` to `b`."""

    def expect(
        self,
        *rules: Rule,
        a: str = "working 0 1; working 20 1",
        b: str = "working 21 2; working 101 2",
        observer: str = "sees 0 1; sees 21 2",
        journal: str = "yield 18 1; leads 90 b",
        bound: int = 15,
    ) -> None:
        logs = {"a": timed(a), "b": timed(b), "observer": "observing\n" + timed(observer)}
        violations = check(logs, timed(f"begin 0 {bound}; {journal}; end 100"))
        self.assertEqual(tuple(violation.rule for violation in violations), rules)

    def test_a_good_handover_passes(self) -> None:
        self.expect()

    def test_a_yield_does_not_excuse_an_overlap(self) -> None:
        self.expect(Rule.OVERLAP, a="working 0 1; working 21.1 1")

    def test_a_vacancy_may_last_as_long_as_the_bound(self) -> None:
        self.expect(b="working 35 2; working 101 2")
        self.expect(Rule.VACANCY, b="working 35.1 2; working 101 2")
        self.expect(b="working 80 2; working 101 2", bound=60)

    def test_a_vacancy_that_never_ends_is_found(self) -> None:
        self.expect(Rule.VACANCY, Rule.NO_SUCCESSOR, b="")
        self.expect(Rule.VACANCY, Rule.NO_SUCCESSOR, a="", b="")

    def test_the_former_leader_cannot_hide_a_stuck_standby(self) -> None:
        self.expect(Rule.NO_SUCCESSOR, a="working 0 1; working 20 1; working 21 2; working 101 2", b="")

    def test_a_leader_must_work_until_it_is_asked_to_yield(self) -> None:
        self.expect(Rule.LOST, a="working 0 1; working 15 1")
        self.expect(Rule.LOST, journal="yield 18 7; leads 90 b")
        self.expect(Rule.LOST, b="working 21 2; working 99 2")

    def test_no_application_may_exit(self) -> None:
        self.expect(Rule.EXIT, journal="yield 18 1; exit 50 a")

    def test_an_observer_must_report_the_leader_or_lost_contact_in_time(self) -> None:
        self.expect(observer="sees 0 1; sees 20 0; sees 36 2")
        self.expect(observer="sees 0 1; unknown 35; sees 50 2")
        self.expect(Rule.STALE, observer="sees 0 1; sees 20 0; sees 36.1 2")
        self.expect(Rule.STALE, observer="sees 0 1; sees 20 0; sees 50 2")
        self.expect(Rule.STALE, Rule.STALE, observer="sees 0 1; unknown 25; sees 30 1; sees 50 2")

    def test_a_vacancy_does_not_hide_a_stale_observer(self) -> None:
        self.expect(Rule.VACANCY, Rule.STALE, b="working 60 2; working 101 2", observer="sees 0 1; sees 60 2")

    def test_an_observer_must_regain_contact(self) -> None:
        self.expect(Rule.STALE, observer="sees 0 1; unknown 25")

    def test_a_silent_observer_is_stale(self) -> None:
        self.expect(Rule.STALE, Rule.STALE, Rule.STALE, observer="")

    def test_an_observer_must_not_go_back(self) -> None:
        self.expect(Rule.STALE, observer="sees 0 1; sees 21 2; sees 22 1; sees 23 2")

    def test_an_outage_excuses_only_a_loss_and_one_more_duration(self) -> None:
        journal, observer = "outage 10; quorum 40", "sees 0 1; unknown 25; sees 70 2"
        self.expect(b="working 70 2; working 101 2", journal=journal, observer=observer)
        self.expect(Rule.VACANCY, b="working 71 2; working 101 2", journal=journal, observer=observer)
        self.expect(Rule.LOST, b="working 70 2; working 99 2", journal=journal, observer=observer)
        self.expect(Rule.STALE, b="working 70 2; working 101 2", journal=journal, observer="sees 0 1; sees 70 2")


def passes() -> bool:
    tests = unittest.defaultTestLoader.loadTestsFromName(__name__)
    return unittest.TextTestRunner().run(tests).wasSuccessful()
