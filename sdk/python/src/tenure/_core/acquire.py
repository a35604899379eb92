"""The way from a request to a hold, through queues, broken streams and dead replicas.

Invariant: all attempts of a request have one request id, and whatever the caller does not get is released by that id.
"""

from __future__ import annotations

import asyncio
import math
import uuid
from base64 import b64encode
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from copy import copy
from datetime import datetime
from typing import Any, Protocol, TypedDict

from .._durations import Timespan
from .._errors import Misuse, NotApplied, OutcomeUnknown, Refused, TenureError, after_doubt
from .._info import Json, LeaseInfo, duration_of, lease_of, seconds_of, time_of
from .._names import as_bytes, unique_holder
from . import clock
from .bid import Bid
from .clock import Instant
from .guard import UNREGISTERED, Registration
from .hedging import HedgedRequest
from .hold import CLAIM_TIMEOUT, Hold, Terms
from .http import Request
from .keepalive import renewal, results_of
from .options import checked
from .release_call import ReleaseCall
from .runtime import in_thread, keep, log
from .session import Session
from .threads import start_callback
from .transport import Call, lease_path

# All durations are seconds. A waiter hears from its replica every 2 s, and keeps its place for 10 s without it.
MAX_SILENCE = 4.5
# The longest wait of one request. Longer waits are made of several.
MAX_WAIT = 86_400.0
# The time that keeps the first renewal out of the way of the release of a short hold.
CLAIM_DELAY = 0.05
RETRY_DELAY = 0.5
DEFAULT_DURATION = 15.0
_REJECTED_CREDENTIALS = ("CREDENTIALS_INVALID", "CREDENTIALS_MISSING")


class LeaseOptions(TypedDict, total=False):
    """The keyword arguments of everything that holds a lease. A number as a duration means seconds."""

    namespace: str
    """The namespace of the lease. Default: that of the client."""
    holder: str
    """The name that others see. Default: the host, the process id and a random part."""
    data: str | bytes
    """The data that is published with the grant, at most 4 KiB."""
    reclaim: bool
    """True to take the lease from a holder of the same name, which only learns of it at its next renewal."""
    labels: Mapping[str, str]
    """The labels of the lease, if this creates it."""
    annotations: Mapping[str, str]
    """The annotations of the lease, if this creates it."""
    on_queued: Callable[[int, LeaseInfo], object]
    """A function that gets each new position in the queue (1 is next) and the lease, on another thread."""
    limit: int
    """The largest sum of the weights of all holders, which makes the lease a semaphore. It excludes `reclaim`."""
    weight: int
    """The part of the limit that this holder takes. Default: 1."""
    shared: bool
    """True for a reader, which holds the lease beside other readers. It excludes `limit` and `reclaim`."""
    priority: int
    """The rank in the queue, in which the highest is first. Default: 0."""
    claim_first: bool
    """False to return a grant from the queue before its first renewal, until which it lasts 2 s. Default: True."""
    release_on_error: bool
    """False leaves the lease to expire if the work raises, because other threads may still work. Default: True for a
    `with` block, and False for a function that the SDK calls."""
    guarded: bool
    """True to register with the guard that TENURE_GUARD names, which ends the lease if this process dies. Set it to
    False if the lease protects something that outlives this process, such as an address. Default: True."""
    duration: float | Timespan
    """The seconds for which the lease outlives its last renewal. Default: 15."""
    stop_before: float | Timespan
    """The seconds that work has between `lost` and the deadline. Default: a third of the duration."""
    renew_every: float | Timespan
    """The seconds between renewals. Default: 2/15 of the duration. The maximum is a third of it."""
    retention: float | Timespan
    """The seconds for which the lease is kept without a holder, if this creates it. Default: 3600."""
    preempt_after: float | Timespan
    """The seconds of waiting after which a holder of lower priority yields, if it has a `drain`. Default: never."""
    drain: float | Timespan
    """The seconds that this holder needs to step down. It thereby agrees to yield to a waiter of higher priority."""


