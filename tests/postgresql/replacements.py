"""The usual ways in which the protected table orders is replaced or restored, and what each leaves behind."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from lab import FILES, run
from shop import admin, execute


@dataclass(frozen=True)
class Way:
    act: Callable[[], object]
    # The state of shop.orders afterwards.
    state: str

    @property
    def is_repaired(self) -> bool:
        return self.state in ("no trigger", "disabled", "not always")


def by(statements: str, state: str = "no trigger") -> Way:
    return Way(partial(execute, statements), state)


def restore(*flags: str) -> None:
    run("pg_dump", "--format=custom", "--no-sync", "--file", FILES / "shop.dump")
    run("pg_restore", "--exit-on-error", "--dbname=", *flags, FILES / "shop.dump")


def restore_then_swap() -> None:
    restore("--clean", "--no-comments")
    execute("DROP TABLE orders; CREATE TABLE orders (batch int)")


FRESH = "CREATE TABLE fresh (LIKE orders INCLUDING ALL);"
WAYS = {
    "swapped": by(f"{FRESH} ALTER TABLE orders RENAME TO former; ALTER TABLE fresh RENAME TO orders"),
    "swapped and dropped": by(f"{FRESH} DROP TABLE orders; ALTER TABLE fresh RENAME TO orders"),
    "copied": by("ALTER TABLE orders RENAME TO former; CREATE TABLE orders AS TABLE former; DROP TABLE former"),
    "made anew": by("DROP TABLE orders; CREATE TABLE orders (batch int)"),
    "schema swapped": by("ALTER SCHEMA shop RENAME TO former; CREATE SCHEMA shop CREATE TABLE orders (batch int)"),
    "partitioned": by(
        "ALTER TABLE orders RENAME TO part; CREATE TABLE orders (batch int) PARTITION BY LIST (batch);"
        "ALTER TABLE orders ATTACH PARTITION part DEFAULT"
    ),
    "trigger dropped": by("DROP TRIGGER tenure_fence ON orders"),
    "trigger renamed": by("ALTER TRIGGER tenure_fence ON orders RENAME TO other"),
    "trigger disabled": by("ALTER TABLE orders DISABLE TRIGGER USER", "disabled"),
    "trigger for replicas": by("ALTER TABLE orders ENABLE REPLICA TRIGGER tenure_fence", "disabled"),
    "triggers off and on": Way(
        partial(admin, "ALTER TABLE shop.orders DISABLE TRIGGER ALL; ALTER TABLE shop.orders ENABLE TRIGGER ALL"),
        "not always",
    ),
    "restored alone": Way(partial(restore, "--clean", "--table=orders"), "no trigger"),
    "restored whole": Way(partial(restore, "--clean"), "protected"),
    "restored and swapped": Way(restore_then_swap, "no trigger"),
    "restored without the fence": Way(partial(restore, "--clean", "--schema=shop"), "protected"),
    "data restored": Way(partial(restore, "--data-only", "--disable-triggers", "--username=postgres"), "not always"),
    "rewritten": by("ALTER TABLE orders ALTER batch TYPE int8", "protected"),
    "view": by(f"{FRESH} DROP TABLE orders; CREATE VIEW orders AS TABLE fresh", "not a table"),
    "new parent": by(
        "CREATE TABLE whole (batch int) PARTITION BY LIST (batch); ALTER TABLE whole ATTACH PARTITION orders DEFAULT",
        "open parent",
    ),
}
