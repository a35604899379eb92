"""A table is fenced or somebody is told, whatever happens to it (docs/reference/postgresql-fencing.md)."""

import re
from collections.abc import Iterator

import psycopg2
import pytest
from lab import AS_POSTGRES, FILES, ROOT, run
from replacements import WAYS, restore
from shop import (
    PROTECTED,
    admin,
    assert_admits_only,
    assert_refused,
    connect,
    empty_shop,
    execute,
    fence_sql,
    hold,
    install,
    rows,
    states,
)
from waiting import until

INSERT = "INSERT INTO orders VALUES (1);"
REPLICA = "SET session_replication_role = replica; SET search_path = shop;"
PARTITIONED = "DROP TABLE orders; CREATE TABLE orders (batch int) PARTITION BY LIST (batch);"


@pytest.fixture(autouse=True)
def protected_orders() -> Iterator[None]:
    with empty_shop():
        assert install() == "" and execute(hold(33)) == ""
        yield


def unprotect_as_advised(warning: str) -> None:
    execute(re.findall(r"(?s)CALL tenure\.unprotect\(.*'default/import'\);", warning)[0])


def test_one_query_shows_lease_table_token_and_state() -> None:
    execute("CREATE TABLE more ()")
    install(fence_sql("other", "--table", "more"))
    assert rows("TABLE tenure.protected", user="billing") == [
        ("default/import", "shop.orders", 33, "protected"),
        ("default/other", "shop.more", None, "protected"),
    ]


@pytest.mark.parametrize("name", WAYS)
def test_even_a_repeated_begin_hold_repairs_or_warns(name: str) -> None:
    way, token = WAYS[name], 33
    way.act()
    assert states()["shop.orders"] == way.state
    said = execute(hold(token))
    if way.is_repaired:
        assert "protects shop.orders only from now on" in said
    elif way.state == "protected":
        assert said == ""
    else:
        assert "does not protect shop.orders" in said and states()["shop.orders"] == way.state
        return
    assert set(states().values()) == {"protected"} and execute(hold(token)) == ""
    assert_admits_only(token)
    assert_refused(REPLICA + INSERT, token - 1, user="postgres")


@pytest.mark.parametrize(
    ("change", "left"),
    [
        ("DROP TABLE orders", {None: "no table"}),
        ("ALTER TABLE orders RENAME TO sales", {"shop.sales": "protected"}),
        ("CREATE SCHEMA attic; ALTER TABLE orders SET SCHEMA attic", {"attic.orders": "protected"}),
    ],
)
def test_a_name_is_missed_until_it_is_forgotten(change: str, left: dict[str | None, str]) -> None:
    execute(change)
    assert states()["shop.orders"] == "missing"
    unprotect_as_advised(execute(hold(34)))
    assert states() == left
    assert ("protects no table" in execute(hold(35))) == (None in left)


def test_a_swap_that_ends_with_begin_hold_leaves_no_gap() -> None:
    execute(
        "CREATE TABLE fresh (batch int); ALTER TABLE orders RENAME TO former; ALTER TABLE fresh RENAME TO orders;"
        + hold(33)
    )
    assert_admits_only(33)
    execute("DROP TABLE former")
    assert execute(hold(34)) == "" and states() == PROTECTED


def test_partitions_come_and_go() -> None:
    execute(PARTITIONED + "CREATE TABLE first PARTITION OF orders FOR VALUES IN (1)")
    install()
    execute("CREATE TABLE added PARTITION OF orders FOR VALUES IN (2) PARTITION BY LIST (batch)")
    execute("CREATE TABLE attached (batch int); ALTER TABLE added ATTACH PARTITION attached DEFAULT")
    assert states() == {
        **PROTECTED,
        "shop.first": "protected",
        "shop.added": "no trigger",
        "shop.attached": "no trigger",
    }
    assert "shop.attached" in execute(hold(34))
    execute("ALTER TABLE orders DETACH PARTITION first")
    for table in ("first", "added", "attached"):
        assert_admits_only(34, table)
    with pytest.raises(psycopg2.Error, match="protected as a part of orders"):
        execute("CALL tenure.unprotect('added')")
    execute("DROP TABLE first, attached")
    assert execute(hold(35)) == ""
    execute("CALL tenure.unprotect('orders'); DELETE FROM orders; DELETE FROM added")
    assert states() == {None: "no table"}


