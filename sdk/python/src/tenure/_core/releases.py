"""The sending of releases, which are repeated in the background so that nobody waits for a hold to run out."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from .._errors import NotApplied, OutcomeUnknown, TenureError
from .renewal_policy import MAX_BACKOFF
from .runtime import Coro, T
from .transport import Transport

# Each release takes a connection, and a worker may give up thousands of shards at once.
MAX_RELEASES = 64
# The number of releases that wait for an outage to end. The holds of older ones run out.
MAX_UNANSWERED = 1 << 18


class Releases:
    """The releases of a client. Closing it ends the repetitions."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        # Python 3.9 can make a semaphore only on the thread of its event loop.
        self._sending: asyncio.Semaphore | None = None
        self._outage: TenureError | None = None
        self._unanswered: deque[Callable[[], Coro[object]]] = deque(maxlen=MAX_UNANSWERED)
        self._repeater: asyncio.Task[None] | None = None

    async def send(self, release: Callable[[], Coro[T]]) -> T:
        """Returns the result of a call. One without an answer raises its error, and is repeated until it has one."""
        try:
            return await self._send_once(release)
        except (NotApplied, OutcomeUnknown):
            self._unanswered.append(release)
            if not self._repeater or self._repeater.done():
                self._repeater = self._transport.spawn(self._repeat())
            raise

    async def try_once(self, release: Callable[[], Coro[T]]) -> bool:
        """Makes a call that is not repeated, and tells whether a replica has accepted or rejected it."""
        try:
            await self._send_once(release)
        except TenureError as error:
            return not isinstance(error, (NotApplied, OutcomeUnknown))
        return True

    async def _send_once(self, release: Callable[[], Coro[T]]) -> T:
        self._sending = self._sending or asyncio.Semaphore(MAX_RELEASES)
        earlier = self._outage
        async with self._sending:
            # Those that have waited behind a release without an answer do not take as long again.
            if self._outage is not earlier:
                raise NotApplied(f"the release was not sent, because the previous release failed: {self._outage}")
            try:
                return await release()
            except (NotApplied, OutcomeUnknown) as error:
                self._outage = error
                raise

    async def _repeat(self) -> None:
        # One release at a time asks whether the outage is over.
        count = 1
        while self._unanswered:
            batch = [self._unanswered.pop() for _ in range(min(count, len(self._unanswered)))]
            results = await asyncio.gather(*map(self.send, batch), return_exceptions=True)
            count = MAX_RELEASES
            if any(isinstance(result, (NotApplied, OutcomeUnknown)) for result in results):
                count = 1
                self._unanswered.rotate()
                await asyncio.sleep(MAX_BACKOFF)
