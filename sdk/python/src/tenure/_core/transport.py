"""The choice of a replica, the repetition of calls, and the discovery of replicas."""

from __future__ import annotations

import asyncio
import json
import math
import os
import re
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any
from urllib.parse import quote

from .._errors import Misuse, NotApplied, OutcomeUnknown, Refused, TenureError, after_doubt
from .._info import Json, lease_of
from . import clock, home
from .addresses import Address
from .causes import OwnFault, WrongSetup
from .descriptors import Purpose
from .hold import Hold
from .http import Endpoint, Exchange, Pool, Request
from .pacing import Latency, Pace
from .renewal_policy import MAX_BACKOFF, MIN_BACKOFF, Load
from .runtime import Coro, T, keep, log, random
from .settings import Settings
from .standby import StandbyConnection

# All durations are seconds.
MAX_PARKED = 4
MAX_PARKED_TIME = 30.0
MIN_ATTEMPT_TIMEOUT = 0.05
# The part of a timeout that counts as all of it. Timers run on another clock.
TIMER_TOLERANCE = 0.9
# The time within which streams are opened again. All streams of a replica break at once.
STREAM_SPREAD = 0.25
DISCOVERY_INTERVAL = 30.0
# The interval after a failure: a replica that fails may be moving to another address.
MIN_DISCOVERY_INTERVAL = 1.0
# The time after which a call that reaches no replica tells why, and the time before a warning is repeated.
WARNING_DELAY = 1.0
# The number of failed attempts after which a shed stream has tried every replica.
MAX_MISSES = 8
WARNING_INTERVAL = 30.0
MAX_RECENT_WARNINGS = 64

_IDENTITIES = Request(
    "GET",
    "/v1/namespaces/tenure-system/leases",
    {"labelSelector": "tenure.dev/identity=tenured", "stale": True, "pageSize": 64},
)


def namespace_path(namespace: str) -> str:
    """Returns the beginning of the routes of a namespace. `*` stands for all of them."""
    return "/v1" if namespace == "*" else f"/v1/namespaces/{quote(namespace, safe='')}"


def lease_path(namespace: str, name: str) -> str:
    """Returns the route of a lease."""
    if not name:
        raise Misuse("the name of a lease must not be empty")
    return f"{namespace_path(namespace)}/leases/{quote(name, safe='')}"