def test_one_of_many_partitions_is_repaired_by_a_new_hold_or_by_the_transaction_that_adds_it() -> None:
    parts = [f"CREATE TABLE part{n} PARTITION OF orders FOR VALUES IN ({n});" for n in range(30)]
    execute(PARTITIONED + "".join(parts[2:]) + hold(33))
    assert "shop.part1 only from now on" in execute(parts[1] + hold(33))
    execute(parts[0])
    assert "shop.part0 only from now on" in execute(hold(34))
    assert list(states().values()) == ["protected"] * 31


def test_a_foreign_partition_is_protected_as_far_as_postgresql_allows() -> None:
    admin(
        "CREATE EXTENSION postgres_fdw SCHEMA shop; CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw"
        " OPTIONS (host '/run/postgresql', dbname 'read_committed'); GRANT USAGE ON FOREIGN SERVER far TO shop;"
        "CREATE USER MAPPING FOR shop SERVER far OPTIONS (password_required 'false')"
    )
    execute(PARTITIONED + "CREATE TABLE stored (batch int)")
    execute("CREATE FOREIGN TABLE far PARTITION OF orders DEFAULT SERVER far OPTIONS (table_name 'stored')")
    said = install()
    sees_truncate = connect().connection.server_version >= 160000
    assert ("shop.far from TRUNCATE" in said) != sees_truncate
    assert states() == {**PROTECTED, "shop.far": "protected" if sees_truncate else "except truncate"}
    assert execute(hold(34)) == ""
    for statement in (INSERT, "INSERT INTO far VALUES (1)", "TRUNCATE orders"):
        assert_refused(statement, 33)
    execute(INSERT, 34)
    assert rows("TABLE stored") == [(1,)]


@pytest.mark.parametrize("end", ["CALL tenure.unprotect('orders')", "DROP TRIGGER tenure_fence ON orders"])
def test_a_table_moves_to_another_lease(end: str) -> None:
    execute(end)
    assert install(fence_sql("other", "--table", "orders")) == ""
    assert "protects no table" in execute(hold(34)) and execute(hold(7, "other")) == ""
    assert states("other") == PROTECTED
    assert_admits_only(7)


def test_a_table_of_another_lease_takes_the_name() -> None:
    execute("CREATE TABLE fresh (batch int)")
    install(fence_sql("other", "--table", "fresh"))
    execute("DROP TABLE orders; ALTER TABLE fresh RENAME TO orders;" + hold(7, "other"))
    assert states() == {"shop.orders": "another lease"}
    unprotect_as_advised(execute(hold(34)))
    assert states() == {None: "no table"}
    assert_admits_only(7)


def test_unprotect_fails_for_a_table_without_protection() -> None:
    for arguments in ("'misspelt'", "'orders', 'default/other'", "'public.orders'"):
        with pytest.raises(psycopg2.Error, match="is not protected"):
            execute(f"CALL tenure.unprotect({arguments})")
    assert states() == PROTECTED


def test_a_repair_does_not_hang_behind_a_writer_that_no_trigger_has_seen() -> None:
    WAYS["made anew"].act()
    frozen, new = connect(33), connect(34)
    frozen.execute(INSERT)
    new.execute(hold(34) + INSERT + "SHOW lock_timeout")
    assert new.fetchall() == [("0",)] and "lock timeout" in "".join(new.connection.notices)
    new.connection.commit()
    frozen.connection.rollback()
    assert "only from now on" in execute(hold(34))
    assert_admits_only(34)


