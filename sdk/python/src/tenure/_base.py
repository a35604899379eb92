"""The parts of the public classes that do not wait, and so are the same for threads and for asyncio."""

from __future__ import annotations

import math
import sys
import weakref
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Generic

from ._core import calls, several
from ._core.acquire import Spec, acquire
from ._core.bid import successor_field
from ._core.green import Hub
from ._core.hold import Hold
from ._core.keepalive import lost_error
from ._core.results import note_end, set_result
from ._core.runtime import Coro, T, log, process
from ._core.session import Job, Session
from ._core.settings import ClientOptions, Settings
from ._core.standing import Standing
from ._core.transport import lease_path
from ._core.watch import Feed, Source, Views, WatchState
from ._durations import Timespan, optional_seconds, seconds
from ._election.candidate import Candidate
from ._election.status import ElectionStatus
from ._errors import LeaseLost, Misuse, NotAcquired, TenureError
from ._info import HoldResult, Leader, LeaseInfo, leader_of
from ._lazy import awaiting
from ._names import as_bytes
from ._owners import L, Owned, holds

if TYPE_CHECKING:
    from typing_extensions import Concatenate, ParamSpec, Unpack

    P = ParamSpec("P")


class BaseClient:
    """The settings of a client, and its session in each process."""

    # The variables that replace those of the process.
    _environment: Mapping[str, str] | None = None

    def __init__(self, urls: str | Sequence[str] | None = None, **options: Unpack[ClientOptions]) -> None:
        """Makes a client, and sends nothing. Raises Misuse for wrong `ClientOptions`.

        `urls` are the HTTP APIs of some replicas, as a list or with commas. The default is TENURE_URLS, or else the
        addresses of `tenured dev`.
        """
        self._settings = Settings(urls, options, self._environment)
        self._sessions: dict[tuple[int, int], Session] = {}

    @property
    def namespace(self) -> str:
        """Returns the namespace of calls that name none."""
        return self._settings.namespace

    @property
    def urls(self) -> list[str]:
        """Returns the replicas that were given or discovered, beginning with the one in use."""
        return [endpoint.url for endpoint in self._session.endpoints]

    @property
    def _session(self) -> Session:
        return self._sessions.get(process()) or self._sessions.setdefault(process(), Session(self._settings))

    def _path(self, name: str, namespace: str) -> str:
        return lease_path(namespace or self.namespace, name)

    def _call(self, call: Callable[Concatenate[Session, P], Coro[T]], *args: P.args, **kwargs: P.kwargs) -> Job[T]:
        return Job.call(self._session, call(self._session, *args, **kwargs))

    def _acquire_all(
        self, owner: object, locks: Sequence[BaseLock[L]], timeout: float | Timespan | None
    ) -> Job[list[Hold] | None]:
        for lock in locks:
            if not isinstance(lock, BaseLock) or lock._client is not self:
                raise Misuse("locks must come from the method lease of this client, such as [client.lease('a')]")
            if lock._reentrant:
                raise Misuse(f"acquire_all cannot enter a lock again; leave reentrant out for {lock._spec.name}")
        session, specs = self._session, [lock._spec for lock in locks]
        several.check_set(specs)
        wait = wait_of(optional_seconds("timeout", timeout))
        for lock in locks:
            lock._begin(owner, wait)
        work = several.acquire_all(session, specs, wait)
        return Job.call(session, work, lambda taken: [session.release(hold) for hold in taken or ()])


def wait_of(timeout: float | None) -> float:
    """Returns the seconds to wait. As with `threading.Lock`, a timeout of -1 means for ever."""
    return math.inf if timeout is None or timeout == -1 else max(timeout, 0)


