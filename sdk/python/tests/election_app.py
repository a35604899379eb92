"""The application of the election matrix. sdk-tests/README.md describes its arguments and its log.

The word `threads` or `asyncio` comes before those arguments.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import resource
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import tenure

STEP = int(os.environ.get("ELECTION_STEP_MS", "10")) / 1000
STYLE, URLS, NAME, HOLDER, DURATION_MS, FAULT = sys.argv[1:]
DURATION = int(DURATION_MS) / 1000
# True if SIGTERM interrupts the main call, because that takes no shutdown event.
IS_INTERRUPTED = FAULT in ("observe", "lock")
# The relay in front of a holder of a lock must stay its only route.
DISCOVERS = FAULT != "lock"
# Calls of this library keep the GIL.
LIBC = ctypes.PyDLL(None)


def say(line: str) -> None:
    LIBC.write(1, f"{line}\n".encode(), len(line) + 1)


def stamp(token: int) -> None:
    """Works without any check."""
    try:
        say(f"working {time.time_ns() // 1000} {token}")
    except MemoryError:
        return


def step(lease: tenure.Lease | tenure.aio.Lease) -> bool:
    now = time.time_ns() // 1000
    with suppress(tenure.LeaseLost):
        if lease.lost.is_set() and not lease.valid and not lease.remaining() and lease.lost_reason:
            lease.check()
        say(f"working {now} {lease.token}")
        return True
    return False


def uninterruptible_step(token: int, length: float = DURATION / 4) -> None:
    end = time.monotonic() + length
    while time.monotonic() < end:
        stamp(token)
        time.sleep(STEP)


async def async_step(token: int) -> None:
    end = time.monotonic() + DURATION / 5
    while time.monotonic() < end:
        stamp(token)
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(STEP)


def fill_heap() -> None:
    """Keeps the heap full for 1.5 s."""
    time.sleep(1)
    with open("/proc/self/statm") as statm:
        limit = int(statm.read().split()[0]) * resource.getpagesize() + (32 << 20)
    resource.setrlimit(resource.RLIMIT_AS, (limit, resource.RLIM_INFINITY))
    rows, size, end = None, 1 << 20, None
    while True:
        try:
            if end and time.monotonic() > end:
                break
            rows = (rows, bytearray(size))
        except MemoryError:
            size >>= 1
            if not size and not end:
                with_room = rows[0]
                rows = None
                end, rows = time.monotonic() + 1.5, with_room
    rows = with_room = None
    resource.setrlimit(resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
    say("heap is free")


HEAP_FILLER = threading.Thread(target=fill_heap, daemon=True)


def work_until_notified(token: int, wait: Callable[[float], bool]) -> None:
    if not HEAP_FILLER.ident:
        HEAP_FILLER.start()
    while True:
        try:
            stamp(token)
            if wait(STEP):
                return
        except (MemoryError, RuntimeError):
            # The second is for a lock that cannot be allocated.
            pass


async def work_until_cancelled(token: int) -> None:
    if not HEAP_FILLER.ident:
        HEAP_FILLER.start()
    while True:
        stamp(token)
        await asyncio.sleep(STEP)


def inject_fault(term, elected: float, step) -> None:
    if FAULT in ("panic", "leak"):
        threading.Thread(target=uninterruptible_step, args=(term.token,), daemon=False).start()
        time.sleep(0.1)
    if FAULT == "panic":
        raise RuntimeError("the work has failed")
    if FAULT == "block" and time.monotonic() - elected > 0.3:
        # No other thread gets the GIL, so the renewals stop too.
        sys.setswitchinterval(1000)
        while step(term):
            LIBC.usleep(int(STEP * 1e6))


def work_under_lock(lease: tenure.Lease) -> None:
    while step(lease) and not lease.yield_requested.is_set():
        time.sleep(STEP)


async def async_work_under_lock(lease: tenure.aio.Lease) -> None:
    while step(lease):
        await asyncio.sleep(STEP)


def show(leader: tenure.Leader | None, is_current: bool) -> None:
    now = time.time_ns() // 1000
    say(f"sees {now} {leader.token if leader else 0}" if is_current else f"unknown {now}")


def observe(watch: tenure.Watch[tenure.Leader | None]) -> None:
    say("observing")
    while True:
        state = watch.next_state()
        show(state.value, state.is_current)


async def async_observe(watch: tenure.aio.Watch[tenure.Leader | None]) -> None:
    say("observing")
    while True:
        state = await watch.next_state()
        show(state.value, state.is_current)


def report_guard(election) -> None:
    """Starts to print each change of `guarded` in the status, if there is a guard."""

    def report() -> None:
        shown = False
        while True:
            with suppress(MemoryError):
                if election.status().guarded != shown:
                    shown = not shown
                    say("guarded" if shown else "unguarded")
            time.sleep(0.01)

    if os.environ.get("TENURE_GUARD"):
        threading.Thread(target=report, daemon=True).start()


class Candidate:
    """The election with `run_until`, which has no options but the holder, and those that the fault is about."""

    def __init__(self, client) -> None:
        self.election = client.election(NAME, holder=HOLDER, **({} if DURATION == 15 else {"duration": DURATION}))
        sick_file = os.environ.get("ELECTION_SICK_FILE", "")
        self.options = {"health_check": lambda: not os.path.exists(sick_file)} if FAULT == "sick" else {}
        report_guard(self.election)

    def step(self, term) -> bool:
        now = time.time_ns() // 1000
        if term.is_leader or self.election.is_leader or not term.cancelled:
            say(f"working {now} {term.token}")
        return not term.cancelled or FAULT == "stuck"

    def work(self, term) -> None:
        elected = time.monotonic()
        if FAULT == "full-heap":
            return work_until_notified(term.token, term.cancelled.wait)
        while self.step(term):
            inject_fault(term, elected, self.step)
            if FAULT == "leak":
                return
            if FAULT == "close":
                uninterruptible_step(term.token, DURATION / 5)
            time.sleep(STEP)
        if FAULT == "slow-stop":
            say("stopping")
            time.sleep(DURATION / 4)

    async def async_work(self, term) -> None:
        elected = time.monotonic()
        if FAULT == "full-heap":
            await work_until_cancelled(term.token)
        while self.step(term):
            inject_fault(term, elected, self.step)
            if FAULT == "close":
                await async_step(term.token)
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(STEP)
        if FAULT == "slow-stop":
            say("stopping")
            end = time.monotonic() + DURATION / 4
            while time.monotonic() < end:
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(STEP)

    def report_stuck_work(self) -> None:
        say("still running")
        try:
            self.election.check_health()
        except tenure.StuckLeader:
            say("unhealthy")


def main() -> None:
    shutdown = threading.Event()
    with tenure.Client(URLS, discovery=DISCOVERS) as client:
        if FAULT == "close":
            signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=client.close).start())
        else:
            signal.signal(signal.SIGTERM, lambda *_: sys.exit(0) if IS_INTERRUPTED else shutdown.set())
        if FAULT == "observe":
            return observe(client.election(NAME).observe())
        if FAULT == "heartbeat":
            with client.heartbeat(NAME, duration=DURATION):
                shutdown.wait()
            return
        say("campaigning")
        while FAULT == "lock":
            with suppress(tenure.LeaseLost), client.lease(NAME, holder=HOLDER, duration=DURATION) as lease:
                work_under_lock(lease)
        app = Candidate(client)
        try:
            app.election.run_until(shutdown, app.work, **app.options)
        except tenure.StillRunning:
            app.report_stuck_work()
            threading.Event().wait()


async def async_main() -> None:
    loop, shutdown, closing = asyncio.get_running_loop(), asyncio.Event(), []
    async with tenure.aio.Client(URLS, discovery=DISCOVERS) as client:
        if FAULT == "close":
            loop.add_signal_handler(signal.SIGTERM, lambda: closing.append(loop.create_task(client.close())))
        else:
            loop.add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel if IS_INTERRUPTED else shutdown.set)
        if FAULT == "observe":
            return await async_observe(client.election(NAME).observe())
        if FAULT == "heartbeat":
            async with client.heartbeat(NAME, duration=DURATION):
                await shutdown.wait()
            return
        say("campaigning")
        while FAULT == "lock":
            with suppress(tenure.LeaseLost):
                async with client.lease(NAME, holder=HOLDER, duration=DURATION) as lease:
                    await async_work_under_lock(lease)
        app = Candidate(client)
        try:
            await app.election.run_until(shutdown, app.async_work, **app.options)
        except tenure.StillRunning:
            app.report_stuck_work()
            await asyncio.Event().wait()


with suppress(SystemExit, asyncio.CancelledError):
    asyncio.run(async_main()) if STYLE == "asyncio" else main()
say("shut down")
