"""Watches, elections, heartbeats, groups and shards for asyncio."""

from __future__ import annotations

import asyncio
import builtins
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, overload

from .._base import BaseClient, BaseElection, BaseHeartbeat, BaseWatch
from .._core import calls
from .._core.acquire import LeaseArguments, LeaseOptions
from .._core.hold import Hold
from .._core.runtime import T
from .._core.standing import Standing, group_selector, member_spec, members_of, nodes_of
from .._core.watch import Views, WatchOptions, WatchState
from .._durations import Timespan
from .._election.calls import Call
from .._election.health import HealthCheck
from .._election.run import Callbacks, Run, check_callable
from .._errors import Misuse
from .._info import Leader, Node, leader_of
from .._lazy import finished
from ._lease import Lease
from ._term import TaskCall, Tasks, Term, run_to_end

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class Watch(BaseWatch[T]):
    """An iterator for one reader that resumes on another replica. It begins with its block, or else its first item."""

    async def next(self, timeout: float | Timespan | None = None) -> T:
        """Returns the next item. Raises TimeoutError after `timeout` seconds, and NotApplied if no replica answers.

        The next call goes on without a gap after both. Relist means that changes were missed.
        """
        await self._fill(timeout).result()
        if not self._feed.items:
            raise StopAsyncIteration
        return self._feed.items.popleft()

    async def next_state(self, timeout: float | Timespan | None = None) -> WatchState[T]:
        """Like `next`, but outlasts any outage, and also returns when contact with a quorum is lost or restored."""
        if state := self._feed.take_state(*await self._next_state(timeout).result()):
            return state
        raise StopAsyncIteration

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        return await self.next()

    async def __aenter__(self) -> Self:
        await self._open().result()
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


def _cancellations() -> int:
    """Returns the number of pending cancellations of this task. Python counts them since 3.11."""
    if sys.version_info >= (3, 11) and (task := asyncio.current_task()):
        return task.cancelling()
    return 0


@contextmanager
def _keeping_cancellation(lease: Lease) -> Iterator[None]:
    """Raises CancelledError for a term that was both lost and cancelled, even if its work has caught that."""
    earlier = _cancellations()
    try:
        yield
    except Exception as error:
        # Before Python 3.13, a TaskGroup that fails can leave a cancellation of its own in the count.
        is_miscounted = sys.version_info < (3, 13) and isinstance(error, getattr(builtins, "ExceptionGroup", ()))
        if lease._was_lost() and _cancellations() > earlier and not is_miscounted:
            raise asyncio.CancelledError from error
        raise


class Election(BaseElection):
    """An election, in which one candidate leads and the others wait by priority and then by arrival."""

    async def run_until(
        self,
        shutdown: asyncio.Event,
        work: Callable[[Term], Awaitable[object]],
        *,
        on_stopped: Callable[[], object] | None = None,
        on_new_leader: Callable[[Leader], object] | None = None,
        health_check: Callable[[], object] | None = None,
        health_check_interval: float | Timespan = 1.0,
        health_check_timeout: float | Timespan | None = None,
        health_check_failures: int = 1,
    ) -> None:
        """Campaigns until `shutdown` is set, and calls `work` in each term of this candidate.

        `work` must return once its term is cancelled: after a loss, a yield request, a failed health check or a
        shutdown. The lease is released only after that. If the work raises, the lease is left to expire.
        It runs as a task, which is cancelled if it never uses `term.cancelled`, or does not stop in time. Cancelling
        the caller is a shutdown, and CancelledError is raised after it. All other functions may be `async def` as well.

        The call returns after a shutdown, when the client is closed, and if the work returns without being cancelled.
        It raises an exception of the work, unless the work had to step down for the next leader. It raises
        StillRunning if cancelled work does not stop, and then the process must end.

        `on_stopped` is called after each term, and `on_new_leader` for each new leader. With a `health_check`, the
        candidate leads only while that function neither raises nor returns False. It is called every
        `health_check_interval` seconds, and fails after `health_check_timeout` (default: a third of the duration). A
        leader steps down after `health_check_failures` failures in a row, and a standby after one.
        """
        if not isinstance(shutdown, asyncio.Event) or not callable(work):
            raise Misuse("run_until takes an asyncio.Event for the shutdown, and then the work, which is a function")
        check_callable(on_stopped=on_stopped, on_new_leader=on_new_leader, health_check=health_check)
        timing = health_check_interval, health_check_timeout, health_check_failures
        check = HealthCheck.of(health_check, *timing, self._spec.terms.duration)
        candidate, start = self._candidate, Tasks()

        def start_work(hold: Hold) -> tuple[Term, Call]:
            call = TaskCall(start.loop)
            term = Term(candidate.session, hold, call)

            async def run_work() -> object:
                # A blocked event loop may start this task long after the election.
                return None if term.cancel_reason else finished(await work(term))

            return term, start.start(call, run_work, "tenure-work")

        if not shutdown.is_set():
            await run_to_end(Run(candidate, Callbacks(start, start_work, on_stopped, on_new_leader, check)), shutdown)

    async def campaign(self) -> Lease:
        """Waits until this candidate leads, through any outage. Release the lease to resign. Raises Refused."""
        return Lease(self._client._session, await self._campaign().result())

    async def run(self, work: Callable[[Lease], Awaitable[T]], *, campaign_again: bool = True) -> T:
        """Calls `work` whenever this candidate leads. The work is cancelled when the lease is lost.

        Campaigns again after a loss, whatever the work has raised since. If the work ends while it leads, resigns and
        passes on its result or its error.
        The work is told of a yield as of a loss, and the lease is renewed until it has ended or the drain time is over.

        With `campaign_again=False` a loss ends the call, which raises the error of the work or else LeaseLost.
        """
        while True:
            lease = await self.campaign()
            with self._until_lost(lease, campaign_again), _keeping_cancellation(lease):
                async with lease:
                    return finished(await work(lease))

    async def leader(self) -> Leader | None:
        """Returns the elected leader, or None if nobody leads."""
        return leader_of(await self._get().result())

    def observe(self) -> Watch[Leader | None]:
        """Watches the elected leader and its data, beginning with the present one. Quick changes may come as one."""
        return Watch(self._client, self._leaders())


