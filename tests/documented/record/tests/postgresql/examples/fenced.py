"""Runs the statements of its input in one fenced transaction (docs/fence-postgresql.md)."""

import logging
import sys
from types import SimpleNamespace

import psycopg2
import tenure


def work(cursor: psycopg2.extensions.cursor) -> None:
    for statement in sys.stdin:
        cursor.execute(statement)


client, database = tenure.Client(), psycopg2.connect("")
database.notices = SimpleNamespace(append=logging.warning)
with client.lease("import") as lease, database.cursor() as cursor:
    with database:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL tenure.repair = 'all'")
        cursor.execute("CALL tenure.begin_hold('default/import', %s)", [lease.token])
    with database:
        cursor.execute("CALL tenure.begin_hold('default/import', %s)", [lease.token])
        cursor.execute("SELECT set_config('tenure.token', %s, true)", [str(lease.token)])
        work(cursor)
