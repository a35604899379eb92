"""Watches, elections, heartbeats, nodes and members for threads."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from .._base import BaseClient, BaseElection, BaseHeartbeat, BaseWatch
from .._core import calls
from .._core.acquire import LeaseOptions
from .._core.green import Hub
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
from .._lazy import refuse_lazy_function
from .lease import Lease
from .term import ShutdownEvent, Term, Threads, run_to_end

if TYPE_CHECKING:
    from typing_extensions import Self, Unpack


class Watch(BaseWatch[T]):
    """An iterator for one reader that resumes on another replica. It begins with its block, or else its first item."""

    def next(self, timeout: float | Timespan | None = None) -> T:
        """Returns the next item. Raises TimeoutError after `timeout` seconds, and NotApplied if contact is lost.

        The next call goes on without a gap after both. Relist means that changes were missed.
        """
        self._fill(timeout).wait()
        if not self._feed.items:
            raise StopIteration
        return self._feed.items.popleft()

    def next_state(self, timeout: float | Timespan | None = None) -> WatchState[T]:
        """Like `next`, but outlasts any outage, and also returns when contact with a quorum is lost or restored."""
        if state := self._feed.take_state(*self._next_state(timeout).wait()):
            return state
        raise StopIteration

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        return self.next()

    def __enter__(self) -> Self:
        self._open().wait()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Election(BaseElection):
    """An election, in which one candidate leads and the others wait by priority and then by arrival."""

    def run_until(
        self,
        shutdown: ShutdownEvent,
        work: Callable[[Term], object],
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
        It runs on a daemon thread. A KeyboardInterrupt or SystemExit in the caller is a shutdown, and is raised after
        that.

        The call returns after a shutdown, when the client is closed, and if the work returns without being cancelled.
        It raises an exception of the work, unless the work had to step down for the next leader. It raises
        StillRunning if cancelled work does not stop, and then the process must end.

        `on_stopped` is called after each term, and `on_new_leader` for each new leader. With a `health_check`, the
        candidate leads only while that function neither raises nor returns False. It is called every
        `health_check_interval` seconds, and fails after `health_check_timeout` (default: a third of the duration). A
        leader steps down after `health_check_failures` failures in a row, and a standby after one.
        """
        if not hasattr(shutdown, "is_set") or not callable(work):
            raise Misuse("run_until takes a threading.Event for the shutdown, and then the work, which is a function")
        check_callable(on_stopped=on_stopped, on_new_leader=on_new_leader, health_check=health_check)
        timing = health_check_interval, health_check_timeout, health_check_failures
        check = HealthCheck.of(health_check, *timing, self._spec.terms.duration)
        for function in work, on_stopped, on_new_leader, health_check:
            refuse_lazy_function(function)
        # The callbacks of a patched program need the hub to be known.
        Hub.current()
        candidate, start = self._candidate, Threads()

        def start_work(hold: Hold) -> tuple[Term, Call]:
            term = Term(candidate.session, hold)
            # A shutdown may come before the thread has started.
            return term, start(lambda: shutdown.is_set() or work(term), "tenure-work")

        if not shutdown.is_set():
            callbacks = Callbacks(start, start_work, on_stopped, on_new_leader, check)
            run_to_end(Run(candidate, callbacks, shutdown.is_set), shutdown)

    def leader(self) -> Leader | None:
        """Returns the elected leader, or None if nobody leads."""
        return leader_of(self._get().wait())

    def observe(self) -> Watch[Leader | None]:
        """Watches the elected leader and its data, beginning with the present one. Quick changes may come as one."""
        return Watch(self._client, self._leaders())


class Heartbeat(BaseHeartbeat[Lease]):
    """A lease that shows that a process is alive, and is acquired again after each loss. Its block starts it."""

    _lease_type = Lease

    def start(self) -> Self:
        """Waits for the first heartbeat, through any outage, and goes on in the background. Raises Refused."""
        with self._starting() as started:
            started.wait()
        return self

    def stop(self) -> None:
        """Releases the lease, so that others see at once that this process has left."""
        self._stop().wait()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.stop()


class Nodes:
    """The nodes that send heartbeats, or have sent some."""

    def __init__(self, client: BaseClient, namespace: str, selector: str) -> None:
        self._client, self._namespace, self._selector = client, namespace, selector

    def view(self) -> list[Node]:
        """Returns the nodes, in the order of their names."""
        return nodes_of(self._client._call(calls.listing, self._namespace, self._selector, False).wait())

    def watch(self) -> Watch[list[Node]]:
        """Watches the view, beginning with the present one."""
        options: WatchOptions = {"namespace": self._namespace, "selector": self._selector}
        return Watch(self._client, Views(self._client._session, "", options, nodes_of))


class Members:
    """The live members of a group."""

    def __init__(self, client: BaseClient, namespace: str, group: str) -> None:
        self._client, self._namespace, self._group, self._selector = client, namespace, group, group_selector(group)

    def member(self, name: str = "", **options: Unpack[LeaseOptions]) -> Heartbeat:
        """Returns a heartbeat that makes this process a member while it runs. The default name is unique."""
        group = self._namespace, self._group
        return Heartbeat(self._client, lambda session: Standing(session, member_spec(*group, name, options)))

    def view(self) -> dict[str, bytes]:
        """Returns the data of each live member, by name."""
        return members_of(self._client._call(calls.listing, self._namespace, self._selector, False).wait())

    def watch(self) -> Watch[dict[str, bytes]]:
        """Watches the view, beginning with the present one."""
        options: WatchOptions = {"namespace": self._namespace, "selector": self._selector}
        return Watch(self._client, Views(self._client._session, "", options, members_of))
