"""The command that copies the records of a cluster from any store of Patroni to Tenure.

The leader key and the keys of the members are left out, because only the nodes can hold them.
"""

from __future__ import annotations

import json
import os
import sys
import threading
from concurrent import futures
from typing import Any

import yaml
from patroni import config, dcs, exceptions
from patroni.utils import parse_bool

from ... import TenureError
from ._keys import Keys
from ._section import client_of
from ._values import MAX_RECORD_BYTES, newest_that_fit, pack
from .store import Tenure


def copy(old_file: str, new_file: str, *, overwrite: bool, seconds: float) -> None:
    """Checks all records before it writes the first. Exits with a message at an error."""
    old, new = _settings(old_file, is_new=False, seconds=seconds), _settings(new_file, is_new=True, seconds=seconds)
    for key in ("scope", "citus"):
        if old.get(key) != new.get(key):
            sys.exit(f"error: {old_file} and {new_file} differ in {key}; specify two files of the same node")
    source = _read_within(old, old_file, seconds)
    if not (source.config and source.config.data):
        sys.exit(f"error: the store of {old_file} has no cluster {old['scope']}; check its scope and its namespace")
    if (source.leader or source.members) and not parse_bool(source.config.data.get("pause")):
        sys.exit("error: the cluster is running, and would get a primary in each store; run patronictl pause --wait")
    try:
        _write(_records(source), new, overwrite=overwrite, seconds=seconds)
    except TenureError as error:
        sys.exit(f"error: cannot copy to the store of {new_file}: {error}")
    except exceptions.PatroniException as error:
        sys.exit(f"error: {new_file}: {error.value}")


def _settings(file: str, *, is_new: bool, seconds: float) -> dict[str, Any]:
    """Returns a configuration with one store, as patronictl has it. The environment may have sections for both."""
    if not os.path.exists(file):
        sys.exit(f"error: there is no file {file}")
    environment = dict(os.environ)
    try:
        settings: dict[str, Any] = config.Config(file, validator=None).copy()
    except (OSError, UnicodeError, yaml.YAMLError, exceptions.ConfigParseError) as error:
        sys.exit(f"error: {file} cannot be read: {getattr(error, 'value', error)}")
    finally:
        # Patroni removes the variables that it has read.
        os.environ.update(environment)
    stores = [name for module in dcs.dcs_modules() if (name := module.rpartition(".")[2]) in settings]
    others = [name for name in stores if name != "tenure"]
    if is_new and "tenure" not in settings:
        sys.exit(f"error: {file} has no tenure section; specify the old file first, and then the new one")
    if not settings.get("scope"):
        sys.exit(f"error: {file} has no scope")
    left_out = others if is_new else ["tenure"] if others else []
    kept = {key: value for key, value in settings.items() if key not in left_out}
    return {"name": settings["scope"], **kept, "patronictl": True, "retry_timeout": seconds}


def _read_within(settings: dict[str, Any], file: str, seconds: float) -> Any:
    """Returns the cluster. Some stores of Patroni wait for their servers without end."""
    result: futures.Future[Any] = futures.Future()

    def read() -> None:
        try:
            result.set_result(dcs.get_dcs(settings).get_cluster())
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=read, daemon=True).start()
    try:
        return result.result(seconds)
    except futures.TimeoutError:
        sys.exit(f"error: the store of {file} did not respond within {seconds:g} s")
    except Exception as error:
        sys.exit(f"error: the store of {file} cannot be read: {getattr(error, 'value', error)}")


def _records(cluster: Any) -> dict[str, str]:
    """Returns the value of each record that says something, in a form that is the same for all stores."""
    failover, sync, status = cluster.failover, cluster.sync, cluster.status
    values = {
        "history": cluster.history.lines if cluster.history else None,
        "status": _given(optime=status.last_lsn, slots=status.slots, retain_slots=status.retain_slots),
        "sync": None if sync.is_empty else Tenure.sync_state(sync.leader, sync.voters, sync.quorum),
        "failsafe": cluster.failsafe,
        "failover": failover
        and _given(
            leader=failover.leader,
            member=failover.candidate,
            scheduled_at=failover.scheduled_at and failover.scheduled_at.isoformat(),
        ),
        "config": cluster.config and cluster.config.data,
    }
    records = {"initialize": cluster.initialize} if cluster.initialize else {}
    return records | {key: json.dumps(it, separators=(",", ":"), sort_keys=True) for key, it in values.items() if it}


def _given(**fields: object) -> dict[str, object]:
    return {name: value for name, value in fields.items() if value}


def _write(records: dict[str, str], settings: dict[str, Any], *, overwrite: bool, seconds: float) -> None:
    store = dcs.get_dcs(settings)
    keys = Keys(client_of(settings["tenure"]), store._base_path, seconds)
    if (history := records.get("history")) and (newest := newest_that_fit(store.history_path, history)) != history:
        print("warning: the oldest timelines do not fit into Tenure, and stay in pg_wal", file=sys.stderr)
        records = records | {"history": newest}
    for key, value in records.items():
        pack(store.client_path(key), value, MAX_RECORD_BYTES)

    # The revisions are older than the values, so a change in between fails the write.
    entries = keys.read(store.client_path(""))
    present = _records(store.get_cluster())
    if differing := ", ".join(key for key, value in present.items() if records.get(key) != value):
        if hold := entries.get("leader"):
            sys.exit(f"error: {hold.holder} already leads the cluster in Tenure, with different values of {differing}")
        if not overwrite:
            sys.exit(f"error: Tenure has other values of {differing}, so nothing is copied; --overwrite replaces them")

    for key in {**present, **records}:
        path, revision = store.client_path(key), entries[key].revision if key in entries else None
        if records.get(key) == present.get(key):
            is_done, deed = True, "is there already"
        elif key not in records:
            is_done, deed = keys.delete(path, revision), "is deleted"
        else:
            is_done = bool(keys.put(path, records[key], revision, create=revision is None))
            deed = "is replaced" if key in present else "is copied"
        if not is_done:
            sys.exit(f"error: another client has just written {path}; stop Patroni on all nodes, and retry")
        print(f"{path} {deed}")
