"""Leases, locks, elections and heartbeats on a Tenure cluster. Begin with `Client`, or with `aio.Client`."""

from . import aio
from ._base import BaseLease
from ._core.acquire import LeaseOptions
from ._core.calls import PutOptions
from ._core.settings import ClientOptions
from ._core.watch import WatchOptions, WatchState
from ._current import current_lease
from ._durations import Timespan
from ._election.status import ElectionStatus
from ._errors import (
    LeaseLost,
    Misuse,
    NotAcquired,
    NotApplied,
    OutcomeUnknown,
    Refused,
    Relist,
    StillRunning,
    StuckLeader,
    TenureError,
)
from ._info import Event, HoldInfo, HoldResult, Leader, LeaseInfo, Listing, Node, Results, Waiter
from ._names import safe_name
from ._sync.client import Client
from ._sync.lease import Lease, Lock, Lost, YieldRequested
from ._sync.recipes import Election, Heartbeat, Members, Nodes, Watch
from ._sync.term import Cancelled, Term
from ._sync.work import Once, Run, ShardGroup

__all__ = [
    "BaseLease",
    "Cancelled",
    "Client",
    "ClientOptions",
    "Election",
    "ElectionStatus",
    "Event",
    "Heartbeat",
    "HoldInfo",
    "HoldResult",
    "Leader",
    "Lease",
    "LeaseInfo",
    "LeaseLost",
    "LeaseOptions",
    "Listing",
    "Lock",
    "Lost",
    "Members",
    "Misuse",
    "Node",
    "Nodes",
    "NotAcquired",
    "NotApplied",
    "Once",
    "OutcomeUnknown",
    "PutOptions",
    "Refused",
    "Relist",
    "Results",
    "Run",
    "ShardGroup",
    "StillRunning",
    "StuckLeader",
    "TenureError",
    "Term",
    "Timespan",
    "Waiter",
    "Watch",
    "WatchOptions",
    "WatchState",
    "YieldRequested",
    "aio",
    "current_lease",
    "safe_name",
]
