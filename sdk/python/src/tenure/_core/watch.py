"""Watches that resume on another replica, and the views that are made of them.

Invariant: no change is left out or repeated without an error, also if the caller is cancelled or times out.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import dataclass
from typing import Generic, Protocol, TypedDict

from .._errors import NotApplied, Relist
from .._info import Event, LeaseInfo, event_of
from . import clock
from .causes import WrongSetup
from .http import Request
from .options import checked
from .pacing import CONTACT_AFTER_FAILURE, Contact
from .runtime import T, within
from .session import Session
from .transport import Call, namespace_path

# The seconds of silence after which a stream is dead. A replica sends a bookmark at least every 5 s.
MAX_SILENCE = 8.0
# The seconds for reading the responses that have arrived while the program was busy, before contact counts as lost.
READ_GRACE = 0.1


@dataclass(frozen=True)
class WatchState(Generic[T]):
    """An item of a watch, and whether the watch has contact with a quorum.

    If only `is_current` has changed, `value` is the last known leader or view. It is None before the first one, and in
    a watch of events.
    """

    value: T | None
    is_current: bool


class WatchOptions(TypedDict, total=False):
    """The keyword arguments of `watch`."""

    namespace: str
    """The namespace, or `*` for all. Default: that of the client."""
    selector: str
    """The labels to match, in the syntax of Kubernetes: `app=web,tier in (a,b)`."""
    after_revision: int
    """The revision after which the watch begins. Default: the present one."""
    initial: bool
    """True to begin with a CREATED event for each lease that exists."""
    renewals: bool
    """True to get RENEWED events as well. Those during a reconnect are left out."""
    subleases_of: str
    """The name of a lease, to watch its subleases and nothing else. Other watches leave subleases out."""


class Source(Protocol[T]):
    """A stream of items that goes on after an error."""

    contact: Contact

    def latest(self) -> list[T]:
        """Returns the last item, if there is one and each item replaces the one before."""

    async def next(self) -> list[T]:
        """Returns the items of the next message, which may be none."""

    def close(self) -> None:
        """Closes the connection."""


class Events:
    """The source of the events of a watch. `revision` is the one up to which everything was returned."""

    def __init__(self, session: Session, name: str, options: WatchOptions) -> None:
        checked(options, WatchOptions)
        self.revision = options.get("after_revision", 0)
        self._session, self._name, self._options = session, name, options
        # The cluster that `revision` comes from, once it has responded.
        self._cluster_id = ""
        self._call = Call(session)
        self.contact = contact = Contact(clock.now())
        self._call.on_failure = lambda: contact.failed(clock.now())

    def latest(self) -> list[Event]:
        """Returns nothing, because an event is never repeated."""
        return []

    async def next(self) -> list[Event]:
        """Returns the next events. The initial ones come as a whole, because a watch cannot resume among them."""
        events: list[Event] = []
        self._call.restart()
        while True:
            if (message := await self._call.next(self._request(), MAX_SILENCE)) is None:
                events.clear()
                continue
            self._check_cluster(message["header"].get("clusterId", ""))
            events += [event for event in map(event_of, message.get("events", [])) if event.revision > self.revision]
            bookmark = int(message.get("bookmark", 0))
            if bookmark or self.revision or not self._options.get("initial"):
                is_behind = bookmark <= self.revision < int(message["header"].get("revision", 0))
                self.contact.heard(clock.now(), is_stale=message.get("stale", False), is_behind=is_behind)
                self.revision = max(self.revision, bookmark or (events[-1].revision if events else 0))
                return events

    def close(self) -> None:
        """Closes the connection."""
        self._call.close()

    def _check_cluster(self, cluster_id: str) -> None:
        if self.revision and self._cluster_id not in ("", cluster_id):
            self.close()
            text = f"the watch has reached the cluster {cluster_id} instead of {self._cluster_id}; list again"
            raise Relist(f"{text} (REVISION_UNKNOWN)", "REVISION_UNKNOWN")
        self._cluster_id = cluster_id

    def _request(self) -> Request:
        namespace = self._options.get("namespace") or self._session.settings.namespace
        fields = {
            "allNamespaces": namespace == "*",
            "name": self._name,
            "labelSelector": self._options.get("selector"),
            "afterRevision": self.revision,
            "sendInitial": self._options.get("initial") and not self.revision,
            "includeRenewals": self._options.get("renewals"),
            "subleasesOf": self._options.get("subleases_of"),
        }
        return Request("GET", namespace_path(namespace) + "/watch", fields)


class Views(Generic[T]):
    """The source of a value that is computed from some leases: the present one, and then each that differs."""

    def __init__(
        self, session: Session, name: str, options: WatchOptions, view: Callable[[Iterable[LeaseInfo]], T]
    ) -> None:
        self._events = Events(session, name, {**options, "initial": True})
        self._view = view
        self._leases: dict[tuple[str, str], LeaseInfo] = {}
        self._last: list[T] = []
        self.contact = self._events.contact

    def latest(self) -> list[T]:
        """Returns the last value, if there is one."""
        return [copy(value) for value in self._last]

    async def next(self) -> list[T]:
        """Returns the new value, if there is one."""
        if not self._events.revision:
            self._leases.clear()
        try:
            events = await self._events.next()
        except Relist:
            self._events.revision = 0
            return []
        for event in events:
            key = event.lease.namespace, event.lease.name
            self._leases[key] = event.lease
            if event.type == "DELETED":
                del self._leases[key]
        earlier, self._last = self._last, [self._view(self._leases.values())]
        return [] if earlier == self._last else self.latest()

    def close(self) -> None:
        """Closes the connection."""
        self._events.close()


class Feed(Generic[T]):
    """The buffer between a source and a caller, who takes `items` on its own thread."""

    def __init__(self, session: Session, source: Source[T]) -> None:
        self.session = session
        self.items: deque[T] = deque()
        self.closed = False
        self._source = source
        self._has_begun = False
        # Whether the watch has contact, and what the caller was last told of that.
        self._is_current = self._told_current = True
        # The earliest time at which `fill` reports lost contact.
        self._report_at = clock.now()
        self._reader: asyncio.Task[None] | None = None
        self._lifetime: asyncio.Task[bool] | None = None

    async def open(self) -> None:
        """Waits for the first message, which fixes the revision at which the watch begins."""
        if self._lifetime is None:
            await self._advance()

    async def fill(self, timeout: float | None) -> None:
        """Waits until there is an item or the feed is closed. Raises TimeoutError, and NotApplied without contact."""
        if timeout is not None:
            return await within(timeout, self.fill(None))
        contact = self._source.contact
        if not self._reader:
            # Nothing was read while the caller was away, so the watch gets time to reconnect.
            self._report_at = clock.now().plus(CONTACT_AFTER_FAILURE)
        while not self.items and not self.closed:
            left = clock.now().until(max(contact.lost_at, self._report_at))
            try:
                await self._advance(min(max(left, READ_GRACE), CONTACT_AFTER_FAILURE) if self._has_begun else None)
                if not self.items and clock.now().until(max(contact.lost_at, self._report_at)) <= 0:
                    raise NotApplied("the watch has lost contact with a quorum; read again to go on without a gap")
            except NotApplied:
                self._told_current, self._report_at = False, clock.now().plus(CONTACT_AFTER_FAILURE)
                raise
            if not self._told_current and self._has_heard():
                self._told_current = True
                self.items.extend([] if self.items else self._source.latest())

    def _has_heard(self) -> bool:
        """Tells whether a replica with a quorum has just responded."""
        return not self._reader and self._source.contact.is_current(clock.now())

    async def next_state(self, timeout: float | None) -> tuple[WatchState[T], bool]:
        """Waits through any outage for what `take_state` needs. It takes nothing, because the caller may be gone."""
        if timeout is not None:
            return await within(timeout, self.next_state(None))
        while not self.items and not self.closed and self._is_current == self._told_current:
            # A failure during this wait cannot bring the loss forward to before its end.
            left = min(clock.now().until(self._source.contact.lost_at), CONTACT_AFTER_FAILURE)
            try:
                await self._advance(max(left, READ_GRACE) if self._is_current else None)
            except NotApplied as error:
                if isinstance(error.__cause__, WrongSetup) and not self._has_begun:
                    raise
            self._is_current = self._source.contact.is_current(clock.now())
        return WatchState(next(iter(self.items or self._source.latest()), None), self._is_current), bool(self.items)

    def take_state(self, state: WatchState[T], has_item: bool) -> WatchState[T] | None:
        """Marks a result of `next_state` as seen. Returns None at the end of the watch."""
        self._told_current = state.is_current
        if has_item:
            self.items.popleft()
        return state if has_item or not self.closed else None

    def close(self) -> None:
        """Ends the watch."""
        self.closed = True
        for task in filter(None, (self._reader, self._lifetime)):
            task.cancel()
        self._source.close()

    async def _advance(self, timeout: float | None = None) -> None:
        if self._lifetime is None:
            self._source.contact.heard(clock.now(), is_stale=False, is_behind=False)
            # The client cancels this task when it closes, which also ends a watch that nobody is reading.
            self._lifetime = self.session.spawn(asyncio.Event().wait())
            self._lifetime.add_done_callback(lambda _: self.close())
        reader = self._reader = self._reader or self.session.spawn(self._read())
        await asyncio.wait([reader], timeout=timeout)
        if not reader.done():
            return
        if self._reader is reader:
            self._reader = None
        if not reader.cancelled():
            reader.result()

    async def _read(self) -> None:
        self.items.extend(await self._source.next())
        self._has_begun, self._is_current = True, self._source.contact.is_current(clock.now())
