"""Runs the statements of its input in one fenced transaction (docs/fencing.md)."""

import sys

import psycopg2
import tenure


def work(cursor: psycopg2.extensions.cursor) -> None:
    for statement in sys.stdin:
        cursor.execute(statement)


client, database = tenure.Client(), psycopg2.connect("")
with client.lease("import") as lease, database, database.cursor() as cursor:
    cursor.execute("CALL tenure.begin_hold('default/import', %s)", [lease.token])
    cursor.execute("SELECT set_config('tenure.token', %s, true)", [str(lease.token)])
    work(cursor)
