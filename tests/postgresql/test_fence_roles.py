"""Several roles share the schema tenure, also with the SQL of 013f01d (docs/reference/postgresql-fencing.md)."""

import re
from collections.abc import Iterator

import psycopg2
import pytest
from replacements import WAYS
from shop import (
    PROTECTED,
    RELEASED_SQL,
    admin,
    assert_admits_only,
    connect,
    empty_shop,
    execute,
    fence_sql,
    hold,
    install,
    rows,
    states,
)

SHARE = "GRANT USAGE, CREATE ON SCHEMA tenure TO billing"
HARDEN = "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC"


@pytest.fixture(autouse=True)
def two_owners() -> Iterator[None]:
    with empty_shop():
        admin("CREATE SCHEMA AUTHORIZATION billing CREATE TABLE orders (batch int)")
        execute("GRANT USAGE ON SCHEMA shop TO writer; GRANT INSERT, DELETE ON orders TO writer")
        yield


def install_bills() -> str:
    return install(fence_sql("bills", "--table", "orders"), "billing")


def install_with_writer() -> None:
    assert install(fence_sql("import", "--table", "orders", "--writer", "writer")) == ""


def advice(text: object) -> str:
    """Returns the first statement that a hint asks for."""
    return re.findall(r"(?:GRANT|CREATE SCHEMA|ALTER) [^;]*;", str(text))[0]


def assert_repairs(lease: str, user: str) -> None:
    execute("DROP TABLE orders; CREATE TABLE orders (batch int)", user=user)
    assert "only from now on" in execute(hold(50, lease), user=user)
    assert_admits_only(50, user=user)


@pytest.mark.parametrize("defaults", ["SELECT", HARDEN], ids=["usual", "hardened"])
def test_a_second_owner_needs_only_the_grant_that_the_error_names(defaults: str) -> None:
    for user in ("shop", "billing"):
        execute(defaults, user=user)
    install_with_writer()
    with pytest.raises(AssertionError, match="billing may not add to the schema") as error:
        install_bills()
    execute(advice(error.value))
    assert install_bills() == "" and install_bills() == "" and install() == ""
    assert execute(hold(34), user="writer") == ""
    assert_admits_only(34, "shop.orders", user="writer")
    assert_repairs("bills", "billing")
    assert_repairs("import", "shop")
    assert rows("SELECT proname FROM pg_proc WHERE pronamespace = 'tenure'::regnamespace AND prosecdef") == []


def test_an_owner_that_may_not_create_schemas_uses_the_one_it_is_given() -> None:
    with pytest.raises(AssertionError, match="billing may not create the schema") as error:
        install_bills()
    admin(advice(error.value))
    assert install_bills() == ""
    assert_repairs("bills", "billing")


def test_an_owner_uses_the_schema_of_an_administrator() -> None:
    admin(f"CREATE SCHEMA tenure; {SHARE}")
    admin(advice(install_bills()))
    assert install_bills() == ""
    assert_repairs("bills", "billing")


def test_two_owners_share_a_lease() -> None:
    install()
    execute(SHARE)
    execute(advice(install(user="billing")))
    assert_repairs("import", "billing")
    assert states() == {**PROTECTED, "billing.orders": "protected"}


def test_one_owner_cannot_change_the_protection_of_another() -> None:
    install()
    execute(f"{SHARE}; GRANT USAGE ON SCHEMA shop TO billing; {hold(34)}")
    install_bills()
    for statement in ("CALL tenure.unprotect('shop.orders')", "CALL tenure.reset('default/import', 1)", hold(35)):
        with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="billing may not"):
            execute(statement, user="billing")
    execute("DROP TRIGGER tenure_fence ON orders")
    with pytest.raises(AssertionError, match="GRANT TRIGGER ON shop.orders TO billing"):
        install(fence_sql("bills", "--table", "shop.orders"), "billing")
    execute("CALL tenure.unprotect('orders')", user="billing")
    assert_repairs("import", "shop")


