"""The renewal of all holds of a client.

Invariant: a hold that is over is never renewed, and no hold waits for the answer about another.
"""

from __future__ import annotations

import asyncio
from base64 import b64encode
from collections.abc import Callable

from .._errors import LeaseLost, NotApplied, OutcomeUnknown, Refused, after_doubt
from .._info import Json, seconds_of
from . import clock
from .clock import MAX_SLEEP, Instant
from .hedging import HedgedRequest
from .hold import Hold
from .http import Request
from .runtime import Runtime, keep
from .transport import Call, Transport

# The seconds by which a renewal may be early, to share a message with others.
BATCH_WINDOW = 0.1
MAX_BATCH = 5_000
# The numbers of the canonical codes UNKNOWN, DEADLINE_EXCEEDED and INTERNAL.
_UNKNOWN_CODES = (2, 4, 13)


def batches(due: dict[Hold, Instant | None]) -> list[list[Hold]]:
    """Returns the messages to send now. A hold whose renewal is unanswered is due at None."""
    now = clock.now()
    waits = {hold: now.until(at) for hold, at in due.items() if at and hold.remaining()}
    if all(wait > 0 for wait in waits.values()):
        return []
    holds = [hold for hold, wait in waits.items() if wait <= min(BATCH_WINDOW, hold.terms.renew_every / 10)]
    return [holds[at : at + MAX_BATCH] for at in range(0, len(holds), MAX_BATCH)]


def renewal(items: list[Json]) -> Request:
    """Returns the message that renews these holds."""
    return Request("POST", "/v1/renew", {"items": items})


def results_of(answer: Json, items: list[Json]) -> list[Json]:
    """Returns the result of each item of a renewal."""
    results: list[Json] = answer.get("results", [])
    if len(results) != len(items) or not all("renewed" in result or "lost" in result for result in results):
        raise OutcomeUnknown("the response to a renewal does not have a result for each lease")
    return results


def lost_error(hold: Hold) -> LeaseLost:
    """Returns the error that tells why a hold is over."""
    reason = hold.reason() or ""
    cause = f"; the last renewal failed: {hold.last_error}" if hold.last_error else ""
    return LeaseLost(f"the lease {hold.namespace}/{hold.name} is no longer held ({reason}){cause}", reason)