class BaseLease:
    """One hold of the lease `namespace`/`name` by `holder`, with its fencing `token`.

    `number` is that of a shard, or of the sublease of a reader or of a holder with a limit, and otherwise None.
    """

    def __init__(self, session: Session, hold: Hold) -> None:
        self.namespace, self.name, self.holder, self.token = hold.namespace, hold.name, hold.holder, hold.token
        self.number = hold.number
        self._session, self._hold = session, hold
        hold.reporter.is_received = True
        # The thread or task that is in the block of this object, if one is.
        self._block_owner: object = None
        # The entry of a lock that this object stands for.
        self._entry = object()
        # An exception that was being handled before the work began is no error of that work.
        self._earlier_error = sys.exc_info()[1]

    def __repr__(self) -> str:
        return f"<Lease {self.namespace}/{self._hold.own_name} token={self.token} {self._hold.reason() or 'HELD'}>"

    def remaining(self) -> float:
        """Returns the seconds for which you may rely on the lease without a renewal. 0 is final."""
        left = self._hold.remaining()
        self._hold.reveal(not left)
        return left

    @property
    def valid(self) -> bool:
        """Tells whether you may rely on the lease now, by the clock."""
        return self.remaining() > 0

    @property
    def lost_reason(self) -> str | None:
        """Returns why the hold is over, or None. docs/reference/python.md lists the reasons."""
        return None if self.valid else self._hold.reason()

    @property
    def yield_in(self) -> float | None:
        """Returns the seconds after which renewals are refused, or None unless the cluster has asked for a yield."""
        return self._hold.yield_in()

    def check(self) -> None:
        """Raises LeaseLost unless you may rely on the lease now."""
        if not self.valid:
            raise self._lost_error()

    def set_result(self, result: HoldResult) -> None:
        """Says how the work went. The completion or the release sends it, and the cluster keeps the first it gets."""
        set_result(self._hold, result)

    def on_lost(self, callback: Callable[[], object]) -> None:
        """Calls a function on a thread of its own once the lease is lost. Your own release is no loss.

        An `async def` becomes a task of the event loop from which you pass it, so the end of that loop cancels it. If
        that loop does not run, it gets a new one.
        """
        # The callback of a patched program needs the hub to be known.
        Hub.current()
        call = awaiting(callback)
        self._at_loss(lambda: self._session.runtime.standby.call(call, "tenure-lost"))

    def on_yield(self, callback: Callable[[], object]) -> None:
        """Calls a function as `on_lost` does, once the holder is asked to finish its work and release."""
        Hub.current()
        call = awaiting(callback)

        def start() -> None:
            if self._hold.yields:
                self._session.runtime.standby.call(call, "tenure-yield")

        self._hold.listen(start, or_yield=True)

    def _at_loss(self, start: Callable[[], object]) -> None:
        self._hold.listen(lambda: self._was_lost() and start())

    def _lost_error(self) -> LeaseLost:
        self._hold.reveal(True)
        return lost_error(self._hold)

    def _has_left(self) -> bool:
        """Tells whether this entry of a reentrant lock was released, while others go on."""
        return bool(self._hold.entries) and self._entry not in self._hold.entries

    def _release(self, *, as_loss: bool = False, successor: str = "") -> Job[bool]:
        # A wrong name must leave the lease held.
        successor_field(successor)
        was_entered = self._entry in self._hold.entries
        self._hold.entries.discard(self._entry)
        if self._hold.entries:
            return Job.done(was_entered and not self._hold.is_over())
        return self._session.release(self._hold, as_loss=as_loss, successor=successor)

    def _judge_release(self, has_lasted: bool) -> bool:
        """Raises LeaseLost if only the release has revealed a loss, unless that would hide an error of the work."""
        if self._hold.is_loss_unknown() and sys.exc_info()[1] in (None, self._earlier_error):
            raise self._lost_error()
        return has_lasted

    def _leave_after_error(self) -> Job[bool]:
        """Ends the hold of work that has raised. Threads that it has started may still be working."""
        hold = self._hold
        if not hold.has_callback if hold.release_on_error is None else hold.release_on_error:
            return self._release()
        hold.entries.clear()
        return self._session.leave_to_expire(hold)

    def _was_lost(self) -> bool:
        return not self.valid and not self._hold.resigned

    def _publish(self, data: str | bytes) -> Job[None]:
        self.check()
        return Job.call(self._session, self._session.keepalive.publish(self._hold, as_bytes(data)))

    def _begin_block(self, owner: object) -> None:
        """Raises LeaseLost if a block cannot begin. The lease is then released, because nobody else would."""
        if not self.valid:
            error = self._lost_error()
            self._release()
            raise error
        self._block_owner = owner

    @contextmanager
    def _leaving(self, kind: type[BaseException] | None, raise_on_loss: bool) -> Iterator[Job[bool]]:
        """Releases at the end of a block. The caller waits for the job in its own way."""
        self._block_owner = None
        # An outer block of a reentrant lock may still handle the exception.
        if is_outermost := self._hold.entries <= {self._entry}:
            note_end(self._hold, kind, sys.exc_info()[1])
        job = self._leave_after_error() if kind and is_outermost else self._release()
        try:
            yield job
        except TenureError as error:
            log.warning("The release of %s failed, so the lease may last until it expires: %s", self.name, error)
        if raise_on_loss and self._was_lost():
            raise self._lost_error()


