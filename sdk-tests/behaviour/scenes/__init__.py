"""The scenes. Importing a module registers its scenes."""

from . import (
    addresses,
    causes,
    commands,
    credentials,
    handover,
    holds,
    options,
    renewing,
    results,
    resuming,
    runs,
    shards,
    sharing,
    spread,
)

__all__ = [
    "addresses",
    "causes",
    "commands",
    "credentials",
    "handover",
    "holds",
    "options",
    "renewing",
    "results",
    "resuming",
    "runs",
    "shards",
    "sharing",
    "spread",
]