class AlreadyDone(Exception):
    """The due time of a request has been completed."""


class Progress(Protocol):
    """What a candidate knows of its campaigns."""

    last_error: TenureError | None
    was_accepted: bool
    is_unregistered: bool
    withdrawals: set[asyncio.Task[Any]]

    def note_accepted(self) -> None:
        """Notes that the cluster has queued or elected the candidate."""


class Spec:
    """The checked description of a lease to acquire."""

    def __init__(self, namespace: str, name: str, options: Mapping[str, Any], due_time: datetime | None = None) -> None:
        options = checked(options, LeaseOptions)
        self.namespace, self.name, self.options = options.get("namespace") or namespace, name, options
        self.path = lease_path(self.namespace, name)
        duration = options.get("duration", DEFAULT_DURATION)
        self.terms = Terms.of(duration, options.get("stop_before"), options.get("renew_every"))
        if not isinstance(release_on_error := options.get("release_on_error"), (bool, type(None))):
            raise Misuse(f"release_on_error must be True or False, not {release_on_error!r}")
        self.release_on_error = release_on_error
        if not isinstance(guarded := options.get("guarded", True), bool):
            raise Misuse(f"guarded must be True or False, not {guarded!r}")
        self.guarded = guarded
        # What the guard is told that the request is for.
        self.kind = "run" if due_time else "lease"
        self.bid = Bid(options, due_time)
        self.progress: Progress | None = None

    def but(self, options: LeaseOptions) -> Spec:
        """Returns a copy in which these options are replaced."""
        return Spec(self.namespace, self.name, {**self.options, **options}, self.bid.due_time).of_kind(self.kind)

    def of_kind(self, kind: str) -> Spec:
        """Returns a copy that registers with the guard as this kind."""
        changed = copy(self)
        changed.kind = kind
        return changed

    def named(self) -> Spec:
        """Returns a copy whose requests have one holder name, by which a replica knows a waiter that missed a claim."""
        named = copy(self)
        named.options = {**self.options, "holder": self.options.get("holder") or unique_holder()}
        return named

    def fields(self, request_id: str) -> Json:
        """Returns the fields of a new request."""
        fields = {
            "holder": self.options.get("holder") or unique_holder(),
            "requestId": request_id,
            "duration": duration_of(self.terms.duration),
            "reclaim": self.options.get("reclaim", False),
            "holderData": b64encode(as_bytes(self.options.get("data", b""))).decode(),
            "labels": dict(self.options.get("labels", {})),
            "annotations": dict(self.options.get("annotations", {})),
            **self.bid.fields,
        }
        if (retention := self.options.get("retention")) is not None:
            fields["retention"] = duration_of(retention)
        return fields


def register(session: Session, spec: Spec, fields: Json) -> Registration:
    """Tells the guard of a new request, if there is a guard and the lease should end with the process."""
    if not session.guard or not spec.guarded:
        return UNREGISTERED
    # The earlier holder with this name may still be working, so only the expiry may let a third one start.
    if spec.options.get("reclaim") and spec.kind != "heartbeat":
        return UNREGISTERED
    names = {"namespace": spec.namespace, "name": spec.name, "holder": fields["holder"], "kind": spec.kind}
    registration = session.guard.add(fields["requestId"], spec.terms.duration, **names)
    if spec.progress:
        spec.progress.is_unregistered = registration is UNREGISTERED
    return registration


