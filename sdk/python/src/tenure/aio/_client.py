"""The client for asyncio."""

from __future__ import annotations

import builtins
import functools
from collections.abc import Awaitable, Callable, Iterable
from datetime import datetime
from typing import TYPE_CHECKING

from .._base import BaseClient
from .._core import calls
from .._core.acquire import LeaseOptions, Spec
from .._core.calls import PutOptions
from .._core.runs import run_spec
from .._core.runtime import Coro, T
from .._core.session import Job
from .._core.standing import NODES_NAMESPACE, Standing, election_spec, heartbeat_spec
from .._core.watch import Events, WatchOptions
from .._current import running_under
from .._durations import Timespan
from .._info import Event, HoldInfo, LeaseInfo, Listing
from .._lazy import finished
from ._lease import Lease, Lock, _task
from ._recipes import Election, Heartbeat, Members, Nodes, Watch
from ._work import Joining, Once, ShardGroup

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Self, Unpack

    P = ParamSpec("P")


class Client(BaseClient):
    """A client of a cluster. Tasks may share it, and a forked child may use it but inherits no lease.

    A duration is a number of seconds, a timedelta, or a text such as `1m30s`. Every call may raise Misuse, Refused or
    NotApplied, and a change also OutcomeUnknown.
    """

    def lease(
        self,
        name: str,
        *,
        timeout: float | Timespan | None = None,
        raise_on_loss: bool = True,
        reentrant: bool = False,
        **options: Unpack[LeaseOptions],
    ) -> Lock:
        """Returns a lock whose block holds the lease.

        The block waits for `timeout` seconds (default: for ever), and then raises NotAcquired. A loss cancels the
        block, which then raises LeaseLost, unless `raise_on_loss` is false.

        A task that holds the lease may enter a `reentrant` lock again, and must leave it as often.
        """
        return Lock(self, Spec(self.namespace, name, options), timeout, raise_on_loss, reentrant)

    async def acquire_all(
        self, locks: Iterable[Lock], timeout: float | Timespan | None = None
    ) -> builtins.list[Lease] | None:
        """Returns the leases of all locks in the given order, or None after `timeout` seconds (default: for ever).

        All callers take leases in one order, so they cannot wait for each other in a circle. The timeouts of the
        locks do not count. A call that fails or is cancelled releases what it has got.
        """
        owner, wanted = _task(), [*locks]
        if not (holds := await self._acquire_all(owner, wanted, timeout).result()):
            return None
        return [lock._hand_out(owner, hold) for lock, hold in zip(wanted, holds)]

    def singleton(
        self, name: str, *, timeout: float | Timespan | None = 0, **options: Unpack[LeaseOptions]
    ) -> Callable[[Callable[P, Awaitable[T]]], Callable[P, Coro[T | None]]]:
        """Makes a function run under a lease, which `tenure.current_lease` returns to it.

        A call returns None without running if somebody else holds the lease for `timeout` seconds. A loss cancels the
        function, and the call raises LeaseLost. If the function raises, the lease is left to expire.
        """
        lock = self.lease(name, timeout=timeout, **options)

        def decorate(function: Callable[P, Awaitable[T]]) -> Callable[P, Coro[T | None]]:
            @functools.wraps(function)
            async def guarded(*args: P.args, **kwargs: P.kwargs) -> T | None:
                if not (lease := await lock.acquire()):
                    return None
                with running_under(lease):
                    async with lease:
                        return finished(await function(*args, **kwargs))

            return guarded

        return decorate

    def election(self, name: str, **options: Unpack[LeaseOptions]) -> Election:
        """Returns a candidate in an election, which does nothing until you call `run_until`."""
        return Election(self, election_spec(self.namespace, name, options))

    def heartbeat(self, node: str = "", **options: Unpack[LeaseOptions]) -> Heartbeat:
        """Returns the heartbeat of a node. The defaults are the host name, the namespace `nodes` and 40 s."""
        spec = heartbeat_spec(node, options)
        return Heartbeat(self, lambda session: Standing(session, spec))

    def nodes(self, *, namespace: str = NODES_NAMESPACE, selector: str = "") -> Nodes:
        """Returns the nodes of a namespace whose labels match."""
        return Nodes(self, namespace, selector)

    def members(self, group: str, *, namespace: str = "") -> Members:
        """Returns the members of a group."""
        return Members(self, namespace or self.namespace, group)

    def shard_group(self, name: str, count: int, **options: Unpack[LeaseOptions]) -> Joining:
        """Joins the workers among whom the cluster divides the shards 0 to `count` - 1. The default `drain` is 30 s.

        Await the result, or use it with `async with`. Raises Refused if the group has another count.
        """
        return Joining(ShardGroup(self, name, count, options))

    def once(
        self,
        name: str,
        due: datetime,
        *,
        at_most_once: bool = False,
        timeout: float | Timespan | None = None,
        **options: Unpack[LeaseOptions],
    ) -> Once:
        """Returns a block that gets the run of a job for the time `due`, or None if that run is done already.

        The block stands by while another has the run, and raises NotAcquired after `timeout` seconds (default: never).
        Its normal end completes the run. With `at_most_once` the run is completed before the block begins.
        """
        return Once(self, run_spec(self.namespace, name, due, options), timeout, at_most_once)

    async def get(
        self, name: str, *, namespace: str = "", queue: bool = False, stale: bool = False
    ) -> LeaseInfo | None:
        """Returns a lease, or None. `queue` adds its first 100 waiters, and a `stale` read needs no raft leader."""
        return await self._call(calls.get, self._path(name, namespace), queue, stale).result()

    async def list(
        self, *, namespace: str = "", selector: str = "", stale: bool = False, subleases_of: str = ""
    ) -> Listing:
        """Returns the leases whose labels match a selector such as `app=web`. The namespace `*` means all.

        With `subleases_of` it returns the subleases of that lease, which it leaves out otherwise.
        """
        return await self._call(calls.listing, namespace or self.namespace, selector, stale, subleases_of).result()

    def watch(self, name: str = "", **options: Unpack[WatchOptions]) -> Watch[Event]:
        """Watches the changes of one lease, or of all in a namespace, in order and without gaps."""
        return Watch(self, Events(self._session, name, options))

    async def put(self, name: str, *, namespace: str = "", **options: Unpack[PutOptions]) -> LeaseInfo:
        """Creates or edits a lease. Without a field to edit it only creates."""
        return await self._call(calls.put, self._path(name, namespace), options).result()

    async def delete(self, name: str, *, namespace: str = "", if_revision: int = 0, force: bool = False) -> bool:
        """Deletes a lease, and tells whether there was one. Raises Refused for one in use, unless `force` is set.

        `force` revokes the holder, so nobody else gets this name until its release or its deadline.
        """
        return await self._call(calls.delete, self._path(name, namespace), if_revision, force).result()

    async def revoke(
        self, name: str, *, namespace: str = "", token: int = 0, holder_is_dead: bool = False
    ) -> int | None:
        """Revokes the hold with this token, or else the present one. Returns its token, or None if there was none.

        The holder loses the lease at its next renewal. Nobody else gets it until that holder has released it or its
        deadline has passed, and this call does not wait for that.

        `holder_is_dead` frees the lease at once, even if it was deleted or is quarantined. If the holder is alive after
        all, the lease has two holders.
        """
        return await self._call(calls.revoke, self._path(name, namespace), token, holder_is_dead).result()

    async def request_yield(
        self,
        name: str,
        *,
        namespace: str = "",
        token: int = 0,
        drain: float | Timespan | None = None,
        successor: str = "",
    ) -> int | None:
        """Asks the hold with this token, or else the present one, to end. Returns its token, or None if there is none.

        It is renewed for `drain` more seconds (default: its own drain, or else its duration). The waiter with the
        holder name `successor` is next. Raises Refused with NO_SUCH_WAITER if nobody of that name waits.
        """
        return await self._call(calls.request_yield, self._path(name, namespace), token, drain, successor).result()

    async def history(self, name: str, *, namespace: str = "", limit: int = 100) -> builtins.list[HoldInfo]:
        """Returns up to `limit` holds of a lease (at most 1,000), the newest first."""
        return await self._call(calls.history, self._path(name, namespace), limit).result()

    async def close(self) -> None:
        """Ends all calls. Leases that are still held are lost at once, and released after 0.25 s or your `stop_before`.

        The lease of an election's work or of a singleton is released when that function has ended. If it needs longer
        than its `stop_before`, or than a third of the duration up to 5 s, the lease is left to expire.
        """
        await Job.closing(self._session).result()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