class Keepalive:
    """The holds of a client, each with the time of its next renewal."""

    def __init__(self, transport: Transport, send_report: Callable[[Hold], object]) -> None:
        self.due = transport.holds
        self._transport, self._send_report = transport, send_report
        self._timer: asyncio.TimerHandle | None = None
        # The tasks that renew, with their holds.
        self._renewals: dict[asyncio.Task[None], list[Hold]] = {}

    def restart(self) -> None:
        """Sets the timer again, in case an error has kept it from firing or from setting the next one."""
        if self._timer:
            self._timer.cancel()
        self._timer = None
        if self.due:
            self._wake_in(0.01)

    def plan(self, hold: Hold, due: Instant) -> None:
        """Renews a hold at that time, and from then on until it is over."""
        Runtime.current().keepalives.add(self)
        self.due[hold] = due
        self._wake_in(min(clock.now().until(due), hold.remaining()))

    def note_reclaim(self, namespace: str, name: str, holder: str) -> None:
        """Keeps the holds that this client is about to reclaim from reporting that another process replaced them."""
        for hold in self.due:
            if hold.name == name and hold.holder == holder and hold.namespace == namespace:
                hold.reporter.is_self_reclaimed = True

    async def publish(self, hold: Hold, data: bytes) -> None:
        """Replaces the data of a hold, after all earlier data has been answered. Raises LeaseLost at the loss."""
        publishing = keep(asyncio.create_task(self._publish(hold, data)), set())
        over = asyncio.create_task(hold.ended())
        try:
            await asyncio.wait([publishing, over], return_when=asyncio.FIRST_COMPLETED)
            if not publishing.done():
                raise lost_error(hold)
            publishing.result()
        finally:
            publishing.cancel()
            over.cancel()

    async def _publish(self, hold: Hold, data: bytes) -> None:
        hold.publishing = hold.publishing or asyncio.Lock()
        hold.data_sequence += 1
        item = {"token": hold.token, "holderData": b64encode(data).decode(), "dataSequence": hold.data_sequence}
        async with hold.publishing:
            begun, in_doubt = clock.now(), False
            while hold.remaining():
                sent, call = clock.now(), Call(self._transport)
                call.in_doubt = in_doubt
                [result] = results_of(await call.unary(renewal([item])), [item])
                self._apply(hold, sent, result)
                if "lost" in result:
                    break
                if not (error := result["renewed"].get("dataError")):
                    hold.published = data
                    return
                unknown, delay = error.get("code") in _UNKNOWN_CODES, seconds_of(error.get("retryDelay"))
                in_doubt |= unknown or call.in_doubt
                if not unknown and delay is None:
                    rejection = Refused(error["message"], error["reason"])
                    raise after_doubt(rejection) if in_doubt else rejection
                if clock.since(begun) > self._transport.settings.request_timeout:
                    raise (OutcomeUnknown if in_doubt else NotApplied)(error["message"], error["reason"], delay)
                await asyncio.sleep(delay or BATCH_WINDOW)
        raise lost_error(hold)

    def _wake_in(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        at = loop.time() + min(seconds, MAX_SLEEP)
        if self._timer is None or at < self._timer.when():
            if self._timer:
                self._timer.cancel()
            self._timer = loop.call_at(at, self._tick)

    def _tick(self) -> None:
        self._timer = None
        Runtime.current().reserve.fill()
        for task in [task for task in self._renewals if task.done()]:
            # A task that has failed, as for want of memory, has not planned the next renewal.
            self.due.update({hold: clock.now() for hold in self._renewals[task] if not self.due.get(hold, True)})
            del self._renewals[task]
        for batch in batches(self.due):
            self._renewals[self._transport.spawn(self._renew(batch))] = batch
            self.due.update(dict.fromkeys(batch))
        now, pause = clock.now(), MAX_SLEEP
        for hold, due in list(self.due.items()):
            # The question also signals the loss of a hold whose renewal hangs.
            if left := hold.remaining():
                pause = min(pause, left, now.until(due) if due else left)
            else:
                hold.signal_end()
                hold.registration.drop_at_expiry(elapsed=MAX_SLEEP)
                del self.due[hold]
        if self.due:
            self._wake_in(pause)
        else:
            self._renewals.clear()

    async def _renew(self, holds: list[Hold]) -> None:
        if not (holds := [hold for hold in holds if hold.remaining()]):
            return
        items = [{"token": hold.token} for hold in holds]
        begun = clock.now()
        for hold in holds:
            hold.reporter.sent = hold.reporter.sent or begun
        # One hold that lasts is enough to wait for the answer.
        lasting = sorted(holds, key=Hold.remaining)

        def time_left() -> float:
            while lasting and not lasting[-1].remaining():
                lasting.pop()
            return lasting[-1].remaining() if lasting else 0

        def note_trouble() -> None:
            trouble = request.trouble
            for hold in holds:
                hold.last_error = trouble
                hold.reporter.note_error(trouble)

        interval = min(hold.interval for hold in holds)
        request = HedgedRequest(self._transport, renewal(items), lasting[0].remaining(), interval)
        try:
            sent, answer = await request.send(time_left, note_trouble)
            results = results_of(answer, items)
        except Exception as error:
            # Nobody misses the answer about a hold that was released meanwhile.
            if not all(hold.resigned or hold.reason() == "CLOSED" for hold in holds):
                self._transport.warn("The renewal of %d leases has failed: %s", len(holds), error)
            for hold in holds:
                hold.last_error = error
                hold.reporter.note_error(error)
                self.plan(hold, clock.now().plus(min(hold.terms.renew_every / 10, MAX_SLEEP)))
            return
        for hold, result in zip(holds, results):
            self._apply(hold, sent, result)
            hold.reporter.sent = None
            self.plan(hold, hold.postpone(sent) if answer.get("overloaded") else sent.plus(hold.interval))

    def _apply(self, hold: Hold, sent: Instant, result: Json) -> None:
        if "renewed" in result:
            hold.renewed(sent, seconds_of(result["renewed"].get("duration")) or 0)
            hold.asked_to_yield(sent, seconds_of(result["renewed"].get("yieldIn")))
            return
        if hold.rejected(reason := result["lost"].get("reason", "UNKNOWN_TOKEN")) and reason == "RECLAIMED":
            self._send_report(hold)
