"""The rows of the matrix. Each causes a fault and a hand-over, and the checker then reads the logs."""

from __future__ import annotations

import time
from collections.abc import Callable
from signal import SIGCONT, SIGSTOP, SIGTERM
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from waiting import until

from .apps import PATIENCE, App, Election

# An election survives an outage of this many seconds whenever it begins, with a second to spare.
OUTAGE = 6.5


class Scenario(NamedTuple):
    play: Callable[[Election], None]
    # The only client to which the scenario applies, if there is one.
    only: str = ""
    # True for a control, which proves that the matrix can see an overlap.
    must_overlap: bool = False
    # True if the applications hold a plain lock, as `tenure exec` does.
    is_lock: bool = False

    def applies_to(self, client: str) -> bool:
        return self.only in ("", client) and (self.is_lock or client != "exec")


def _renewed_ms(election: Election) -> float:
    """Returns a time for which a leader can work with one token only if it renews its lease."""
    return 1.5 * election.duration_ms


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
        lambda: standby.longest_term_ms() > 500 or leader.longest_term_ms() > _renewed_ms(election),
        "the blocked leader has kept or lost its lease",
        PATIENCE,
    )
    leader.shut_down()
    standby.wait_for_work()


def block_one(election: Election) -> None:
    leader, standby = election.start("block-one")
    leader.wait_for_work(_renewed_ms(election))
    expect(not standby.terms(), "one blocked worker has cost the leader its lease")
    leader.kill()
    standby.wait_for_work()


def panic(election: Election) -> None:
    _, standby = election.start("panic")
    standby.wait_for_work(election.duration_ms / 4)


def leak(election: Election) -> None:
    # The background step must outlast the hand-over, even on a busy machine.
    election.duration_ms = 60_000
    _, standby = election.start("leak")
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


def full_heap(election: Election) -> None:
    leader, standby = election.start("full-heap")
    # Some runtimes end the process. In the others the work goes on until the SDK notifies it.
    until(lambda: leader.has_exited() or leader.has_said("heap is free"), "the heap has been full", PATIENCE)
    outlasts_fault = leader.longest_term_ms() + _renewed_ms(election)
    until(
        lambda: standby.longest_term_ms() > 2000 or leader.longest_term_ms() > outlasts_fault,
        "the leader has kept or lost its lease",
        PATIENCE,
    )
    if standby.terms() and not leader.has_exited():
        standby.shut_down()
        until(
            lambda: any(term.last - term.first > 1000 * _renewed_ms(election) for term in leader.terms()[1:]),
            "the first leader leads again, and renews its lease",
            PATIENCE,
        )
    elif not leader.has_exited():
        leader.shut_down()
        standby.wait_for_work()


def close(election: Election) -> None:
    leader, standby = election.start("close")
    # Most of the first step is still to come.
    leader.shut_down()
    standby.wait_for_work(election.duration_ms / 5)
    last_step, first_step = leader.terms()[-1].last, standby.terms()[0].first
    expect(first_step - last_step < 1000 * election.duration_ms / 3, "the lease has expired instead of being released")


def stuck(election: Election) -> None:
    leader, standby = election.start("stuck")
    leader.send(SIGTERM)
    leader.wait_for_line("still running")
    leader.wait_for_line("unhealthy")
    standby.wait_for_work()
    expect(not leader.has_exited(), "the lease has ended with the process, and not because the SDK gave it up")


def sick(election: Election) -> None:
    leader, standby = election.start("sick")
    leader.sick_file.touch()
    standby.wait_for_work()
    leader.sick_file.unlink()
    election.expect_queue(leader)
    leader.sick_file.touch()
    election.expect_queue()
    standby.shut_down()
    time.sleep(2)
    expect_equal(len(leader.terms()), 1, "the number of terms of the unhealthy candidate")
    leader.sick_file.unlink()
    until(lambda: len(leader.terms()) > 1, "the recovered candidate leads again", PATIENCE)


def lock_cut_off(election: Election) -> None:
    holder, waiter, relay = election.start_with_lock()
    relay.freeze()
    waiter.wait_for_work()
    gap_ms = (waiter.terms()[0].first - holder.terms()[0].last) / 1000
    # A step of this length, begun after the holder's last check, would have ended in time.
    expect(gap_ms > 0.3 * election.duration_ms, f"the holder had only {gap_ms:.0f} ms to stop")


def lock_outage(election: Election) -> None:
    holder, waiter, relay = election.start_with_lock()
    with relay.frozen():
        time.sleep(OUTAGE)
    holder.wait_for_work(_renewed_ms(election))
    expect(len(holder.terms()) == 1 and not waiter.terms(), f"an outage of {OUTAGE} s has cost the holder its lock")
    holder.shut_down()
    waiter.wait_for_work()


# The longest come first.
SCENARIOS = {
    "full-heap": Scenario(full_heap),
    "stuck": Scenario(stuck),
    "block": Scenario(block),
    "block-one": Scenario(block_one, only="rust"),
    "lock-outage": Scenario(lock_outage, is_lock=True),
    "lock-cut-off": Scenario(lock_cut_off, is_lock=True),
    "panic": Scenario(panic),
    "slow-stop": Scenario(slow_stop),
    "pause": Scenario(pause),
    "sick": Scenario(sick),
    "close": Scenario(close),
    "shutdown": Scenario(shutdown),
    "leak": Scenario(leak, only="python", must_overlap=True),
}