class Transport:
    """The replicas of a client. Calls go to the first one, and a replica that fails goes to the end."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._seed = os.urandom(16).hex()
        # The connections of attempts that were given up. Those that are idle again are the spares.
        self.parked = Pool(MAX_PARKED, MAX_PARKED_TIME)
        # The holds that are being renewed, each with the time of its next renewal, or None while one is unanswered.
        self.holds: dict[Hold, clock.Instant | None] = {}
        urls = sorted(settings.urls, key=self._rank)
        self.endpoints = [Endpoint(url, settings, self.parked, self.holds) for url in urls]
        # The endpoints that have failed since the client last looked for its home, with the latest last.
        self._failed: list[Endpoint] = []
        self.tasks: set[asyncio.Task[Any]] = set()
        self.release_hedges: set[asyncio.Task[Any]] = set()
        self.closed = False
        self.latency, self.load = Latency(), Load()
        self.standby = StandbyConnection(self)
        # The endpoint of the standby connection, which follows the one in use until it fails.
        self._preferred: Endpoint | None = None
        self._created = self._discovered = clock.now()
        self._discovery_interval = 0.0
        # The time of the next search for the home, if one is planned.
        self._search_due: clock.Instant | None = None
        self._search: asyncio.Task[None] | None = None
        self._plan_search(home.FIRST_DELAY)
        self._warned: dict[str, clock.Instant] = {}

    def age(self) -> float:
        """Returns the time as the renewal policy is told it."""
        return clock.since(self._created)

    def warn(self, message: str, *args: object) -> None:
        """Logs a warning about something that is tried again, unless the same one was logged recently."""
        key = re.sub(r"[\d.]+ s\b", "", message % args)
        if key not in self._warned or clock.since(self._warned[key]) >= WARNING_INTERVAL:
            if len(self._warned) >= MAX_RECENT_WARNINGS:
                self._warned.clear()
            self._warned[key] = clock.now()
            log.warning(message, *args)

    def spawn(self, work: Coro[T]) -> asyncio.Task[T]:
        """Starts a task that is cancelled when the client closes."""
        task = keep(asyncio.create_task(work), self.tasks)
        if self.closed:
            task.cancel()
        return task

    def failed(self, exchange: Exchange, error: TenureError) -> None:
        """Prefers all other replicas to that of an exchange, and all its other addresses to that one."""
        if isinstance(error, OwnFault):
            return
        endpoint, in_use = exchange.endpoint, self.endpoints[0]
        if exchange.address:
            endpoint.addresses.failed(exchange.address)
        self._mark_failed(endpoint)
        # A client stays with its only replica if that has answered, and its connections are then sound.
        if not error.reason or self._has_choice():
            endpoint.unused.close()
        # After an attempt that could not connect, a spare saves the next one its handshake.
        spares = [] if exchange.sent else [it for it in self.endpoints if self.parked.idle(it)]
        self._sort(spares[0] if spares else None if endpoint is in_use else in_use)
        self._discovery_interval = min(self._discovery_interval, MIN_DISCOVERY_INTERVAL)
        self._plan_search(home.DELAY_AFTER_FAILURE)

    def won(self, winner: Exchange, overtaken: list[Exchange]) -> None:
        """Goes on with the replica that has answered a hedged request first. The overtaken attempts were older."""
        for loser in overtaken:
            if (loser.endpoint, loser.address) != (winner.endpoint, winner.address):
                self._mark_failed(loser.endpoint)
        if overtaken or winner.endpoint is not self.endpoints[0]:
            self._move(winner.endpoint, winner.address)
            self._plan_search(home.DELAY_AFTER_FAILURE)

    def prefer(self, endpoint: Endpoint | None) -> None:
        """Makes an endpoint the next to be tried. None restores the usual order."""
        self._preferred = endpoint
        self._sort(self.endpoints[0])

    def answered(self, endpoint: Endpoint) -> None:
        """Looks for other replicas and for the home, if that is due. An idle client thus sends nothing."""
        if self.settings.discovery and clock.since(self._discovered) >= self._discovery_interval:
            self._discovered, self._discovery_interval = clock.now(), DISCOVERY_INTERVAL
            self.spawn(self._discover(endpoint))
        if self._search_due and not self._search and self._has_choice() and clock.since(self._search_due) >= 0:
            self._search_due, self._search = None, self.spawn(self._go_home())
        if endpoint is not self.endpoints[0]:
            endpoint.unused.close()

    def _rank(self, replica: object) -> float:
        """Returns the place of a URL or an address in the random order of this client."""
        return Random(f"{self._seed} {replica}").random()

    def _sort(self, first: Endpoint | None) -> None:
        failed = {endpoint: place for place, endpoint in enumerate(self._failed)}
        self.endpoints = sorted(
            self.endpoints,
            key=lambda it: (it is not first, it is not self._preferred, failed.get(it, -1), self._rank(it.url)),
        )

    def _mark_failed(self, endpoint: Endpoint) -> None:
        self._failed = [*(it for it in self._failed if it is not endpoint and it in self.endpoints), endpoint]
        if endpoint is self._preferred:
            self._preferred = None

    def _has_choice(self) -> bool:
        return len(self.endpoints) > 1 or len(self.endpoints[0].addresses.known) > 1

    def _plan_search(self, delay: tuple[float, float]) -> None:
        # Further failures must not put the search off for ever.
        self._search_due = self._search_due or clock.now().plus(random.uniform(*delay))

    def _move(self, endpoint: Endpoint, address: Address | None) -> None:
        if address:
            endpoint.addresses.prefer(address)
        self._sort(endpoint)
        for other in self.endpoints:
            other.unused.close(lambda it: (it.endpoint, it.address) != (endpoint, address))

    async def _go_home(self) -> None:
        in_use, search = self.endpoints[0], home.Search(list(self.endpoints), self._rank)
        try:
            place = await search.run()
        finally:
            self._search = None
        # What a call has found out meanwhile is newer.
        if place and self.endpoints[0] is in_use:
            self._failed = list(search.failed)
            self._move(*place)
        elif place and place.endpoint is not self.endpoints[0]:
            place.endpoint.unused.close()
        if search.failed:
            self._plan_search(home.DELAY_AFTER_FAILURE)

    async def _discover(self, source: Endpoint) -> None:
        answer = await self._identities(source)
        advertised: set[str] = set()
        for lease in map(lease_of, answer.get("leases", [])):
            with suppress(ValueError, KeyError, TypeError, Misuse):
                if lease.held:
                    url = source.parts.scheme + "://" + json.loads(lease.data)["kube"]
                    advertised.update(self.settings.checked_urls([url]))
        wanted = {*advertised, *self.settings.urls, source.url}
        if advertised:
            self.endpoints = [endpoint for endpoint in self.endpoints if endpoint.url in wanted]
        for url in advertised - {endpoint.url for endpoint in self.endpoints}:
            found = Endpoint(url, self.settings, self.parked, self.holds)
            self.spawn(self._probe(found, answer["header"]["clusterId"]))

    async def _probe(self, endpoint: Endpoint, cluster_id: str) -> None:
        # Behind NAT an advertised address may lead nowhere, or to another cluster.
        same = (await self._identities(endpoint))["header"]["clusterId"] == cluster_id
        if same and all(known.url != endpoint.url for known in self.endpoints):
            self.endpoints = [*self.endpoints, endpoint]
            self._sort(self.endpoints[0])
            self._plan_search(home.FIRST_DELAY)

    async def _identities(self, endpoint: Endpoint) -> Json:
        try:
            return await Exchange(endpoint).ask(_IDENTITIES, self.settings.attempt_timeout)
        finally:
            if endpoint is not self.endpoints[0]:
                endpoint.unused.close()


class Call:
    """The attempts of one call. `in_doubt` tells whether an attempt without an answer may have taken effect.

    `useful_for` is the number of seconds for which an answer helps. One replica gets a quarter of them, so that a
    frozen one leaves time for the others.
    """

    def __init__(self, transport: Transport, *, useful_for: float = math.inf) -> None:
        self.in_doubt = False
        # The time before the sending of the last attempt, and its response while that is open.
        self.sent = clock.now()
        self._exchange: Exchange | None = None
        self._transport = transport
        self._limit = min(transport.settings.request_timeout, useful_for)
        self._longest_attempt = useful_for / 4
        self._pace = Pace(transport.latency, min(transport.settings.attempt_timeout, self._limit / 3))
        # A waiter that has a place sets this. The call ends at most one request timeout after its wait.
        self.rest_of_wait: Callable[[], float] | None = None
        self.on_failure: Callable[[], None] = lambda: None
        # True if a replica without a quorum has ended the stream, which is then retried beyond its timeout.
        self._was_shed = False
        self._misses = 0
        self._reads = False
        self.restart()

    def restart(self) -> None:
        """Gives the call all its time again, because its stream has worked until now."""
        self._begun = clock.now()
        self._backoff = MIN_BACKOFF
        # The last error of each URL, and the addresses that cannot serve this client.
        self._errors: dict[str, TenureError] = {}
        self._wrong: set[tuple[str, Address | None]] = set()

    async def unary(self, request: Request) -> Json:
        """Returns the only message of a response."""
        try:
            while (message := await self.next(request)) is None:
                pass
        except Refused as error:
            if self.in_doubt and error.reason != "HOLD_ENDED":
                raise after_doubt(error) from error
            raise
        await self.finish()
        return message

    async def next(self, request: Request, max_silence: float | None = None) -> Json | None:
        """Returns the next message of the open response, or else the first of a new attempt. Its caller must `close`.

        Returns None after a failure, if the caller is to try again. Only streams have `max_silence`.
        """
        if not (exchange := self._exchange):
            return await self._attempt(request, is_stream=max_silence is not None)
        self._transport.answered(exchange.endpoint)
        try:
            return await exchange.receive(max_silence or self._pace.usual)
        except TenureError as error:
            self.restart()
            self._was_shed = error.reason == "NO_RAFT_LEADER"
            self._pace.broke(clock.now(), has_one_address=len(self._transport.endpoints) == 1)
            await self._after(exchange, error, STREAM_SPREAD)
            return None
        except BaseException:
            self.close()
            raise

    async def finish(self) -> None:
        """Ends a response after its last message, so that the next call can take its connection."""
        exchange, self._exchange = self._exchange, None
        if exchange:
            await exchange.finish()
            self._transport.answered(exchange.endpoint)

    def close(self) -> None:
        """Ends the open response, if there is one."""
        if self._exchange:
            self._exchange.close()
        self._exchange = None

    async def _attempt(self, request: Request, *, is_stream: bool) -> Json | None:
        self._reads = request.method == "GET"
        purpose, kept = (Purpose.STREAM, int(bool(self._transport.holds))) if is_stream else (Purpose.CALL, 0)
        self.sent, left = clock.now(), self._limit - clock.since(self._begun)
        usual = self._pace.begin(self.sent, left, is_stream=is_stream)
        timeout = max(MIN_ATTEMPT_TIMEOUT, min(usual, self._longest_attempt, self._until_overdue()))
        exchange = Exchange(self._transport.endpoints[0], purpose, list if self._pace.is_short else None, kept)
        try:
            self._exchange, message = await self._send(exchange, request, timeout)
        except TenureError as error:
            self._note_failure(error, timeout)
            await self._after(exchange, error)
            return None
        except BaseException:
            self.in_doubt |= exchange.sent
            exchange.close()
            raise
        self._pace.answered(clock.since(self.sent))
        return message

    async def _send(self, exchange: Exchange, request: Request, timeout: float) -> tuple[Exchange, Json]:
        """Returns the first message of an attempt, with the exchange that has brought it."""
        return exchange, await exchange.send(request, timeout)

    def _until_overdue(self) -> float:
        return self.rest_of_wait() + self._limit if self.rest_of_wait else math.inf

    def _note_failure(self, error: TenureError, timeout: float) -> None:
        took = clock.since(self.sent)
        if error.reason:
            self._pace.answered(took)
        elif self._pace.is_short:
            if self._pace.has_worked and took >= timeout * TIMER_TOLERANCE:
                self.restart()
        elif isinstance(error, OutcomeUnknown) and took >= self._pace.usual * TIMER_TOLERANCE:
            self._transport.latency.note_silence(self.sent, clock.now())

    async def _after(self, exchange: Exchange, error: TenureError, spread: float = 0) -> None:
        exchange.close()
        self._exchange = None
        self.on_failure()
        # WAIT_MOVED means that a late attempt of this very call took the place, although nobody reads its stream.
        if not isinstance(error, (NotApplied, OutcomeUnknown)) and error.reason != "WAIT_MOVED":
            self._transport.answered(exchange.endpoint)
            raise error
        self._transport.failed(exchange, error)
        self._errors[exchange.endpoint.url] = error
        if isinstance(error, WrongSetup):
            self._wrong.add((exchange.endpoint.url, exchange.address))
        self.in_doubt |= not isinstance(error, NotApplied) and not self._reads
        self._count_miss(error)
        pause = max(error.retry_after or 0, random.uniform(self._backoff / 2, self._backoff + spread))
        self._backoff = min(self._backoff * 2, MAX_BACKOFF)
        await asyncio.sleep(min(pause, self._limit / 10, self._until_overdue()))
        elapsed, kind = clock.since(self._begun), OutcomeUnknown if self.in_doubt else NotApplied
        causes = sorted({str(it) for it in self._errors.values()})
        if (elapsed >= self._limit and not self._was_shed) or self._until_overdue() <= 0:
            text = f"no replica has confirmed the call within {self._limit:.1f} s; the last error was: {error}"
            text += "".join(f"; before that: {other}" for other in causes if other != str(error))
            raise kind(text, error.reason, error.retry_after, error.metadata) from error
        if elapsed >= WARNING_DELAY and self._all_are_wrong():
            raise kind(f"no replica can be used: {'; '.join(causes)}") from error
        if elapsed >= WARNING_DELAY and self._none_has_answered():
            self._transport.warn("No replica has responded; retrying the call: %s", "; ".join(causes))

    def _count_miss(self, error: TenureError) -> None:
        """Restores the timeout of a shed stream once none of several replicas responds."""
        self._misses = 0 if error.reason else self._misses + 1
        self._was_shed &= len(self._transport.endpoints) == 1 or self._misses < MAX_MISSES
        if self._was_shed and error.reason:
            self._begun = clock.now()

    def _all_are_wrong(self) -> bool:
        endpoints = self._transport.endpoints
        tried = (all((it.url, address) in self._wrong for address in it.addresses.known) for it in endpoints)
        return all(tried) and all(endpoint.addresses.known for endpoint in endpoints)

    def _none_has_answered(self) -> bool:
        errors = [self._errors.get(endpoint.url) for endpoint in self._transport.endpoints]
        return all(error is not None and not error.reason for error in errors)
