"""The scenes. Importing a module registers its scenes."""

from . import (
    addresses,
    causes,
    choice,
    commands,
    credentials,
    handover,
    holds,
    options,
    outcomes,
    recovering,
    renewing,
    results,
    resuming,
    runs,
    shards,
    sharing,
)

__all__ = [
    "addresses",
    "causes",
    "choice",
    "commands",
    "credentials",
    "handover",
    "holds",
    "options",
    "outcomes",
    "recovering",
    "renewing",
    "results",
    "resuming",
    "runs",
    "shards",
    "sharing",
]
