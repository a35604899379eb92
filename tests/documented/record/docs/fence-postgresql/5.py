import logging
from types import SimpleNamespace

database.notices = SimpleNamespace(append=logging.warning)
with client.lease("import") as lease, database.cursor() as cursor:
    with database:
        cursor.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL tenure.repair = 'all'")
        cursor.execute("CALL tenure.begin_hold('default/import', %s)", [lease.token])
    with database:
        cursor.execute("CALL tenure.begin_hold('default/import', %s)", [lease.token])
        cursor.execute("SELECT set_config('tenure.token', %s, true)", [str(lease.token)])
        work(cursor)
