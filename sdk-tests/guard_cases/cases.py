"""The rows of the table, except for `kills`."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from election_matrix.clients import SDKS

from . import kinds, living, outages, strangers
from .trial import Trial

APPS = (*SDKS, "python-asyncio")
CLIENTS = (*APPS, "elect")
PYTHON, CLI = ("python",), ("elect",)


class Case(NamedTuple):
    play: Callable[[Trial], None]
    clients: tuple[str, ...]
    # The cluster of the case's lease.
    site: str = "main"
    # Returns why the case cannot run on this machine, or an empty string.
    obstacle: Callable[[], str] = str


def _needs_root() -> str:
    return "it needs root, to change its uid" if os.geteuid() else ""


def _needs_namespaces() -> str:
    return "it needs root, to make namespaces" if subprocess.call([*kinds.AS_INIT, "true"]) else ""


# The longest come first.
CASES = {
    "many": Case(kinds.many, PYTHON, "second"),
    "shards": Case(kinds.shards, PYTHON),
    "late": Case(strangers.late, CLIENTS),
    "freeze": Case(living.freeze, APPS),
    "other-uid": Case(strangers.other_uid, PYTHON, obstacle=_needs_root),
    "other-user": Case(strangers.other_user, PYTHON, "secure"),
    "other-cluster": Case(strangers.other_cluster, PYTHON),
    "exec-as-child": Case(kinds.exec_as_child, CLI),
    "hidden-children": Case(living.hidden_children, PYTHON, obstacle=_needs_namespaces),
    "daemon": Case(living.surviving_daemon, PYTHON),
    "early-daemon": Case(partial(living.surviving_daemon, is_guard_late=True), PYTHON),
    "mass-death": Case(kinds.mass_death, PYTHON),
    "pre-fork": Case(kinds.pre_fork, PYTHON),
    "crash-loop": Case(kinds.crash_loop, PYTHON),
    "run": Case(kinds.run, PYTHON),
    "restarted": Case(outages.restarted, APPS),
    "frozen": Case(outages.frozen, APPS),
    "absent": Case(outages.absent, APPS),
    "late-reclaim": Case(strangers.late_after_reclaim, PYTHON),
    "close": Case(living.closed_socket, PYTHON),
    "exec": Case(living.replaced_program, PYTHON),
    "main-thread": Case(living.main_thread_exit, PYTHON),
    "fork": Case(living.surviving_fork, PYTHON),
    "relay": Case(living.killed_relay, PYTHON),
    "exec-as-init": Case(kinds.exec_as_init, CLI, obstacle=_needs_namespaces),
    "forbidden": Case(kinds.forbidden, PYTHON, "secure"),
    "permit": Case(kinds.permit, PYTHON),
    "lock": Case(kinds.lock, APPS),
    "waiter": Case(kinds.waiter, CLIENTS),
    "heartbeat": Case(kinds.heartbeat, CLIENTS),
}