def test_a_holder_that_is_frozen_in_a_repair_is_ended() -> None:
    WAYS["made anew"].act()
    frozen = connect(33)
    frozen.execute(hold(34))
    assert "only from now on" in "".join(frozen.connection.notices)
    assert "only from now on" in execute(hold(35))
    assert_admits_only(35)


@pytest.mark.parametrize("token", [33, 34])
def test_a_new_partition_is_not_locked_by_a_call_that_work_may_follow(token: int) -> None:
    execute(PARTITIONED + hold(33))
    execute("CREATE TABLE added PARTITION OF orders DEFAULT")
    first, second = connect(token), connect(token)
    for session in (first, second):
        session.execute("SET lock_timeout = '10s';" + hold(token) + INSERT)
        assert "does not protect shop.added" in "".join(session.connection.notices)
    for session in (first, second):
        session.connection.commit()
    first.execute("SET LOCAL tenure.repair = 'all';" + hold(token))
    first.connection.commit()
    assert_admits_only(token, "added")


@pytest.mark.parametrize("earlier_release", [None, "013f01d", "63d6ffd"])
def test_a_trigger_that_still_fires_does_not_block_a_second_connection(earlier_release: str | None) -> None:
    if earlier_release:
        execute("DROP SCHEMA tenure CASCADE")
        install((ROOT / "tests/data" / earlier_release / "fence.sql").read_text())
        execute(hold(33))
        assert install() == ""
        assert_admits_only(33)
    WAYS["triggers off and on"].act()
    sessions = [connect(34), connect(34)]
    for session in sessions:
        session.execute("SET lock_timeout = '10s';" + hold(34) + INSERT)
    for session in sessions:
        assert "does not protect shop.orders in full" in "".join(session.connection.notices)
        session.connection.commit()
    assert len(rows("TABLE orders")) == 2
    assert_admits_only(34)
    assert "only from now on" in execute(hold(34)) and states() == PROTECTED


def test_a_trigger_that_still_fires_is_repaired_by_the_transaction_that_has_locked_its_table() -> None:
    execute("ALTER TABLE orders ENABLE TRIGGER tenure_fence;" + hold(34) + INSERT, 34)
    assert states() == PROTECTED


@pytest.mark.parametrize("way", ["trigger dropped", "trigger disabled"])
def test_no_hold_restores_a_trigger_after_unprotect(way: str) -> None:
    WAYS[way].act()
    execute("CALL tenure.unprotect('orders')")
    execute(hold(34))
    assert execute(INSERT) == "" and states() == {None: "no table"}


def test_many_locked_partitions_neither_fail_a_hold_nor_flood_it_with_warnings() -> None:
    execute(PARTITIONED + hold(33))
    execute("".join(f"CREATE TABLE part{n} PARTITION OF orders FOR VALUES IN ({n});" for n in range(100)))
    writer = connect(33)
    writer.execute("INSERT INTO orders SELECT generate_series(0, 99)")
    said = execute(hold(33))
    assert said.count("WARNING") == 11 and "90 more tables" in said
    assert rows("SELECT count(*) FROM tenure.try_to_arm('default/import', '{no trigger}', 'all', false)") == [(10,)]


def test_a_pending_constraint_does_not_undo_a_repair() -> None:
    execute("CREATE TABLE batches AS SELECT 1 id; ALTER TABLE batches ADD PRIMARY KEY (id)")
    fresh = "CREATE TABLE orders (batch int REFERENCES batches DEFERRABLE INITIALLY DEFERRED);"
    assert "does not protect shop.orders in full" in execute("DROP TABLE orders;" + fresh + INSERT + hold(33))
    assert_admits_only(33)
    execute(hold(33))
    assert states() == PROTECTED


def test_the_sessions_of_one_holder_write_side_by_side() -> None:
    sessions = [connect(34) for _ in range(3)]
    for session in sessions * 2:
        session.execute(hold(34) + INSERT)
    for session in sessions:
        session.connection.commit()
    assert len(rows("TABLE orders")) == 6


