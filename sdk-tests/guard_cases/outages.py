"""Faults of the guard itself. They change an application's status, and nothing else."""

from __future__ import annotations

from behaviour.checks import expect, expect_equal
from election_matrix.apps import PATIENCE
from waiting import until

from .trial import Trial, first_token


def absent(trial: Trial) -> None:
    leader = trial.start("leader")
    token = first_token(leader)
    trial.expect_survival(leader, token)
    leader.shut_down()
    trial.expect_cause(token, "SHUTDOWN")
    expect(not leader.has_said("guarded"), "the status is guarded without a guard")


def frozen(trial: Trial) -> None:
    """The leader registers before the guard freezes, and the standby afterwards."""
    guard = trial.start_guard()
    leader = trial.start("leader")
    token = first_token(leader)
    leader.wait_until_guarded()
    guard.freeze()
    standby = trial.start("standby")
    trial.wait_for_queue("standby")
    leader.shut_down()
    trial.expect_cause(token, "SHUTDOWN")
    token = first_token(standby)
    expect(not standby.has_said("guarded"), "the status is guarded before the guard has responded")
    guard.resume()
    standby.wait_until_guarded()
    trial.expect_survival(standby, token)
    guard.freeze()
    standby.shut_down()
    trial.expect_cause(token, "SHUTDOWN")
    trial.expect_no_overlap()


def restarted(trial: Trial) -> None:
    """The guard first starts after the leader, and then replaces the stale socket of its killed predecessor."""
    leader = trial.start("leader")
    token, heir = first_token(leader), trial.add_heir()
    trial.start_guard()
    leader.wait_until_guarded()
    trial.guard.kill()
    until(lambda: not leader.is_guarded(), "the leader is unguarded", PATIENCE)
    trial.start_guard()
    leader.wait_until_guarded()
    trial.expect_survival(leader, token)
    leader.kill()
    trial.expect_cause(token, "DIED")
    heir.expect_granted()
    expect_equal(len(leader.terms()), 1, "the number of the leader's terms")
    trial.expect_no_overlap()
