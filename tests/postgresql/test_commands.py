"""The commands of `tenure-patroni`. Another namespace is the old store here, and test_move.py has etcd."""

import json
import logging
import os
import shutil
import uuid
from datetime import UTC, datetime
from pathlib import Path

import patroni
import pytest
from cluster import ONE, Cluster
from lab import attempt, run
from patroni.dcs import get_dcs

TOO_LARGE = {"postgresql": {"pg_hba": [f"host {os.urandom(16).hex()} all all md5" for _ in range(1000)]}}
SETTINGS = {"ttl": 300, "pause": True, "standby_cluster": {"host": "10.0.0.9"}}


@pytest.fixture(scope="module")
def replica():
    with Cluster(ONE) as replica:
        yield replica
        # Patroni never closes a store, so their watches go on and would complain.
        logging.disable()


@pytest.fixture
def config(replica, tmp_path):
    ports = {"listen": "127.0.0.1:5432", "connect_address": "10.0.0.11:5432"}
    users = {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}}
    return {
        "scope": f"My_{uuid.uuid4().hex}",
        "name": "a",
        "tenure": {"hosts": replica.urls},
        "restapi": ports,
        "postgresql": {**ports, "data_dir": f"{tmp_path}/data", "authentication": users},
    }


def saved(file, config):
    file.write_text(json.dumps(config))
    return file


def command(*words, **variables):
    done = attempt("tenure-patroni", *words, env=os.environ | variables)
    assert "Traceback" not in done.stderr, done.stderr
    return done


def section(**keys):
    return {"tenure": {"hosts": "127.0.0.1:7403", **keys}}


def test_registering_again_does_no_harm():
    assert "patroni/dcs/tenure.py" in run("tenure-patroni", "register")


def test_an_old_patroni_is_not_registered(tmp_path):
    old = shutil.copytree(Path(patroni.__file__).parent, tmp_path / "patroni", ignore=lambda *_: ["tenure.py"])
    (old / "version.py").write_text("__version__ = '3.0.2'\n")
    done = command("register", PYTHONPATH=str(tmp_path))
    assert done.returncode == 1 and "3.0.2 is too old" in done.stderr and "Debian 12" in done.stderr
    assert not (old / "dcs/tenure.py").exists()


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"tenure": {"host": "127.0.0.1:7403"}}, "the key 'host' is unknown"),
        ({"tenure": {"hosts": 7403}}, "hosts must list"),
        (section(cacert="/missing.pem"), "missing.pem"),
        ({"etcd3": {"url": "http://127.0.0.1:2379"}}, "only one store"),
        ({"restapi": {}}, "restapi"),
    ],
)
def test_a_wrong_file_is_refused(config, tmp_path, change, error):
    done = command("validate", saved(tmp_path / "patroni.yml", config | change))
    assert done.returncode == 1 and error in done.stderr


@pytest.mark.parametrize(("content", "error"), [(b"tenure:\n\thosts: a\n", "line 2"), (b"scope: \xfc\n", "0xfc")])
def test_a_file_that_is_no_yaml_is_refused(tmp_path, content, error):
    (file := tmp_path / "patroni.yml").write_bytes(content)
    for done in (command("validate", file), command("copy", file, file)):
        assert done.returncode == 1 and "cannot be read" in done.stderr and error in done.stderr


@pytest.mark.parametrize(
    ("change", "warnings"),
    [
        (section(lease_namespace="patroni-shop", token="word"), []),
        (section(lease_namespace="My_DB", token_file="/missing.txt"), ["is invalid; use", "cannot be read"]),
        (section(lease_namespace="x" * 64, token_file="/dev/null"), ["is invalid; use", "contain a token"]),
        (section(lease_namespace="tenure-system", token_file="/"), ["is reserved", "cannot be read"]),
        (section(namespace="shop", key="/user.key"), ["is lease_namespace", "without cert"]),
        (section(token="two words", token_file="/token", hosts="localhost:7400"), ["token is set", "one word", "7403"]),
        ({"bootstrap": {"dcs": TOO_LARGE | {"ttl": 90_000}}}, ["bootstrap.dcs does not fit", "ttl of 90000"]),
        ({"tags": {"note": os.urandom(5000).hex()}}, ["tags do not fit"]),
    ],
)
def test_a_doubtful_file_passes_with_warnings(config, tmp_path, change, warnings):
    done = command("validate", saved(tmp_path / "patroni.yml", config | change))
    lines = done.stderr.splitlines()
    assert done.returncode == 0 and len(lines) == len(warnings), done.stderr
    assert all(line.startswith("warning: ") and it in line for it, line in zip(warnings, lines, strict=True))


def test_the_dynamic_configuration_of_the_old_store_is_measured(config, tmp_path):
    run("install", "-d", "-o", "postgres", tmp_path / "data/pg_wal", tmp_path / "data/global")
    (tmp_path / "data/global/pg_control").touch()
    (tmp_path / "data/PG_VERSION").write_text(run("postgres", "--version").split()[2].split(".")[0])
    saved(tmp_path / "data/patroni.dynamic.json", TOO_LARGE)
    done = command("validate", saved(tmp_path / "patroni.yml", config))
    assert done.returncode == 0 and "in the data directory does not fit" in done.stderr, done.stderr