async def acquire(session: Session, spec: Spec, wait: float) -> Hold | None:
    """Returns a hold that is being renewed, or None if somebody else had the lease for `wait` seconds."""
    begun, spec = clock.now(), spec.named()

    def rest_of_wait() -> float:
        return wait - clock.since(begun)

    request_id = session.numbered_id()
    while True:
        request = _Acquire(session, spec, request_id, rest_of_wait)
        try:
            if hold := await request.run():
                return hold
        except Refused as rejection:
            await request.settle(rejection)
            raise
        except (Exception, asyncio.CancelledError):
            request.give_up()
            raise
        request.give_up()
        if request.denied and rest_of_wait() <= 0:
            return None
        if rest_of_wait() < -session.settings.request_timeout:
            raise NotApplied(f"each grant of {spec.name} had ended before it arrived; use a longer duration")
        # Further ids are free-form, so that later requests of this client cannot overtake them.
        request_id = uuid.uuid4().hex


async def campaign(
    session: Session, spec: Spec, progress: Progress | None = None, pause: Callable[[], float] = lambda: RETRY_DELAY
) -> Hold:
    """Waits for a lease through outages of any length. `pause` returns the seconds to wait after a call that fails.

    Once the cluster has accepted the candidate, rejected credentials are retried too, because new ones may be late.
    """
    spec = spec.named()
    spec.progress = progress
    while True:
        try:
            if hold := await acquire(session, spec, math.inf):
                if progress:
                    progress.note_accepted()
                return hold
        except (NotApplied, OutcomeUnknown, Refused) as error:
            if progress:
                progress.last_error = error
            may_be_late = progress and progress.was_accepted and error.reason in _REJECTED_CREDENTIALS
            if isinstance(error, Refused) and not may_be_late:
                raise
            session.warn("The request for %s has failed, and is sent again: %s", spec.name, error)
            await asyncio.sleep(pause())
        except MemoryError:
            await asyncio.sleep(RETRY_DELAY)


async def claim(session: Session, spec: Spec, tokens: list[int]) -> tuple[Instant, list[Json]]:
    """Renews grants for the first time. Returns the time before the send, and the result for each token."""
    # The lease clock stands still during an outage, so a grant may be claimed until the cluster says otherwise.
    begun, items = clock.now(), [{"token": token} for token in tokens]

    def time_left() -> float:
        return session.settings.request_timeout - clock.since(begun)

    while time_left() > 0:
        request = HedgedRequest(session, renewal(items), min(spec.terms.duration, CLAIM_TIMEOUT))
        sent, answer = await request.send(time_left)
        results = results_of(answer, items)
        if not _is_late(spec.terms, sent) or all("lost" in result for result in results):
            return sent, results
    raise OutcomeUnknown(f"no replica has confirmed the grant of {spec.name} in time; acquire it again")


def _is_late(terms: Terms, sent: Instant) -> bool:
    return clock.since(sent) > (terms.duration - terms.stop_before) / 2


