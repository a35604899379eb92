"""The scenes. Importing a module registers its scenes, and those that wait longest come first."""

from . import addresses, causes, credentials, handover, holds, options, results, runs, shards, sharing

__all__ = [
    "addresses",
    "causes",
    "credentials",
    "handover",
    "holds",
    "options",
    "results",
    "runs",
    "shards",
    "sharing",
]
