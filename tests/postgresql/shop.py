"""Databases in which the role shop, which has no special rights, protects the table orders with the lease import."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from typing import Any

import psycopg2
import pytest
from database import sql, start_database
from lab import ROOT, attempt, run

# Each level of isolation is the default in the database of that name.
LEVELS = ("read_committed", "repeatable_read", "serializable")
ROLES = ("shop", "billing", "writer")
RELEASED_SQL = (ROOT / "tests/data/013f01d/fence.sql").read_text()
PROTECTED = {"shop.orders": "protected"}


@cache
def create_databases() -> None:
    start_database()
    sql("".join(f"CREATE ROLE {role} LOGIN;" for role in ROLES))
    for level in LEVELS:
        default = level.replace("_", " ")
        sql(f"CREATE DATABASE {level}; ALTER DATABASE {level} SET default_transaction_isolation = '{default}'")


@contextmanager
def empty_shop(level: str = LEVELS[0]) -> Iterator[None]:
    """Makes shop the user of all programs, in a database that has only its schema with the table orders."""
    create_databases()
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("PGDATABASE", level)
        environment.setenv("PGUSER", "shop")
        roles = ", ".join(ROLES)
        left_open = f"usename = ANY ('{{{roles}}}') AND xact_start IS NOT NULL"
        admin(f"SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {left_open}")
        admin(f"DROP SCHEMA IF EXISTS tenure CASCADE; DROP OWNED BY {roles} CASCADE")
        admin(f"GRANT CREATE ON DATABASE {level} TO shop")
        execute("CREATE SCHEMA shop CREATE TABLE orders (batch int)")
        yield


def connect(token: int | str = "", **options: str) -> Any:
    """Returns a cursor whose statements wait for a commit. Its warnings are turned off, which must not hide any."""
    return psycopg2.connect(options=f"-c tenure.token={token} -c client_min_messages=error", **options).cursor()


def execute(statements: str, token: int | str = "", **options: str) -> str:
    """Commits the statements, and returns their warnings."""
    cursor = connect(token, **options)
    with closing(cursor.connection) as connection:
        connection.autocommit = True
        cursor.execute(statements)
        return "".join(connection.notices)


def admin(statements: str, **options: str) -> str:
    return execute(statements, user="postgres", **options)


def rows(query: str, **options: str) -> list[tuple[Any, ...]]:
    cursor = connect(**options)
    with closing(cursor.connection):
        cursor.execute(query)
        return cursor.fetchall()


def hold(token: int, lease: str = "import") -> str:
    return f"CALL tenure.begin_hold('default/{lease}', {token});"


def states(lease: str = "import", **options: str) -> dict[str, str]:
    return dict(rows(f"SELECT table_name, state FROM tenure.protected WHERE lease = 'default/{lease}'", **options))


@cache
def fence_sql(*words: str) -> str:
    return run("tenure", "fence", "postgresql", *(words or ("import", "--table", "orders")))


def install(script: str = "", user: str = "shop") -> str:
    """Runs the SQL of a fence as docs/fence-postgresql.md does, and returns its warnings."""
    done = attempt("psql", "-q", "-U", user, "-v", "ON_ERROR_STOP=1", input=script or fence_sql())
    assert done.returncode == 0, done.stderr
    return done.stderr


def assert_refused(statements: str, token: int | str, **options: str) -> None:
    with pytest.raises(psycopg2.Error) as refusal:
        execute(statements, token, **options)
    assert refusal.value.pgcode == "TN001", refusal.value


def assert_admits_only(token: int, table: str = "orders", **options: str) -> None:
    write = f"DELETE FROM {table} WHERE false"
    assert execute(write, token, **options) == ""
    assert_refused(write, token - 1, **options)
    assert_refused(write, "", **options)