class BaseLost:
    """The signal that a hold is over, by a loss or by its release."""

    def __init__(self, hold: Hold) -> None:
        self._hold = hold

    def is_set(self) -> bool:
        """Tells whether the hold is over, by the clock."""
        return self._hold.reveal(self._hold.is_over())

    __bool__ = is_set


class BaseYieldRequested:
    """The signal that the holder is asked to finish its work and release."""

    def __init__(self, hold: Hold) -> None:
        self._hold = hold

    def is_set(self) -> bool:
        """Tells whether the holder was asked to yield."""
        return self._hold.yields

    __bool__ = is_set


class BaseLock(Generic[L]):
    """The settings of a lock, and the leases that it has handed out."""

    _lease_type: type[L]

    def __init__(
        self, client: BaseClient, spec: Spec, timeout: float | Timespan | None, raise_on_loss: bool, reentrant: bool
    ) -> None:
        self._client, self._spec, self._raise_on_loss, self._reentrant = client, spec, raise_on_loss, reentrant
        self._timeout = optional_seconds("timeout", timeout)
        self._acquired: Owned[L] = Owned(reentrant=reentrant)
        self._entered: Owned[L] = Owned()

    def _acquire(
        self, owner: object, blocking: bool = True, timeout: float | Timespan | None = None
    ) -> Job[Hold | None]:
        session = self._client._session
        limit = self._timeout if timeout is None else optional_seconds("timeout", timeout)
        wait = wait_of(limit) if blocking else 0
        if own := self._begin(owner, wait):
            return Job.done(own)
        return Job.call(session, acquire(session, self._spec, wait), lambda hold: hold and session.release(hold))

    def _begin(self, owner: object, wait: float) -> Hold | None:
        """Notes that an owner begins to acquire. Returns the hold that it enters again, if it does."""
        self._acquired.begins_acquire(owner)
        own, name, share = holds.get(self._key(owner)), self._spec.name, self._spec.bid.share
        if not own or own.given_back or own.inherited:
            return None
        if self._reentrant:
            if not own.remaining():
                raise lost_error(own)
            if own.share != share:
                raise Misuse(f"{name} is held with another limit, weight or shared; release it before you change those")
            return own
        if wait and own.remaining() and not (own.share and share):
            log.warning(
                "A thread or task waits for %s, which it holds itself. Release it first, or pass reentrant=True.", name
            )
        return None

    def _hand_out(self, owner: object, hold: Hold) -> L:
        return self._acquired.acquired(owner, self._enter(owner, hold))

    def _key(self, owner: object) -> tuple[object, tuple[str, ...], str]:
        return owner, self._client._settings.urls, self._spec.path

    def _enter(self, owner: object, hold: Hold) -> L:
        lease = self._lease_type(self._client._session, hold)
        self._acquired.ends_acquire(owner)
        hold.entries.add(lease._entry)
        hold.reveal(not self._raise_on_loss)
        holds[self._key(owner)] = hold
        return lease

    def _granted(self, hold: Hold | None) -> Hold:
        if hold is None:
            raise NotAcquired(f"another client holds {self._spec.name}; retry later, or use a longer timeout")
        return hold


