"""Deaths after which the guard must free nothing, because the lease is not the guard's to end."""

from __future__ import annotations

from behaviour.checks import expect_equal
from behaviour.rival import Rival

from .trial import SHORT, Trial, first_token, wait_for_message

HINT = "check that the guard has the same credentials and cluster"


def other_uid(trial: Trial) -> None:
    guard = trial.start_guard()
    trial.folder.chmod(0o711)
    guard.socket.chmod(0o666)
    holder = trial.start_python("holder", "other-uid", SHORT)
    token = first_token(holder)
    wait_for_message(holder, "run both as the same user")
    holder.kill()
    trial.expect_cause(token, "EXPIRED")
    guard.wait_for_message("a process is not guarded")


def other_user(trial: Trial) -> None:
    guard = trial.guard.start(trial.site.as_user("bob").env)
    holder = trial.start_python("holder", "lock", SHORT)
    token = first_token(holder)
    holder.kill()
    guard.wait_for_message(HINT)
    trial.expect_cause(token, "EXPIRED")


def other_cluster(trial: Trial) -> None:
    """The guard's cluster has a lease with the same name, holder and user, which must stay held too."""
    other = trial.sites["second"]
    namesake = Rival(other.replica, trial.name, "leader", {}).expect_granted()
    guard = trial.guard.start(other.env)
    leader = trial.start("leader", seconds=SHORT)
    token = first_token(leader)
    leader.kill()
    guard.wait_for_message(HINT)
    trial.expect_cause(token, "EXPIRED")
    lease = other.replica.lease(trial.name)
    expect_equal((lease["state"], int(lease["token"])), ("HELD", namesake), "the lease in the guard's cluster")


def late(trial: Trial) -> None:
    """The old hold expires, and a new process of the same holder leads before the guard acts."""
    guard = trial.start_guard("--delay", "1s")
    old = trial.start("leader", seconds=SHORT)
    old_token = first_token(old)
    old.wait_until_guarded()
    # On a busy machine, no delay is sure to outlast the restart.
    guard.freeze()
    old.kill()
    new = trial.start("leader")
    token = first_token(new)
    guard.resume()
    guard.wait_for_message("a process died")
    trial.expect_survival(new, token)
    trial.expect_cause(old_token, "EXPIRED")
    trial.expect_no_overlap()


def late_after_reclaim(trial: Trial) -> None:
    """Like `late`, but the new process takes over the old hold."""
    guard = trial.start_guard("--delay", "1s")
    old = trial.start_python("old", "before-reclaim")
    first_token(old)
    guard.freeze()
    old.kill()
    new = trial.start_python("new", "reclaim")
    token = first_token(new)
    guard.resume()
    guard.wait_for_message("a process died")
    trial.expect_survival(new, token)
