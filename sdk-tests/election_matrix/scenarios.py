"""The rows of the matrix. Each causes a fault and a hand-over, and the checker then reads the logs."""

from __future__ import annotations

from collections.abc import Callable
from signal import SIGCONT, SIGSTOP, SIGTERM
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from waiting import until

from .apps import DURATION_MS, PATIENCE, App, Election

# A leader that works so long with one token has renewed its lease.
RENEWED_MS = 1.5 * DURATION_MS


class Scenario(NamedTuple):
    play: Callable[[Election], None]
    # The only client to which the scenario applies, if there is one.
    only: str = ""
    # True for a control, which proves that the matrix can see an overlap.
    must_overlap: bool = False


def _pause_until_replaced(leader: App, standby: App) -> None:
    leader.send(SIGSTOP)
    standby.wait_for_work()
    leader.send(SIGCONT)


def shutdown(election: Election) -> None:
    leader, standby = election.start("none")
    leader.shut_down()
    standby.wait_for_work()


def pause(election: Election) -> None:
    leader, standby = election.start("none")
    _pause_until_replaced(leader, standby)
    standby.shut_down()
    until(lambda: len(leader.terms()) > 1, "the first leader leads again", PATIENCE)


def block(election: Election) -> None:
    leader, standby = election.start("block")
    # A runtime that preempts the work keeps the lease, and any other loses it.
    until(
        lambda: standby.longest_term_ms() > 500 or leader.longest_term_ms() > RENEWED_MS,
        "the blocked leader has kept or lost its lease",
        PATIENCE,
    )
    leader.shut_down()
    standby.wait_for_work()


def block_one(election: Election) -> None:
    leader, standby = election.start("block-one")
    leader.wait_for_work(RENEWED_MS)
    expect(not standby.terms(), "one blocked worker has cost the leader its lease")
    leader.kill()
    standby.wait_for_work()


def panic(election: Election) -> None:
    _, standby = election.start("panic")
    standby.wait_for_work(DURATION_MS / 4)


def panic_released(election: Election) -> None:
    # The background step must outlast the hand-over, even on a busy machine.
    election.duration_ms = 60_000
    _, standby = election.start("panic", "released")
    standby.wait_for_work(2000)


def slow_stop(election: Election) -> None:
    leader, standby = election.start("slow-stop")
    _pause_until_replaced(leader, standby)
    leader.wait_for_line("stopping")
    leader.send(SIGTERM)
    # A leader that has swallowed the signal now gets the lease again.
    standby.shut_down()
    leader.expect_shutdown()
    expect_equal(len(leader.terms()), 1, "the number of terms of the leader")


SCENARIOS = {
    "shutdown": Scenario(shutdown),
    "pause": Scenario(pause),
    "block": Scenario(block),
    "block-one": Scenario(block_one, only="rust"),
    "panic": Scenario(panic),
    "panic-released": Scenario(panic_released, must_overlap=True),
    "slow-stop": Scenario(slow_stop),
}
