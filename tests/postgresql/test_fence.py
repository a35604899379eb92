"""What a fence admits and whom it ends, in PostgreSQL, in one row and in a file (the two fencing guides)."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2
import pytest
from cluster import ONE, Cluster
from database import late_rows, pg_ctl, protect, sql, start_database
from lab import FILES, attempt, blocks, run, start
from waiting import until

WRITE = "UPDATE orders SET writer = writer || '{}';\n"


@pytest.fixture(scope="module", autouse=True)
def servers():
    start_database()
    with Cluster(ONE) as cluster:
        os.environ.update(cluster.env)
        yield


@pytest.fixture(autouse=True)
def orders(servers):
    sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE state LIKE 'idle%' AND datname = 'postgres'")
    sql("DROP SCHEMA IF EXISTS tenure CASCADE; DROP TABLE IF EXISTS orders; CREATE TABLE orders AS SELECT '' writer")
    run("sh", "-ec", blocks("fence-postgresql.md", "sh")[0])


def session(token="", **options):
    return psycopg2.connect(options=f"-c tenure.token={token}", **options).cursor()


def begin_hold(token):
    sql(f"CALL tenure.begin_hold('default/import', {token})")


def assert_refused(cursor, statement):
    with pytest.raises(psycopg2.Error, match="the lease default/import admits") as refusal:
        cursor.execute(statement)
    cursor.connection.close()
    assert refusal.value.pgcode == "TN001"


def wait_for_session(condition):
    until(lambda: sql(f"SELECT pid FROM pg_stat_activity WHERE query LIKE 'UPDATE%' AND {condition}"), condition)


def test_pgbench_writes_late_only_without_the_fence():
    assert late_rows(2, fenced=True)[0] == 0
    assert late_rows(1, fenced=False)[0] > 0


def test_every_kind_of_write_needs_the_newest_token():
    assert_refused(session(0), WRITE)
    begin_hold(34)
    protect("import", "--table", "orders")
    pg_ctl("restart", "-m", "immediate")
    copy = "COPY orders FROM '/dev/null'"
    for statement in (WRITE, "INSERT INTO orders VALUES ('')", "DELETE FROM orders", "TRUNCATE orders", copy):
        for token in ("", 33, 35, "text"):
            assert_refused(session(token), statement)
        session(34).execute(statement)
    assert_refused(session(), "CALL tenure.begin_hold('default/import', 33)")


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_an_old_snapshot_does_not_hide_the_new_token(level):
    begin_hold(33)
    old = session(33)
    old.execute(f"SET TRANSACTION ISOLATION LEVEL {level}; TABLE orders")
    begin_hold(34)
    assert_refused(old, WRITE)


def test_a_timeout_ends_a_frozen_holder_that_has_only_locked_rows():
    begin_hold(33)
    old = session(33)
    old.execute("SET idle_in_transaction_session_timeout = '1s'; TABLE orders FOR UPDATE")
    begin_hold(34)
    session(34).execute(WRITE)
    with pytest.raises(psycopg2.Error):
        old.connection.commit()


def test_the_sessions_of_one_holder_leave_each_other_alone():
    begin_hold(33)
    cursors = [session(token) for token in (33, *[34] * 8)]
    cursors[0].execute(WRITE)
    work = "CALL tenure.begin_hold('default/import', 34); INSERT INTO orders VALUES ('new')"
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda cursor: cursor.execute(work), cursors[1:]))
    assert_refused(session(), "CALL tenure.begin_hold('default/import', 33)")
    for cursor in cursors[1:]:
        cursor.connection.commit()
    assert sql("TABLE orders").split() == ["new"] * 8


def test_the_fence_stays_closed_while_an_old_transaction_cannot_be_ended():
    begin_hold(33)
    session(33).execute(WRITE + "PREPARE TRANSACTION 'old'")
    with pytest.raises(AssertionError, match="pg_prepared_xacts"):
        begin_hold(34)
    for token in (33, 34):
        assert_refused(session(token), WRITE)
    sql("ROLLBACK PREPARED 'old'")
    begin_hold(34)
    session(34).execute(WRITE)


def test_names_stay_text_and_only_a_writer_begins_holds():
    name = """a'); DROP TABLE orders; --\n\\q $$ :x %s "ü\\"""
    quoted = '"' + name.replace('"', '""') + '"'
    sql(f"CREATE ROLE {quoted} LOGIN; CREATE TABLE {quoted} (); GRANT ALL ON {quoted} TO {quoted}")
    work = f"CALL tenure.begin_hold('default/import', 34); DELETE FROM {quoted}"
    with pytest.raises(psycopg2.errors.InsufficientPrivilege):
        session(34, user=name, dbname="postgres").execute(work)
    script = run("tenure", "fence", "postgresql", "import", "--table", quoted, "--writer", quoted)
    for setting in ("on", "off"):
        sql(f"SET standard_conforming_strings = {setting};\n{script}")
    session(34, user=name, dbname="postgres").execute(work)
    assert_refused(session(), f"DELETE FROM {quoted}")
    assert sql("SELECT count(*) FROM orders") == "1"


def test_partitions_are_protected_and_mistakes_change_nothing():
    sql("CREATE TABLE whole (n int) PARTITION BY LIST (n); CREATE TABLE part PARTITION OF whole DEFAULT")
    for words, error in [
        ("import --table part", "would go around the fence"),
        ("import --table whole --table missing", '"missing" does not exist'),
        ("other --table whole --table orders", "another lease protects orders"),
        ("default/import -n other --table whole", "namespace"),
    ]:
        with pytest.raises(AssertionError, match=error):
            protect(*words.split())
    sql("DELETE FROM whole; DELETE FROM part")
    assert "NAMESPACE/NAME" in attempt("psql", "-c", "CALL tenure.begin_hold('import', 1)").stderr
    protect("default/import", "--table", "whole")
    assert_refused(session(), "INSERT INTO part VALUES (1)")


def test_a_restored_dump_keeps_the_fence():
    begin_hold(34)
    sql("CREATE DATABASE restored;\n\\c restored\n" + run("pg_dump"))
    assert_refused(session(33, dbname="restored"), WRITE)
    session(34, dbname="restored").execute(WRITE)


def test_one_row_with_autocommit_is_not_blocked_by_a_frozen_holder():
    (statement,) = blocks("fencing.md", "sql")
    sql("CREATE TABLE report AS SELECT 1 id, '' AS text, 0::int8 token")
    brake = session()
    brake.execute("TABLE report FOR UPDATE")
    old = start("row", "psql", "-c", statement, "-c", statement)
    wait_for_session("wait_event_type = 'Lock'")
    old.send_signal(signal.SIGSTOP)
    brake.connection.close()
    sql(statement.replace("33", "34"))
    old.send_signal(signal.SIGCONT)
    assert old.wait(120) == 0 and sql("TABLE report") == "1|by 34|34"


def test_a_file_is_blocked_until_its_frozen_writer_is_killed():
    example, file = "/run/lab/bin/examples/fencing", FILES / "tenure-fencing-example"
    # The writer stops at this pipe, after it has locked and saved its token.
    os.mkfifo(pipe := file.with_suffix(".new"))
    old = start("file", example)
    until(lambda: file.with_suffix(".token").exists() and file.with_suffix(".token").read_text(), "it is in the pipe")
    old.send_signal(signal.SIGSTOP)
    new = start("file", example)
    until(lambda: f"-> FLOCK  ADVISORY  WRITE {new.pid} " in Path("/proc/locks").read_text(), "the successor waits")
    pipe.unlink()
    old.kill()
    assert new.wait(120) == 0 and file.read_text() == "by the second"
