"""The class that Patroni loads for the section `tenure` of its configuration. Patroni documents its methods."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from patroni import dcs
from patroni.exceptions import DCSError, PatroniFatalException
from patroni.utils import parse_bool

from ... import Misuse, NotApplied, OutcomeUnknown, TenureError
from ..._core import clock
from ._budget import Budget
from ._keys import Entry, Keys, selector_of
from ._section import client_of, own_keys
from ._values import KEY, MAX_MEMBER_BYTES, TooLarge, newest_that_fit, pack

__all__ = ["Tenure"]

_T = TypeVar("_T")
_log = logging.getLogger("patroni.dcs.tenure")
# The history of primaries outlasts a cluster that is switched off for so long.
_LEADER_RETENTION = f"{30 * 24 * 3600}s"


class Tenure(dcs.AbstractDCS):
    """The store. It keeps no cache, so each turn of Patroni's loop sees the present state."""

    def __init__(self, config: dict[str, Any], mpp: Any) -> None:
        super().__init__(config, mpp)
        try:
            self._client = client_of(config)
        except Misuse as error:
            raise PatroniFatalException(f"The section tenure of the configuration is wrong: {error}") from None
        self._section = own_keys(config)
        self._ttl, self._retry_timeout = int(config.get("ttl") or 30), float(config.get("retry_timeout") or 10)
        self._leader_token = self._member_token = 0
        self._budget = Budget()
        self._member_value = ""
        self._member_lock = threading.Lock()
        if not self._ctl:
            threading.Thread(target=self._wake_at_changes, name="tenure-watch", daemon=True).start()

    @property
    def ttl(self) -> int:
        return self._ttl

    def set_ttl(self, ttl: int) -> None:
        if self._ttl != int(ttl):
            self._ttl = int(ttl)
            # The next renewal must not wait for a loop_wait that suits only the new ttl.
            self.event.set()

    def set_retry_timeout(self, retry_timeout: int) -> None:
        self._retry_timeout = retry_timeout

    def reload_config(self, config: Any) -> None:
        super().reload_config(config)
        if own_keys(config.get("tenure") or {}) != self._section:
            _log.warning("The section tenure has changed. Restart Patroni to use it.")

    def watch(self, leader_version: Any, timeout: float) -> bool:
        try:
            # A standby waits a little longer, so that the status of the primary sets the pace of its loop.
            return bool(super().watch(None, timeout + (0.5 if leader_version else 0)))
        finally:
            self.event.clear()

    def _wake_at_changes(self) -> None:
        last_error = ""
        while True:
            try:
                with self._client.watch(selector=selector_of(self._base_path)) as events:
                    for event in events:
                        last_error = ""
                        if self._wakes(event.lease.annotations.get(KEY), event.type):
                            self.event.set()
            except TenureError as error:
                if str(error) != last_error:
                    _log.warning("The watch has failed, so changes are seen up to loop_wait late: %s", error)
                last_error = str(error)
            time.sleep(1)

    def _wakes(self, path: str | None, change: str) -> bool:
        if path == self.status_path:
            cluster = self.cluster
            return not (cluster and cluster.leader and cluster.leader.name == self._name)
        return bool(path == self.leader_path or (path == self.config_path and change == "UPDATED"))

    def _ask(self, what: str, operation: Callable[[Keys], _T]) -> _T:
        """Raises DCSError without an answer. Failsafe mode depends on telling that from "another member leads"."""
        try:
            return self._operate(what, operation)
        except DCSError:
            self._budget.reported_outage()
            raise

    def _try(self, what: str, operation: Callable[[Keys], int], *, in_outage: bool = False) -> int:
        """Returns 0 without an answer. Patroni then goes on, so it is at once 0 in an outage, unless `in_outage`."""
        if self._budget.is_cut_off and not in_outage:
            _log.error("Cannot %s: the last call has had no answer", what)
            return 0
        try:
            return self._operate(what, operation)
        except DCSError:
            return 0

    def _operate(self, what: str, operation: Callable[[Keys], _T]) -> _T:
        try:
            result = operation(Keys(self._client, self._base_path, self._budget.seconds(self._retry_timeout)))
        except TenureError as error:
            if self._ctl:
                # patronictl would ignore a failure, or take it for a concurrent change.
                raise SystemExit(f"Error: cannot {what}: {error}") from None
            self._budget.is_cut_off = isinstance(error, (NotApplied, OutcomeUnknown))
            _log.error("Cannot %s: %s", what, error)
            raise DCSError(f"cannot {what}: {error}") from None
        self._budget.is_cut_off = False
        return result

    def _load_cluster(self, path: str, loader: Callable[[str], _T]) -> _T:
        return loader(path)

    def _postgresql_cluster_loader(self, path: str) -> Any:
        leader_token = self._leader_token
        cluster = self._cluster_of(self._ask(f"read {path}", lambda keys: keys.read(path)))
        # Another thread may have begun its read before this node got the key.
        is_news = path == self.client_path("") and leader_token == self._leader_token
        if is_news and cluster.leader and cluster.leader.name != self._name:
            self._budget.follows()
        return cluster

    def _mpp_cluster_loader(self, path: str) -> dict[int, Any]:
        groups: dict[int, dict[str, Entry]] = {}
        for key, entry in self._ask(f"read {path}", lambda keys: keys.read(path)).items():
            group, _, rest = key.partition("/")
            if self._mpp.group_re.match(group):
                groups.setdefault(int(group), {})[rest] = entry
        return {group: self._cluster_of(entries) for group, entries in groups.items()}

    def _cluster_of(self, entries: dict[str, Entry]) -> Any:
        def text(key: str) -> str | None:
            return entries[key].value if key in entries else None

        def node(kind: Any, key: str) -> Any:
            return kind.from_node(entries[key].revision, entries[key].value) if key in entries else None

        members = {
            entry.holder: dcs.Member.from_node(entry.revision, entry.holder, entry.token, entry.value)
            for key, entry in entries.items()
            if key.startswith(self._MEMBERS)
        }
        leader = None
        if hold := entries.get(self._LEADER):
            member = members.get(hold.holder) or dcs.Member(-1, hold.holder, None, {})
            leader = dcs.Leader(hold.revision, hold.token, member)
        try:
            failsafe = json.loads(text(self._FAILSAFE) or "null")
        except ValueError:
            # The primary writes it again.
            failsafe = None
        return dcs.Cluster(
            text(self._INITIALIZE),
            node(dcs.ClusterConfig, self._CONFIG),
            leader,
            dcs.Status.from_node(text(self._STATUS)),
            list(members.values()),
            node(dcs.Failover, self._FAILOVER),
            node(dcs.SyncState, self._SYNC) or dcs.SyncState.empty(),
            node(dcs.TimelineHistory, self._HISTORY),
            failsafe,
        )

    def _lead(self, keys: Keys, token: int = 0, reclaim: bool = False) -> bool:
        sent = clock.now()
        if not (token and keys.renew(self.leader_path, token, self._ttl)):
            token = keys.acquire(self.leader_path, self._name, self._ttl, reclaim=reclaim, retention=_LEADER_RETENTION)
            self._leader_token = token or self._leader_token
        if token:
            self._budget.leads(sent, self._ttl, is_failsafe=self._is_failsafe())
        return bool(token)

    def _is_failsafe(self) -> bool:
        cluster = self.cluster
        return bool(cluster and cluster.config and parse_bool(cluster.config.data.get("failsafe_mode")))

    def _own_token(self, leader: Any) -> int:
        """A restarted Patroni goes on with the hold that the list shows. A hold since that list has a larger token."""
        return max(int(leader.session or 0), self._leader_token) if leader.name == self._name else 0

    def attempt_to_acquire_leader(self) -> bool:
        return self._ask("acquire the leader key", self._lead)

    def _update_leader(self, leader: Any) -> bool:
        return self._ask("renew the leader key", lambda keys: self._lead(keys, self._own_token(leader)))

    def take_leader(self) -> bool:
        return bool(self._try("acquire the leader key", lambda keys: self._lead(keys, reclaim=True), in_outage=True))

    def _delete_leader(self, leader: Any) -> bool:
        token = self._own_token(leader)
        # Patroni gives the key up only once its database takes no more writes.
        self._budget.follows()
        release = partial(Keys.release, path=self.leader_path, token=token)
        return bool(token and self._try("release the leader key", release, in_outage=True))

    def touch_member(self, data: dict[str, Any]) -> bool:
        with self._member_lock:
            return bool(self._try(f"write {self.member_path}", lambda keys: self._touch(keys, data)))

    def _touch(self, keys: Keys, data: dict[str, Any]) -> int:
        path, token, cluster = self.member_path, self._member_token, self.cluster
        try:
            value = pack(path, json.dumps(data, separators=(",", ":")), MAX_MEMBER_BYTES)
        except TooLarge:
            if token:
                keys.renew(path, token, self._ttl)
            raise
        listed = cluster and cluster.get_member(self._name, fallback_to_leader=False)
        is_stored = listed and listed.data == data and value == self._member_value
        if not (token and keys.renew(path, token, self._ttl, None if is_stored else value)):
            self._member_token = keys.acquire(path, self._name, self._ttl, value, reclaim=True)
        if not self._member_token:
            raise Misuse("another user holds it; give each node a name of its own")
        self._member_value = value
        return self._member_token

    def _put(self, path: str, value: str, version: int | None = None, create: bool = False) -> int:
        return self._try(f"write {path}", lambda keys: keys.put(path, value, version, create))

    def initialize(self, create_new: bool = True, sysid: str = "") -> bool:
        return bool(self._put(self.initialize_path, sysid, create=create_new))

    def set_failover_value(self, value: str, version: int | None = None) -> bool:
        return bool(self._put(self.failover_path, value, version))

    def set_config_value(self, value: str, version: int | None = None) -> bool:
        return bool(self._put(self.config_path, value, version))

    def set_history_value(self, value: str) -> bool:
        newest = newest_that_fit(self.history_path, value)
        if newest != value:
            _log.warning("The oldest timelines do not fit into Tenure, and stay in pg_wal. Set max_timelines_history.")
        return bool(self._put(self.history_path, newest))

    def set_sync_state_value(self, value: str, version: int | None = None) -> int:
        # Patroni takes everything but a bool for a new version.
        return self._put(self.sync_path, value, version) or False

    def _write_status(self, value: str) -> bool:
        return bool(self._put(self.status_path, value))

    def _write_failsafe(self, value: str) -> bool:
        return bool(self._put(self.failsafe_path, value))

    def _write_leader_optime(self, last_lsn: str) -> bool:
        return bool(self._put(self.leader_optime_path, last_lsn))

    def delete_sync_state(self, version: int | None = None) -> bool:
        return bool(self._try(f"delete {self.sync_path}", lambda keys: keys.delete(self.sync_path, version)))

    def cancel_initialization(self) -> bool:
        return bool(self._try(f"delete {self.initialize_path}", lambda keys: keys.delete(self.initialize_path)))

    def delete_cluster(self) -> bool:
        return bool(self._try("remove the cluster", lambda keys: keys.delete_all(self.client_path(""))))