def test_variables_that_patroni_does_not_read_are_reported_and_change_nothing(config, tmp_path, monkeypatch, caplog):
    assert store(config).set_config_value('{"ttl": 123}')
    for key, value in {"LEASE_NAMESPACE": "other", "TOKEN_FILE": "/token", "HSOTS": "x", "PROTOCOL": "http"}.items():
        monkeypatch.setenv(f"PATRONI_TENURE_{key}", value)
    file = saved(tmp_path / "patroni.yml", config)
    validated, shown = command("validate", file), attempt("patronictl", "-c", file, "show-config")
    assert validated.returncode == 0 and "ttl: 123" in shown.stdout
    assert store(config).get_cluster().config.data == {"ttl": 123}
    for text in validated.stderr, shown.stderr, caplog.text:
        assert "PATRONI_TENURE_LEASE_NAMESPACE has no effect" in text and text.count("has no effect") == 3


def store(config):
    return get_dcs({**config, "ttl": 300, "retry_timeout": 60, "tenure": dict(config["tenure"])})


def records(config):
    it = store(config).get_cluster()
    values = it.config and it.config.data, it.history and it.history.lines, it.failover and it.failover[1:]
    return it.initialize, *values, it.status, it.sync[1:], it.failsafe


@pytest.fixture
def old(config):
    """Returns the configuration of a paused cluster that has a record of each kind, and a leader."""
    old = config | {"tenure": config["tenure"] | {"lease_namespace": "old"}}
    a = store(old)
    assert a.initialize(sysid="7000000000000000001") and a.set_config_value(json.dumps(SETTINGS))
    assert a.set_history_value('[[1,50331808,"no recovery target specified"]]') and a.write_sync_state("a", ["b"], 0)
    assert a.manual_failover("a", "b", datetime(2100, 1, 1, tzinfo=UTC))
    assert a.touch_member({}) and a.attempt_to_acquire_leader()
    assert a.update_leader(a.get_cluster(), 7, {"slot": 5}, failsafe={"a": "http://a:8008/patroni"})
    return old


@pytest.fixture
def copy(old, config, tmp_path):
    def copy(*flags, old=old, new=config):
        return command("copy", saved(tmp_path / "old.yml", old), saved(tmp_path / "new.yml", new), *flags)

    return copy


def test_the_records_are_copied_once_and_the_holds_are_not(old, config, copy):
    before, first = records(old), copy()
    assert first.returncode == 0 and first.stdout.count("is copied") == 7, first.stderr
    copied = store(config).get_cluster()
    assert records(config) == records(old) == before and not copied.leader and not copied.members
    again = copy()
    assert again.returncode == 0 and again.stdout.count("is there already") == 7
    assert store(config).get_cluster() == copied


def test_other_values_are_replaced_only_on_demand_and_never_under_a_leader(old, config, copy):
    target = store(config)
    assert target.set_config_value('{"ttl": 20}') and target.write_sync_state("x", ["y"], 0)
    assert store(old).delete_sync_state() and target.attempt_to_acquire_leader()
    before, led = records(config), copy("--overwrite")
    assert led.returncode == 1 and "a already leads the cluster" in led.stderr
    assert target.delete_leader(target.get_cluster().leader)
    refused = copy()
    assert refused.returncode == 1 and "other values of sync, config" in refused.stderr
    assert records(config) == before
    assert copy("--overwrite").returncode == 0 and records(config) == records(old)


def test_a_cluster_that_runs_is_copied_only_in_a_pause(old, config, copy):
    assert store(old).set_config_value('{"ttl": 300}')
    done = copy()
    assert done.returncode == 1 and "patronictl pause" in done.stderr and not any(records(config)[:4])


@pytest.mark.parametrize(
    ("in_old", "in_new", "error"),
    [
        ({"namespace": "/elsewhere"}, {}, "has no cluster"),
        ({"scope": "other"}, {}, "differ in scope"),
        ({"tenure": None, "etcd3": {"host": "127.0.0.1:17499"}}, {}, "old.yml did not respond within 3 s"),
        ({"tenure": None}, {}, "old.yml cannot be read"),
        ({}, {"tenure": None, "etcd3": {"host": "127.0.0.1:17499"}}, "specify the old file first"),
        ({}, {"tenure": {"host": "127.0.0.1:17499"}}, "'host' is unknown"),
        ({}, {"tenure": {"hosts": "127.0.0.1:17499"}}, "cannot copy to the store of"),
    ],
)
def test_a_copy_that_cannot_be_made_says_why(old, config, copy, in_old, in_new, error):
    def changed(settings, change):
        return {key: value for key, value in (settings | change).items() if value}

    flags = ["--timeout", "3"] if "17499" in str(in_old) + str(in_new) and "is unknown" not in error else []
    done = copy(*flags, old=changed(old, in_old), new=changed(config, in_new))
    assert done.returncode == 1 and error in done.stderr, done.stderr
    assert not any(records(config)[:4])
