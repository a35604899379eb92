"""The classes for asyncio. Errors, options and values are those of `tenure`."""

from ._client import Client
from ._lease import Lease, Lock, Lost, YieldRequested
from ._recipes import Election, Heartbeat, Members, Nodes, Watch
from ._term import Cancelled, Term
from ._work import Once, Run, ShardGroup

__all__ = [
    "Cancelled",
    "Client",
    "Election",
    "Heartbeat",
    "Lease",
    "Lock",
    "Lost",
    "Members",
    "Nodes",
    "Once",
    "Run",
    "ShardGroup",
    "Term",
    "Watch",
    "YieldRequested",
]