def test_an_owner_ends_a_protection_that_a_superuser_has_begun() -> None:
    install(fence_sql("import", "--table", "shop.orders"), "postgres")
    execute("CALL tenure.unprotect('orders'); DELETE FROM orders")
    assert states() == {None: "no table"}


@pytest.mark.parametrize("way", ["trigger dropped", "trigger disabled", "triggers off and on"])
def test_a_writer_that_cannot_repair_is_warned_and_goes_on(way: str) -> None:
    install_with_writer()
    WAYS[way].act()
    said = execute(hold(34) + "INSERT INTO shop.orders VALUES (1)", 34, user="writer")
    assert "does not protect shop.orders" in said and rows("TABLE orders") == [(1,)]


def test_a_session_that_cannot_be_ended_stops_a_successor_only_if_it_has_written() -> None:
    install_with_writer()
    earlier = connect(33)
    earlier.execute(hold(33))
    assert "GRANT pg_signal_backend TO writer" in execute(hold(34), user="writer")
    earlier.execute("SET tenure.token = 34; DELETE FROM orders")
    with pytest.raises(psycopg2.errors.InsufficientPrivilege, match="GRANT pg_signal_backend TO writer"):
        execute(hold(35), user="writer")
    earlier.connection.close()


@pytest.mark.parametrize("defaults", ["SELECT", HARDEN], ids=["usual", "hardened"])
def test_a_second_owner_is_fenced_and_warned_while_the_first_keeps_the_released_routines(defaults: str) -> None:
    execute(defaults)
    install(RELEASED_SQL)
    execute(f"{SHARE}; {hold(34)}")
    if defaults == HARDEN:
        with pytest.raises(AssertionError, match="billing may not run") as error:
            install_bills()
        execute(advice(error.value))
    assert "tenure.begin_hold(text, bigint) stays as another version of Tenure made it" in install_bills()
    execute(hold(7, "bills"), user="billing")
    assert_admits_only(7, user="billing")
    assert states() == {"shop.orders": "not always"} and states("bills") == {"billing.orders": "protected"}
    assert install() == "" and install_bills() == ""
    assert_admits_only(34)
    assert_repairs("bills", "billing")
    assert_repairs("import", "shop")


@pytest.mark.parametrize("user", ["shop", "postgres"])
def test_a_released_lease_keeps_its_token_and_gains_a_record_when_another_is_installed(user: str) -> None:
    install(RELEASED_SQL)
    execute("CREATE TABLE more ();" + hold(34))
    assert install(fence_sql("other", "--table", "shop.more"), user) == ""
    assert_admits_only(34)
    assert states() == PROTECTED and execute(hold(34)) == ""
    assert_repairs("import", "shop")


def test_a_released_lease_whose_table_was_locked_is_recorded_and_updated_by_its_next_hold() -> None:
    install(RELEASED_SQL)
    execute("CREATE TABLE more ();" + hold(33))
    earlier = connect(33)
    earlier.execute("DELETE FROM orders")
    assert install(fence_sql("other", "--table", "more")) == ""
    assert states() == {"shop.orders": "not always"}
    assert "only from now on" in execute(hold(34)) and states() == PROTECTED
    assert_repairs("import", "shop")


def test_the_released_sql_runs_over_this_one() -> None:
    install()
    execute(hold(34))
    assert install(RELEASED_SQL) == ""
    assert_admits_only(34)
    assert execute(hold(35)) == "" and states() == {"shop.orders": "not always"}
    assert install() == "" and states() == PROTECTED
    assert_admits_only(35)
    assert_repairs("import", "shop")


def test_the_released_routines_keep_their_signatures() -> None:
    query = "SELECT proname, prokind, pg_get_function_arguments(oid), prorettype FROM pg_proc"
    install(RELEASED_SQL)
    released = set(rows(query))
    execute("DROP SCHEMA tenure CASCADE")
    install()
    assert released <= set(rows(query))
    execute("CREATE TABLE more (); CALL tenure.protect('default/other', '{more}', '{}')")
    assert states("other") == {"shop.more": "protected"}
