"""The application of the election matrix. sdk-tests/README.md describes its arguments and its log.

The word `threads` or `asyncio` comes before those arguments.
"""

from __future__ import annotations

import asyncio
import ctypes
import os
import signal
import sys
import threading
import time
from contextlib import suppress

import tenure

STEP = int(os.environ.get("ELECTION_STEP_MS", "10")) / 1000
STYLE, URLS, NAME, HOLDER, DURATION_MS, FAULT, *RELEASED = sys.argv[1:]
DURATION = int(DURATION_MS) / 1000
IS_SAFE = not RELEASED and "release_on_error" in tenure.LeaseOptions.__annotations__
OPTIONS = {"holder": HOLDER, "duration": DURATION, **({"release_on_error": False} if IS_SAFE else {})}
RUN_OPTIONS = {"campaign_again": False} if IS_SAFE else {}
HAS_STATES = not RELEASED and hasattr(tenure.Watch, "next_state")
# Calls of this library keep the GIL.
LIBC = ctypes.PyDLL(None)


def say(line: str) -> None:
    LIBC.write(1, f"{line}\n".encode(), len(line) + 1)


def step(lease: tenure.Lease | tenure.aio.Lease) -> bool:
    now = time.time_ns() // 1000
    with suppress(tenure.LeaseLost):
        if lease.lost.is_set() and not lease.valid and not lease.remaining() and lease.lost_reason:
            lease.check()
        say(f"working {now} {lease.token}")
        return True
    return False


def uninterruptible_step(token: int) -> None:
    end = time.monotonic() + DURATION / 4
    while time.monotonic() < end:
        say(f"working {time.time_ns() // 1000} {token}")
        time.sleep(STEP)


def inject_fault(lease: tenure.Lease | tenure.aio.Lease, elected: float) -> None:
    if FAULT == "panic":
        threading.Thread(target=uninterruptible_step, args=(lease.token,)).start()
        time.sleep(0.1)
        raise RuntimeError("the work has failed")
    if FAULT == "block" and time.monotonic() - elected > 0.3:
        # No other thread gets the GIL, so the renewals stop too.
        sys.setswitchinterval(1000)
        while step(lease):
            LIBC.usleep(int(STEP * 1e6))


def work(lease: tenure.Lease) -> None:
    elected = time.monotonic()
    while step(lease) and not lease.yield_requested.is_set():
        inject_fault(lease, elected)
        time.sleep(STEP)
    if FAULT == "slow-stop":
        say("stopping")
        time.sleep(DURATION / 2)


async def async_work(lease: tenure.aio.Lease) -> None:
    elected = time.monotonic()
    try:
        while step(lease):
            inject_fault(lease, elected)
            await asyncio.sleep(STEP)
    finally:
        if FAULT == "slow-stop":
            say("stopping")
            end = time.monotonic() + DURATION / 2
            while time.monotonic() < end:
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(STEP)


def show(leader: tenure.Leader | None, is_current: bool = True) -> None:
    now = time.time_ns() // 1000
    say(f"sees {now} {leader.token if leader else 0}" if is_current else f"unknown {now}")


def observe(watch: tenure.Watch[tenure.Leader | None]) -> None:
    say("observing")
    while HAS_STATES:
        state = watch.next_state()
        show(state.value, state.is_current)
    for leader in watch:
        show(leader)


async def async_observe(watch: tenure.aio.Watch[tenure.Leader | None]) -> None:
    say("observing")
    while HAS_STATES:
        state = await watch.next_state()
        show(state.value, state.is_current)
    async for leader in watch:
        show(leader)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    with tenure.Client(URLS) as client:
        if FAULT == "observe":
            return observe(client.election(NAME).observe())
        say("campaigning")
        while True:
            with suppress(tenure.LeaseLost):
                client.election(NAME, **OPTIONS).run(work, **RUN_OPTIONS)


async def async_main() -> None:
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with tenure.aio.Client(URLS) as client:
        if FAULT == "observe":
            return await async_observe(client.election(NAME).observe())
        say("campaigning")
        while True:
            with suppress(tenure.LeaseLost):
                await client.election(NAME, **OPTIONS).run(async_work, **RUN_OPTIONS)


with suppress(SystemExit, asyncio.CancelledError):
    asyncio.run(async_main()) if STYLE == "asyncio" else main()
say("shut down")