class Heartbeat(BaseHeartbeat[Lease]):
    """A lease that shows that a process is alive, and is acquired again after each loss. Its block starts it."""

    _lease_type = Lease

    async def start(self) -> Self:
        """Waits for the first heartbeat, through any outage, and goes on in the background. Raises Refused."""
        with self._starting() as started:
            await started.result()
        return self

    async def stop(self) -> None:
        """Releases the lease, so that others see at once that this process has left."""
        await self._stop().result()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.stop()


class Shards(Heartbeat):
    """A membership in a group that divides numbered shards among its live members."""

    def owned(self) -> dict[int, Lease]:
        """Returns the lease of each shard that this process owns now. A shard that moves loses its lease first."""
        return self._owned()


class Nodes:
    """The nodes that send heartbeats, or have sent some."""

    def __init__(self, client: BaseClient, namespace: str, selector: str) -> None:
        self._client, self._namespace, self._selector = client, namespace, selector

    async def view(self) -> list[Node]:
        """Returns the nodes, in the order of their names."""
        return nodes_of(await self._client._call(calls.listing, self._namespace, self._selector, False).result())

    def watch(self) -> Watch[list[Node]]:
        """Watches the view, beginning with the present one."""
        options: WatchOptions = {"namespace": self._namespace, "selector": self._selector}
        return Watch(self._client, Views(self._client._session, "", options, nodes_of))


class Members:
    """The live members of a group."""

    def __init__(self, client: BaseClient, namespace: str, group: str) -> None:
        self._client, self._namespace, self._group, self._selector = client, namespace, group, group_selector(group)

    @overload
    def member(self, name: str = "", **options: Unpack[LeaseOptions]) -> Heartbeat: ...
    @overload
    def member(self, name: str = "", **options: Unpack[LeaseArguments]) -> Heartbeat: ...
    def member(self, name: str = "", **options: Unpack[LeaseOptions]) -> Heartbeat:  # type: ignore[misc]
        """Returns a heartbeat that makes this process a member while it runs. The default name is unique."""
        group = self._namespace, self._group
        return Heartbeat(self._client, lambda session: Standing(session, member_spec(*group, name, options)))

    async def view(self) -> dict[str, bytes]:
        """Returns the data of each live member, by name."""
        return members_of(await self._client._call(calls.listing, self._namespace, self._selector, False).result())

    def watch(self) -> Watch[dict[str, bytes]]:
        """Watches the view, beginning with the present one."""
        options: WatchOptions = {"namespace": self._namespace, "selector": self._selector}
        return Watch(self._client, Views(self._client._session, "", options, members_of))
