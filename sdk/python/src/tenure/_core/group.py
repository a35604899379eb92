"""The place of a worker in a group, and the shards that the cluster grants to it.

Invariant: whoever removes a hold from `_untaken` decides about it, be it the program or the background thread. Shards
are released only after the place has ended, or the cluster would offer them to this worker again.
"""

from __future__ import annotations

import asyncio
import uuid
from collections import OrderedDict
from collections.abc import Iterable
from contextlib import closing
from functools import partial

from .._errors import Misuse, NotApplied, OutcomeUnknown, Refused, TenureError, after_doubt
from .._info import Json, duration_of, seconds_of
from . import clock
from .acquire import MAX_SILENCE, MAX_WAIT, RETRY_DELAY, LeaseOptions, Spec, claim, register
from .bid import refuse_share
from .clock import Instant
from .guard import UNREGISTERED
from .hold import Hold
from .http import Request
from .release_call import ReleaseCall
from .runtime import log, random
from .session import Session
from .threads import Signal
from .transport import Call

MAX_SHARDS = 131_072


def worker_spec(namespace: str, name: str, count: object, options: LeaseOptions) -> Spec:
    """Describes the request of a worker. Raises Misuse for a wrong count, and for options of a queue."""
    if isinstance(count, bool) or not isinstance(count, int) or not 1 <= count <= MAX_SHARDS:
        raise Misuse(f"count must be a whole number from 1 to {MAX_SHARDS}, not {count!r}")
    refuse_share(options, "a shard")
    for option in "priority", "preempt_after", "on_queued":
        if options.get(option) is not None:
            raise Misuse(f"all workers of a group have the same priority; leave {option} out")
    spec = Spec(namespace, name, options).of_kind("worker")
    # The shards of a worker that reclaims must outlast its restart.
    return spec.but({"guarded": False}) if options.get("reclaim") else spec