class BaseElection:
    """The settings of an election."""

    def __init__(self, client: BaseClient, spec: Spec) -> None:
        self._client, self._spec = client, spec
        self._candidates: dict[tuple[int, int], Candidate] = {}

    @property
    def holder(self) -> str:
        """Returns the name under which `run_until` campaigns."""
        return str(self._candidate.named_spec.options["holder"])

    @property
    def is_leader(self) -> bool:
        """Tells whether this candidate leads. Reads the clock, and sends nothing."""
        return self.status().state == "leading"

    def status(self) -> ElectionStatus:
        """Returns the state of this candidate, for metrics and status pages. Reads the clock, and sends nothing."""
        return self._candidate.tracker.status()

    def check_health(self, tolerance: float | Timespan = 0) -> None:
        """Raises StuckLeader if work has outlived its lease by more than `tolerance` seconds, for a liveness probe.

        A standby is healthy, and so is a candidate that cannot reach the cluster, because a restart would not help it.
        """
        self._candidate.tracker.check_health(seconds("tolerance", tolerance))

    @property
    def _candidate(self) -> Candidate:
        known = self._candidates.get(process())
        return known or self._candidates.setdefault(process(), Candidate(self._client._session, self._spec))

    def _get(self) -> Job[LeaseInfo | None]:
        return self._client._call(calls.get, self._spec.path, False, False)

    def _leaders(self) -> Source[Leader | None]:
        def view(leases: Iterable[LeaseInfo]) -> Leader | None:
            return leader_of(next(iter(leases), None))

        return Views(self._client._session, self._spec.name, {"namespace": self._spec.namespace}, view)


class BaseWatch(Generic[T]):
    """The connection of a watch, which is closed at the latest when the watch is collected."""

    def __init__(self, client: BaseClient, source: Source[T]) -> None:
        self._feed = Feed(client._session, source)
        self._close = weakref.finalize(self, self._feed.session.soon, self._feed.close)

    def close(self) -> None:
        """Ends the watch and its iteration. Any thread may call it."""
        self._close()

    def _open(self) -> Job[None]:
        return Job.call(self._feed.session, self._feed.open())

    def _next_state(self, timeout: float | Timespan | None) -> Job[tuple[WatchState[T], bool]]:
        return Job.call(self._feed.session, self._feed.next_state(optional_seconds("timeout", timeout)))

    def _fill(self, timeout: float | Timespan | None) -> Job[None]:
        timeout = optional_seconds("timeout", timeout)
        return Job.done(None) if self._feed.items else Job.call(self._feed.session, self._feed.fill(timeout))


class BaseHeartbeat(Generic[L]):
    """The state of a heartbeat, which runs in the process that has started it."""

    _lease_type: type[L]

    def __init__(self, client: BaseClient, make: Callable[[Session], Standing]) -> None:
        self._client, self._make = client, make
        self._running: dict[tuple[int, int], Standing] = {}

    @property
    def lease(self) -> L | None:
        """Returns the present hold, or None while there is none. Data that you publish on it outlives a loss."""
        standing = self._running.get(process())
        if standing and (hold := standing.hold) and hold.remaining():
            return self._lease_type(standing.session, hold)
        return None

    @contextmanager
    def _starting(self) -> Iterator[Job[None]]:
        standing = self._make(self._client._session)
        if self._running.setdefault(process(), standing) is not standing:
            raise Misuse("the heartbeat is already running; stop it first")
        try:
            yield Job.call(standing.session, standing.start())
        except BaseException:
            self._stop()
            raise

    def _stop(self) -> Job[None]:
        standing = self._running.pop(process(), None)
        return Job.cleanup(standing.session, standing.stop()) if standing else Job.done(None)
