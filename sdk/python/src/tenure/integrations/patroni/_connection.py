"""The client of a store, which a reload of Patroni replaces.

Invariant: a client is replaced only by one that works, and that leads to the same leader key. Otherwise a slip in a
file would demote the primary, or give a second one.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeVar

from ... import Client, Misuse, NotApplied, OutcomeUnknown, TenureError
from ..._core import clock
from ._keys import Keys
from ._section import DEFAULT_NAMESPACE, client_of, own_keys

_T = TypeVar("_T")
_log = logging.getLogger("patroni.dcs.tenure")

# All durations are seconds. These are the time for the trial of a section, and the pause after one that has failed.
_TRIAL_TIME = 4
_TRIAL_PAUSE = 2
# Open calls of a replaced client get this time, and are then repeated with the new one.
_DRAIN_TIME = 1
_CREDENTIALS_PAUSE = 0.25
_UNKNOWN_CREDENTIALS = ("CREDENTIALS_MISSING", "CREDENTIALS_INVALID")


class _Setup(NamedTuple):
    section: dict[str, Any]
    client: Client


def is_outage(error: TenureError) -> bool:
    """Tells whether an operation has failed for a cause that would hold up the next one, too."""
    return isinstance(error, (NotApplied, OutcomeUnknown)) or error.reason in _UNKNOWN_CREDENTIALS


class Connection:
    """The section in use, and a later one that waits until it works. Any thread may make calls."""

    def __init__(
        self, section: Mapping[str, Any], scope: str, try_out: Callable[[Keys], str], *, is_patient: bool
    ) -> None:
        """Raises Misuse if the section is wrong.

        `try_out` returns the id of the cluster if a client works. With `is_patient`, calls wait for their credentials
        to be accepted.
        """
        self._in_use = _Setup(own_keys(section), client_of(section))
        self._scope, self._try_out, self._is_patient = scope, try_out, is_patient
        self._waiting: _Setup | None = None
        self._cluster_id = self._complaint = ""
        self._lock = threading.Lock()

    @property
    def client(self) -> Client:
        return self._in_use.client

    def call(self, operation: Callable[[Keys], _T], seconds: float) -> _T:
        """Runs an operation, and repeats it while other credentials or another client may help."""
        deadline = clock.now().plus(seconds)
        while True:
            keys = Keys(client := self.client, self._scope, clock.now().until(deadline))
            try:
                return operation(keys)
            except TenureError as error:
                # The replicas may have just exchanged the old credentials for the new ones.
                if (waiting := self._waiting) and (left := clock.now().until(deadline)) > 0:
                    self._try_at_once(waiting, min(left / 2, _TRIAL_TIME))
                if self.client is client:
                    # A file may be half written, or the replicas may have yet to read theirs.
                    may_pass = self._is_patient and error.reason in _UNKNOWN_CREDENTIALS
                    if not may_pass or clock.now().until(deadline) < 2 * _CREDENTIALS_PAUSE:
                        raise
                    time.sleep(_CREDENTIALS_PAUSE)
            finally:
                self._cluster_id = keys.cluster_id or self._cluster_id

    def reload(self, section: object) -> None:
        """Begins to try a section in the background, so that the loop of Patroni, which calls this, loses no time."""
        if waiting := self._waiting:
            self._give_up(waiting)
        try:
            wanted = self._with_same_namespace(own_keys(section))
            if wanted == self._in_use.section:
                return
            setup = _Setup(wanted, client_of(wanted))
        except Misuse as error:
            _log.error("The tenure section is invalid, so the previous one stays in use: %s", error)
            return
        self._waiting, self._complaint = setup, ""
        threading.Thread(target=self._try_until_decided, args=(setup,), name="tenure-reload", daemon=True).start()

    def _with_same_namespace(self, section: dict[str, Any]) -> dict[str, Any]:
        if section.pop("lease_namespace", DEFAULT_NAMESPACE) != self.client.namespace and section:
            _log.warning(
                "lease_namespace stays %s, because a node in another namespace would not see the leader key. Undo the "
                "change before Patroni restarts, or move all nodes with tenure-patroni copy.",
                self.client.namespace,
            )
        return section | {key: value for key, value in self._in_use.section.items() if key == "lease_namespace"}

    def _try_until_decided(self, setup: _Setup) -> None:
        while self._waiting is setup:
            try:
                cluster_id = self._try_out(Keys(setup.client, self._scope, _TRIAL_TIME))
            except TenureError as error:
                self._complain(setup, error)
                time.sleep(_TRIAL_PAUSE)
                continue
            if self._is_same_cluster(setup, cluster_id) or self._has_given_way_to(cluster_id):
                self._use(setup)
            elif self._give_up(setup):
                _log.error(
                    "The tenure section points to another Tenure cluster, so the previous one stays in use. Undo the "
                    "change before Patroni restarts, or move all nodes with tenure-patroni copy."
                )

    def _try_at_once(self, setup: _Setup, seconds: float) -> None:
        try:
            if self._is_same_cluster(setup, self._try_out(Keys(setup.client, self._scope, seconds))):
                self._use(setup)
        except TenureError as error:
            self._complain(setup, error)

    def _is_same_cluster(self, setup: _Setup, cluster_id: str) -> bool:
        return cluster_id == self._cluster_id or setup.section["hosts"] == self._in_use.section["hosts"]

    def _has_given_way_to(self, cluster_id: str) -> bool:
        """Tells whether the hosts in use are silent or of that cluster, as after a restore."""
        try:
            return self._try_out(Keys(self.client, self._scope, _TRIAL_TIME)) == cluster_id
        except TenureError as error:
            return isinstance(error, (NotApplied, OutcomeUnknown))

    def _complain(self, setup: _Setup, error: TenureError) -> None:
        cause = error.reason or type(error).__name__
        if self._waiting is setup and cause != self._complaint:
            self._complaint = cause
            _log.error("The tenure section does not work, so the previous one stays in use until it does: %s", error)

    def _use(self, setup: _Setup) -> None:
        with self._lock:
            if self._waiting is not setup:
                return
            earlier, self._in_use, self._waiting = self._in_use, setup, None
        _log.info("The new tenure section is in use.")
        _close_soon(earlier.client)

    def _give_up(self, setup: _Setup) -> bool:
        """Tells whether the section was still waiting."""
        with self._lock:
            if self._waiting is not setup:
                return False
            self._waiting = None
        _close_soon(setup.client)
        return True


def _close_soon(client: Client) -> None:
    timer = threading.Timer(_DRAIN_TIME, client.close)
    timer.name, timer.daemon = "tenure-close", True
    timer.start()