class _Acquire:
    """One request id."""

    def __init__(self, session: Session, spec: Spec, request_id: str, rest_of_wait: Callable[[], float]) -> None:
        self.denied = False
        self._session, self._spec, self._rest_of_wait = session, spec, rest_of_wait
        self._fields = spec.fields(request_id)
        self._call = Call(session)
        self._answered = False
        self._position = 0
        self._report: asyncio.Task[None] | None = None
        self._registration = register(session, spec, self._fields)

    async def run(self) -> Hold | None:
        spec, sent = self._spec, clock.now()
        if spec.options.get("reclaim"):
            self._session.keepalive.note_reclaim(spec.namespace, spec.name, self._fields["holder"])
        decision = await self._decision()
        is_done = decision.get("ended", {}).get("reason") == "ALREADY_DONE"
        self.denied = "denied" in decision or is_done
        if is_done:
            raise AlreadyDone
        if not (granted := decision.get("granted")):
            return None
        lease = granted["lease"]
        valid_for = seconds_of(granted.get("validFor")) or 0
        claim_first = spec.options.get("claim_first", True)
        if not claim_first and spec.terms.may_act_before_claim(valid_for, clock.since(self._call.sent)):
            claim_at = clock.now().plus(min(CLAIM_DELAY, spec.terms.renew_every / 4))
            return self._keep(lease, self._call.sent, claim_at, valid_for)
        if granted.get("mustRenew") or self._position or _is_late(spec.terms, sent):
            # The grant has taken effect, so no failure of its claim means that nothing was changed.
            self._call.in_doubt = True
            sent, [result] = await claim(self._session, spec, [int(lease["token"])])
            if "lost" in result:
                return None
            lease = {**lease, "yieldIn": result["renewed"].get("yieldIn")}
        return self._keep(lease, sent, sent.plus(spec.terms.renew_every))

    def _keep(self, lease: Json, sent: Instant, due: Instant, valid_for: float = 0) -> Hold:
        spec = self._spec
        hold = Hold(spec.namespace, spec.name, self._fields["holder"], int(lease["token"]), spec.terms, sent, valid_for)
        hold.number, hold.share, hold.registration = lease.get("number"), spec.bid.share, self._registration
        hold.release_on_error, hold.reporter.due = spec.release_on_error, due
        hold.needs_success = not spec.bid.due_time and bool(lease.get("results", {}).get("failures"))
        if spec.bid.due_time:
            hold.due_time, hold.previous_due_time = spec.bid.due_time, time_of(lease.get("doneUntil"))
        hold.asked_to_yield(sent, seconds_of(lease.get("yieldIn")))
        self._session.keepalive.plan(hold, due)
        return hold

    async def settle(self, rejection: Refused) -> None:
        """Gives up a rejected request. Raises OutcomeUnknown if an earlier attempt may have had an effect."""
        if (release := self.give_up()) and self._call.in_doubt:
            with suppress(TenureError):
                if (await asyncio.shield(release)).get("outcome") == "BARRED":
                    return
            raise after_doubt(rejection) from rejection

    def give_up(self) -> asyncio.Task[Json] | None:
        # An attempt that was cut off may still arrive and be granted, even after a denial.
        if self._call.in_doubt or (self._answered and not self.denied):
            self._registration.drop_at_expiry()
            release = self._session.clean_up(self._session.releases.send(self._release))
            return keep(release, self._spec.progress.withdrawals) if self._spec.progress else release
        self._registration.drop()
        return None

    async def _release(self) -> Json:
        fields = {key: self._fields[key] for key in ("holder", "requestId")}
        answer = await ReleaseCall(self._session).unary(Request("POST", self._spec.path + "/release", fields))
        self._registration.drop()
        return answer

    async def _decision(self) -> Json:
        waits = self._rest_of_wait() > 0
        request = Request("POST", self._spec.path + "/acquire", self._fields)
        with closing(self._call) as call:
            while True:
                if waits:
                    self._fields["waitFor"] = duration_of(max(0.001, min(self._rest_of_wait(), MAX_WAIT)))
                if not (message := await call.next(request, MAX_SILENCE if waits else None)):
                    continue
                self._answered = True
                if "queued" not in message:
                    await call.finish()
                    return message
                self._queued(message["queued"])
                call.rest_of_wait = self._rest_of_wait
                # Only a quorum can end a wait. The other half of the timeout is for the next heartbeat.
                if self._rest_of_wait() < -self._session.settings.request_timeout / 2:
                    call.in_doubt = True
                    return {"denied": {}}

    def _queued(self, queued: Json) -> None:
        if self._spec.progress:
            self._spec.progress.note_accepted()
        changed, self._position = queued["position"] != self._position, queued["position"]
        if not changed or not (on_queued := self._spec.options.get("on_queued")):
            return

        async def report(earlier: asyncio.Task[None] | None) -> None:
            if earlier:
                await earlier
            try:
                await in_thread(lambda: on_queued(queued["position"], lease_of(queued["lease"])), start_callback)
            except Exception:
                log.exception("The function on_queued of %s has failed.", self._spec.name)

        self._report = self._session.spawn(report(self._report))