@pytest.mark.parametrize("conforming", ["on", "off"])
def test_a_fixed_snapshot_is_warned_of_only_if_it_can_hide_something(conforming: str) -> None:
    session = connect()
    session.connection.autocommit = True
    session.execute(f"SET default_transaction_isolation = serializable; SET standard_conforming_strings = {conforming}")
    session.execute(hold(34))
    session.execute(hold(34) + "TABLE orders")
    assert session.connection.notices == []
    session.execute(hold(35) + "TABLE orders")
    assert "may miss the last commits" in session.connection.notices.pop()
    earlier = connect(35)
    earlier.execute(INSERT)
    session.execute(hold(36))
    assert "may miss the last commits" in session.connection.notices.pop()


def test_names_stay_text_in_records_and_hints() -> None:
    name = '"' + """a'); DROP TABLE orders; --\n\\q $$ :x %s ""ü.\\""" + '"'
    table = f"{name}.{name}"
    create = f"CREATE TABLE {table} (batch int);"
    execute(f"CREATE SCHEMA {name}; {create}")
    install(fence_sql("import", "--table", table))
    restore("--clean")
    assert table in execute(f"SET standard_conforming_strings = off; DROP TABLE {table}; {create}" + hold(34))
    assert_admits_only(34, table)
    unprotect_as_advised(execute(f"DROP TABLE {table};" + hold(34)))
    assert states() == PROTECTED


@pytest.mark.parametrize("path", ["''", "tenure", "trap, pg_catalog"])
def test_the_search_path_does_not_matter(path: str) -> None:
    execute("DROP SCHEMA tenure CASCADE; CREATE SCHEMA trap")
    for name in ("pg_class", "pg_trigger", "pg_locks", "pg_proc", "pg_namespace", "pg_inherits", "records"):
        execute(f"CREATE TABLE trap.{name} ()")
    execute("CREATE FUNCTION trap.current_setting(text, bool) RETURNS text RETURN '34'")
    setting = f"SET search_path = {path};"
    assert install(setting + fence_sql("import", "--table", "shop.orders")) == ""
    WAYS["made anew"].act()
    assert "only from now on" in execute(setting + hold(34))
    assert_refused(setting + "DELETE FROM shop.orders", 33)
    execute(setting + "CALL tenure.unprotect('shop.orders'); DELETE FROM shop.orders")


def test_a_loader_that_skips_triggers_is_refused_with_an_old_token_and_warned_without_one() -> None:
    execute(hold(34))
    assert_refused(REPLICA + INSERT, 33, user="postgres")
    assert execute(REPLICA + INSERT, 34, user="postgres") == ""
    assert "orders goes around the fence of default/import" in admin(REPLICA + INSERT)


def test_a_new_holder_leaves_a_loader_without_a_token_alone() -> None:
    loader = connect(user="postgres")
    loader.execute(REPLICA + INSERT)
    assert execute(hold(34)) == "" and admin(hold(35)) == ""
    loader.connection.commit()
    assert rows("TABLE orders") == [(1,)]


def test_a_subscription_copies_and_truncates() -> None:
    control = [*AS_POSTGRES, "pg_ctl", "-D", "source", "-l", "source.log", "-t", "300"]
    run(*AS_POSTGRES, "initdb", "--no-sync", "source", cwd=FILES)
    run(*control, "start", "-o", "-p 5433 -k /run/postgresql -c wal_level=logical", cwd=FILES)
    source = {"port": "5433", "dbname": "postgres"}
    admin(
        "CREATE SCHEMA shop; CREATE TABLE shop.orders AS SELECT 7 batch; CREATE PUBLICATION shop FOR ALL TABLES",
        **source,
    )
    admin("CREATE SUBSCRIPTION shop CONNECTION 'host=/run/postgresql port=5433 dbname=postgres' PUBLICATION shop")
    until(lambda: rows("TABLE orders") == [(7,)])
    admin("TRUNCATE shop.orders; INSERT INTO shop.orders VALUES (8)", **source)
    until(lambda: rows("TABLE orders") == [(8,)])
    admin("DROP SUBSCRIPTION shop")
    run(*control, "stop", "-m", "immediate", cwd=FILES)


