"""Events that resemble a death. The guard must not end the lease of a process that can still work."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable

from behaviour.checks import expect
from election_matrix.apps import PATIENCE, App
from waiting import until

from .kinds import AS_INIT
from .trial import SHORT, Trial, first_token, wait_for_message


def freeze(trial: Trial) -> None:
    trial.start_guard()
    leader = trial.start("leader", seconds=SHORT)
    token = first_token(leader)
    leader.wait_until_guarded()
    leader.freeze()
    heir = trial.add_heir()
    trial.expect_cause(token, "EXPIRED")
    heir.expect_granted()
    leader.send(signal.SIGCONT)
    trial.wait_for_queue("leader")
    trial.expect_no_overlap()


def _survive(trial: Trial, role: str, complete: Callable[[App], object] = lambda _: None) -> None:
    """The lease outlasts the role's event. The handover after the kill shows that the process was guarded."""
    guard = trial.start_guard()
    holder = trial.start_python("holder", role)
    token, heir = first_token(holder), trial.add_heir()
    holder.send(signal.SIGUSR1)
    wait_for_message(holder, "done\n")
    complete(holder)
    if role == "fork":
        guard.wait_for_message("a child that it forked still has its socket")
    trial.expect_survival(holder, token)
    holder.kill()
    trial.expect_cause(token, "DIED")
    heir.expect_granted()
    trial.expect_no_overlap()


def closed_socket(trial: Trial) -> None:
    _survive(trial, "close")


def replaced_program(trial: Trial) -> None:
    _survive(trial, "exec")


def main_thread_exit(trial: Trial) -> None:
    _survive(trial, "main-thread", lambda app: until(lambda: app.state() == "Z", "the main thread exits", PATIENCE))


def surviving_fork(trial: Trial) -> None:
    def kill_parent(app: App) -> None:
        app.send(signal.SIGKILL)
        until(app.has_exited, "the parent exits", PATIENCE)

    _survive(trial, "fork", kill_parent)


def surviving_daemon(trial: Trial, *, is_guard_late: bool = False) -> None:
    guard = trial.start_guard()
    if is_guard_late:
        guard.freeze()
    holder = trial.start_python("holder", "daemon")
    token, heir = first_token(holder), trial.add_heir()
    holder.send(signal.SIGUSR1)
    wait_for_message(holder, "done\n")
    guard.resume()
    trial.expect_survival(holder, token)
    holder.send(signal.SIGKILL)
    guard.wait_for_message("has left process")
    trial.expect_cause(token, "DIED")
    heir.expect_granted()
    time.sleep(0.5)
    trial.expect_no_overlap()


def hidden_children(trial: Trial) -> None:
    """The guard has its own PID namespace, so it cannot tell what the process leaves."""
    trial.guard.start(trial.site.env, wrapper=AS_INIT)
    holder = trial.start_python("holder", "lock", SHORT)
    token = first_token(holder)
    wait_for_message(holder, "in a PID namespace that contains it")
    holder.kill()
    trial.expect_cause(token, "EXPIRED")


def killed_relay(trial: Trial) -> None:
    guard, path = trial.start_guard(), str(trial.folder / "relay.sock")
    relay = trial.start_python("relay", "relay", env={"RELAY_SOCKET": path})
    wait_for_message(relay, "listening")
    holder = trial.start_python("holder", "lock", env={"TENURE_GUARD": path})
    token = first_token(holder)
    trial.add_heir()
    wait_for_message(relay, "forwarded a response")
    relay.kill()
    trial.expect_survival(holder, token)
    trial.expect_no_overlap()
    expect("without a relay" in guard.messages(), "the guard has not rejected the registration")
    wait_for_message(holder, "rejects this process")
