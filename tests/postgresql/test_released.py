"""This build takes over Patroni's keys and the fences of each release, and works beside the previous release."""

import base64
import json
import logging
import runpy
import zlib

import patroni.dcs
import pytest
from cluster import ONE, Cluster
from database import protect, sql, start_database
from lab import ROOT
from stored import call, leases, store, view, write_keys

RELEASES = [file.parent for file in sorted(ROOT.glob("tests/data/*/patroni.json"))]
assert RELEASES
EACH_RELEASE = pytest.mark.parametrize("release", RELEASES, ids=lambda folder: folder.name)
PREVIOUS = ROOT / "tests/data" / (ROOT / "tests/releases").read_text().splitlines()[-1][:7]


@pytest.fixture
def cluster():
    with Cluster(ONE) as cluster:
        yield cluster
        # Patroni never closes a store, so their watches go on and would complain.
        logging.disable()


@pytest.fixture(scope="module")
def database():
    start_database()


def recorded(release):
    return json.loads((release / "patroni.json").read_text())


def comparable(lease):
    """Leaves out what may differ between two writes: the id of the write, and how well zlib compresses."""

    def inflated(value):
        return b"zlib:" + zlib.decompress(base64.b64decode(value[5:])) if value.startswith("zlib:") else value

    annotations = {key: inflated(value) for key, value in lease["annotations"].items()}
    if "patroni.tenure.dev/write-id" in annotations:
        annotations["patroni.tenure.dev/write-id"] = "any"
    data = inflated(base64.b64decode(lease.get("holderData", "")).decode())
    return {**lease, "annotations": annotations, "holderData": data}


@EACH_RELEASE
def test_the_keys_of_a_release_are_read_whole_and_its_primary_goes_on(release, cluster):
    for lease in recorded(release)["leases"]:
        if "holder" in lease:
            call(cluster, "POST", f"/{lease['name']}/acquire", {**lease, "duration": "300s"})
        else:
            call(cluster, "PUT", f"/{lease['name']}", lease)
    for scope, then in recorded(release)["views"].items():
        assert view(cluster, scope) == then
        primary = store(cluster, scope, "a")
        before = primary.get_cluster()
        assert primary.update_leader(before, 8)
        assert primary.get_cluster().leader.session == before.leader.session


def test_keys_are_written_in_the_form_that_the_previous_release_reads(cluster):
    write_keys(cluster)
    today = {lease["name"]: comparable(lease) for lease in leases(cluster)}
    for lease in recorded(PREVIOUS)["leases"]:
        assert today[lease["name"]] == comparable(lease)


@EACH_RELEASE
def test_the_module_that_a_release_has_registered_loads_the_store(release):
    module = runpy.run_path(str(release / "patroni-module.txt"))
    assert issubclass(module["Tenure"], patroni.dcs.AbstractDCS)


def assert_admits_only(token):
    sql(f"SET tenure.token = {token}; INSERT INTO orders VALUES ({token})")
    with pytest.raises(AssertionError, match="TN001"):
        sql(f"\\set VERBOSITY verbose\nSET tenure.token = {token - 1}; INSERT INTO orders VALUES (0)")
    with pytest.raises(AssertionError, match="TN001"):
        sql(f"\\set VERBOSITY verbose\nCALL tenure.begin_hold('default/import', {token - 1})")


@EACH_RELEASE
def test_a_fence_keeps_its_token_when_one_build_installs_it_over_the_other(release, database):
    sql("DROP SCHEMA IF EXISTS tenure CASCADE; DROP TABLE IF EXISTS orders; CREATE TABLE orders (token int8)")
    sql((release / "fence.sql").read_text())
    sql("CALL tenure.begin_hold('default/import', 34)")
    protect("import", "--table", "orders")
    assert_admits_only(34)
    sql("CALL tenure.begin_hold('default/import', 35)")
    assert_admits_only(35)
    sql((PREVIOUS / "fence.sql").read_text())
    assert_admits_only(35)