class Group:
    """One request id, which is sent again until the worker leaves or is refused.

    Any thread may call `take`. `changed` is set and replaced whenever `take` or `is_over` may have news.
    """

    def __init__(self, session: Session, spec: Spec, count: int) -> None:
        self.session, self.spec = session, spec
        self.is_over = False
        self.changed = Signal()
        self._fields = {**spec.fields(uuid.uuid4().hex), "shards": count, "waitFor": duration_of(MAX_WAIT)}
        self.holder: str = self._fields["holder"]
        self._call = Call(session)
        self._error: BaseException | None = None
        # The newest hold of each number, which may be over, and the tokens whose claim has no answer yet.
        self._holds: dict[int, Hold] = {}
        self._offered: dict[int, int] = {}
        self._untaken: OrderedDict[Hold, bool] = OrderedDict()
        self._was_answered = False
        self._registration = UNREGISTERED
        self._joined, self._left = Signal(), Signal()
        self._task: asyncio.Task[None]

    async def join(self) -> None:
        """Waits until the place is confirmed, and keeps it from then on."""
        self._task = self.session.spawn(self._keep_place())
        self._task.add_done_callback(self._end)
        try:
            await self._joined.arrived()
        except asyncio.CancelledError:
            self._task.cancel()
            raise
        if isinstance(self._error, Refused) and self._call.in_doubt:
            raise after_doubt(self._error) from self._error
        if self._error:
            raise self._error

    def take(self) -> Hold | None:
        """Returns a shard that the program has not had yet, if there is one. Raises the error of a failed group."""
        if self.session.inherited:
            raise Misuse("this group belongs to the parent of a forked process; get a new one from the client")
        while not self.is_over:
            try:
                hold, _ = self._untaken.popitem(last=False)
            except KeyError:
                return None
            if not hold.is_over(or_yield=True):
                return hold
            self.session.release(hold)
        if self._error:
            raise self._error
        return None

    async def leave(self) -> None:
        """Ends the place, releases the shards that the program has not taken, and asks it to yield the others."""
        self._task.cancel()
        await self._left.arrived()

    async def close(self, keep: bool = False) -> None:
        """Leaves, and ends all holds. With `keep` nobody releases them, so that a restart can reclaim them."""
        if keep:
            self._registration.drop()
            self._untaken.clear()
            self._offered.clear()
            for hold in self._holds.values():
                hold.given_back = True
                hold.end("CLOSED")
        await self.leave()
        await self._give_back(self._holds.values(), self.spec.terms.notice)

    async def _keep_place(self) -> None:
        if self.spec.options.get("reclaim"):
            self.session.keepalive.note_reclaim(self.spec.namespace, self.spec.name, self.holder)
        self._registration = register(self.session, self.spec, self._fields)
        while True:
            self._call.restart()
            try:
                self._check_end(await self._follow_stream())
            except (NotApplied, OutcomeUnknown) as error:
                if not self._joined.is_set:
                    raise
                self.session.warn("The request for %s has failed, and is sent again: %s", self.spec.name, error)
            await asyncio.sleep(random.uniform(0, RETRY_DELAY))

    async def _follow_stream(self) -> Json:
        """Claims what the worker is offered, through broken streams. Returns the message that ends the place."""
        with closing(self._call) as call:
            while True:
                if message := await call.next(Request("POST", self.spec.path + "/acquire", self._fields), MAX_SILENCE):
                    # A later reclaim would take the shards of a process that has replaced this one.
                    self._was_answered, self._fields["reclaim"] = True, False
                    if "queued" not in message and "offered" not in message:
                        return message
                    self._joined.set()
                    await self._claim(message.get("offered", {}).get("shards", []))

    def _check_end(self, message: Json) -> None:
        name, reason = self.spec.name, message.get("ended", {}).get("reason", "UNKNOWN_TOKEN")
        if "denied" in message:
            return
        if reason == "RECLAIMED":
            advice = f"give each worker of {name} its own holder name instead of {self.holder}"
            raise Refused(f"another process has joined with this holder name; {advice} ({reason})", reason)
        if reason not in ("DETACHED", "UNCLAIMED"):
            raise Refused(f"this worker is no longer in the group {name}; join again ({reason})", reason)
        self.session.warn("This worker is no longer in the group %s, and is rejoining (%s).", name, reason)

    async def _claim(self, shards: list[Json]) -> None:
        for shard in shards:
            number, token = shard["number"], int(shard["token"])
            if number not in self._holds or self._holds[number].token != token:
                self._offered[number] = token
        if not (offered := self._offered.copy()):
            return
        sent, results = await claim(self.session, self.spec, list(offered.values()))
        self._offered.clear()
        for (number, token), result in zip(offered.items(), results):
            if "renewed" in result:
                self._keep(self._hold_of(number, token, sent), sent, result["renewed"])
        self._tell_readers()

    def _hold_of(self, number: int, token: int, sent: Instant) -> Hold:
        hold = Hold(self.spec.namespace, self.spec.name, self.holder, token, self.spec.terms, sent)
        # The cluster may take an early release without a result for a failure.
        hold.number, hold.needs_success = number, True
        hold.release_on_error = self.spec.release_on_error
        return hold

    def _keep(self, hold: Hold, sent: Instant, renewed: Json) -> None:
        assert hold.number is not None
        if earlier := self._holds.get(hold.number):
            earlier.end("NOT_HOLDER")
        self._holds[hold.number] = hold
        hold.asked_to_yield(sent, seconds_of(renewed.get("yieldIn")))
        self.session.keepalive.plan(hold, sent.plus(hold.terms.renew_every))
        self._untaken[hold] = True
        hold.listen(partial(self._release_if_untaken, hold), or_yield=True)

    def _release_if_untaken(self, hold: Hold) -> None:
        # A client that closes releases all its holds by itself.
        if self._untaken.pop(hold, False) and not self.session.closed:
            self.session.release(hold)

    def _tell_readers(self) -> None:
        changed, self.changed = self.changed, Signal()
        changed.set()

    def _end(self, task: asyncio.Task[None]) -> None:
        self._error = None if task.cancelled() else task.exception()
        self.is_over = True
        self._joined.set()
        self._tell_readers()
        self.session.clean_up(self._give_up()).add_done_callback(lambda _: self._left.set())

    async def _give_up(self) -> None:
        self._registration.drop_at_expiry()
        try:
            if self._was_answered or self._call.in_doubt:
                fields = {key: self._fields[key] for key in ("holder", "requestId")}
                await ReleaseCall(self.session).unary(Request("POST", self.spec.path + "/release", fields))
            self._registration.drop()
        except TenureError as error:
            log.warning("This worker could not leave %s, so its membership will expire: %s", self.spec.name, error)
        unused = [hold for hold in self._holds.values() if self._untaken.pop(hold, False)]
        # A claim that was cut off may have succeeded.
        unused += [self._hold_of(number, token, clock.now()) for number, token in self._offered.items()]
        for hold in self._holds.values():
            hold.ask_to_yield()
        await self._give_back(unused, 0)

    async def _give_back(self, holds: Iterable[Hold], delay: float) -> None:
        releases = []
        for hold in holds:
            if not hold.given_back:
                hold.given_back = True
                hold.end("CLOSED")
                releases.append(self.session.give_back(hold, delay))
        if errors := [
            it for it in await asyncio.gather(*releases, return_exceptions=True) if isinstance(it, Exception)
        ]:
            log.warning("%d shards of %s are not released yet: %s", len(errors), self.spec.name, errors[0])
