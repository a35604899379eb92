"""Tenure as the store of Patroni. `tenure-patroni register` makes it known to Patroni (docs/postgresql.md)."""