@pytest.mark.parametrize(
    ("of_orders", "of_customers", "warned"),
    [
        ("", "ON DELETE CASCADE ON UPDATE CASCADE", {}),
        ("ON DELETE RESTRICT", "", {}),
        ("ON DELETE CASCADE", "", {"customers": "DELETE"}),
        ("ON DELETE SET NULL ON UPDATE SET DEFAULT", "", {"customers": "DELETE and UPDATE"}),
        ("ON DELETE SET DEFAULT", "ON DELETE CASCADE", {"customers": "DELETE", "people": "DELETE"}),
        ("ON DELETE CASCADE", "ON DELETE SET NULL ON UPDATE CASCADE", {"customers": "DELETE"}),
        ("ON UPDATE CASCADE", "ON DELETE SET NULL", {"customers": "UPDATE", "people": "DELETE"}),
        ("ON UPDATE SET NULL", "ON DELETE CASCADE ON UPDATE CASCADE", {"customers": "UPDATE", "people": "UPDATE"}),
    ],
)
def test_the_sql_names_just_those_tables_that_foreign_keys_fence(
    of_orders: str, of_customers: str, warned: dict[str, str]
) -> None:
    execute(
        "CREATE TABLE people (id int UNIQUE);"
        f"CREATE TABLE customers (id int UNIQUE REFERENCES people (id) {of_customers});"
        f"ALTER TABLE orders ADD FOREIGN KEY (batch) REFERENCES customers (id) {of_orders};"
        "INSERT INTO people VALUES (1), (2); INSERT INTO customers VALUES (1)"
    )
    assert {table: causes for causes, table in re.findall(r"WARNING: +(.*) on shop\.(\w+) can", install())} == warned
    for table, cause in [(table, cause) for table in ("customers", "people") for cause in ("DELETE", "UPDATE")]:
        value, code = 2 if table == "customers" else 3, None
        session = connect()
        try:
            session.execute(
                f"DELETE FROM {table}" if cause == "DELETE" else f"UPDATE {table} SET id = {value} WHERE id = 1"
            )
        except psycopg2.Error as error:
            code = error.pgcode
        session.connection.close()
        assert (code == "TN001") == (cause in warned.get(table, ""))


@pytest.mark.parametrize(
    ("flags", "token"),
    [
        ("--clean", 33),
        ("--clean --schema=shop", 34),
        ("--data-only --disable-triggers", 33),
        ("--data-only --disable-triggers --schema=shop", 34),
    ],
)
def test_a_restore_lowers_the_fence_unless_it_leaves_out_the_schema(flags: str, token: int) -> None:
    run("pg_dump", "--format=custom", "--no-sync", "--file", FILES / "earlier.dump")
    execute(hold(34))
    run("pg_restore", "--exit-on-error", "--dbname=", "--username=postgres", *flags.split(), FILES / "earlier.dump")
    assert_admits_only(token)
    execute(hold(34))
    assert_admits_only(34)
    assert states() == PROTECTED


def test_reset_lowers_one_fence_and_ends_its_earlier_holder() -> None:
    execute("CREATE TABLE more ()")
    install(fence_sql("other", "--table", "more"))
    execute(hold(1000) + hold(1000, "other"))
    earlier, present = connect(1000), connect(34)
    earlier.execute(INSERT)
    execute("CALL tenure.reset('default/import', 34)")
    with pytest.raises(psycopg2.Error):
        earlier.connection.commit()
    present.execute(INSERT)
    execute("CALL tenure.reset('default/import', 34)")
    present.connection.commit()
    assert_admits_only(34)
    assert_admits_only(1000, "more")
    with pytest.raises(psycopg2.Error, match="0 is no token"):
        execute("CALL tenure.reset('default/import', 0)")
