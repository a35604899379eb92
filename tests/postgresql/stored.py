"""Records what a release stores outside the files of its replicas: Patroni's keys and module, and the fence's SQL.

record.sh runs this on the commit of a release, and test_released.py holds every later build to the result.
"""

import json
import logging
import shutil
import sys
import urllib.request
from pathlib import Path

import patroni.dcs
from cluster import ONE, Cluster
from lab import ROOT, run

# Their keys get plain names, and names with a digest because of other characters and because of their length.
SCOPES = ("db", "My_Cluster", "long-" * 12 + "name")
MEMBERS = {"a": {"role": "primary", "conn_url": "postgres://a:5432/postgres"}, "b": {"tags": {"note": "long " * 2000}}}
LARGE_CONFIG = {"ttl": 300, "pg_hba": [f"hostssl shop user{n} 10.1.0.0/24 scram-sha-256" for n in range(400)]}


def store(cluster, scope, name):
    section = {"hosts": cluster.urls}
    return patroni.dcs.get_dcs({"scope": scope, "name": name, "ttl": 300, "retry_timeout": 60, "tenure": section})


def call(cluster, method, path, body=None):
    """Calls the HTTP API below the leases of Patroni's default namespace."""
    url = f"{cluster.urls[0]}/v1/namespaces/patroni/leases{path}"
    request = urllib.request.Request(url, body and json.dumps(body).encode(), method=method)
    with urllib.request.urlopen(request, timeout=60) as answer:
        return json.load(answer)


def write_keys(cluster):
    """Lets the store write a key of each kind."""
    for scope in SCOPES:
        for name, data in MEMBERS.items():
            assert store(cluster, scope, name).touch_member(data)
        primary = store(cluster, scope, "a")
        assert primary.initialize(sysid="7000000000000000001")
        assert primary.set_config_value(json.dumps(LARGE_CONFIG if scope == "db" else {"ttl": 300}))
        assert primary.set_history_value('[[1,50331808,"no recovery target specified"]]')
        assert primary.manual_failover("a", "b")
        assert primary.write_sync_state("a", ["b"], 0)
        assert primary.attempt_to_acquire_leader()
        assert primary.update_leader(primary.get_cluster(), 7, failsafe={"a": "http://a:8008/patroni"})


def leases(cluster):
    """Returns the stored form of all keys."""
    fields = ("name", "labels", "annotations", "retention", "holder", "holderData")
    listed = call(cluster, "GET", "")["leases"]
    return [{field: lease[field] for field in fields if lease.get(field)} for lease in listed]


def view(cluster, scope):
    """Returns what Patroni reads of a scope."""
    seen = store(cluster, scope, "b").get_cluster()
    return {
        "initialize": seen.initialize,
        "ttl": seen.config.data["ttl"],
        "rules": len(seen.config.data.get("pg_hba", [])),
        "history": seen.history.lines,
        "failover": [seen.failover.leader, seen.failover.candidate],
        "sync": [seen.sync.leader, seen.sync.sync_standby],
        "leader": seen.leader.name,
        "last_lsn": seen.status.last_lsn,
        "failsafe": seen.failsafe,
        "members": sorted(member.name for member in seen.members if member.data == MEMBERS[member.name]),
    }


def record(folder):
    if (folder / "patroni.json").exists():
        sys.exit(f"{folder} has these files already, and the data of a release is written only once")
    with Cluster(ONE) as cluster:
        write_keys(cluster)
        keys = {"leases": leases(cluster), "views": {scope: view(cluster, scope) for scope in SCOPES}}
        # Patroni never closes a store, so their watches go on and would complain.
        logging.disable()
    folder.mkdir(exist_ok=True)
    (folder / "patroni.json").write_text(json.dumps(keys, indent=1, sort_keys=True) + "\n")
    shutil.copyfile(Path(patroni.dcs.__file__).with_name("tenure.py"), folder / "patroni-module.txt")
    (folder / "fence.sql").write_text(run("tenure", "fence", "postgresql", "import", "--table", "orders"))


if __name__ == "__main__":
    record(ROOT / "tests/data" / sys.argv[1])
