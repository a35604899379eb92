"""The holder of docs/grpc.md as an application of the matrix. Only its settings and its step of work are replaced."""

from __future__ import annotations

import asyncio
import os
import sys
import time

import holder

STEP = int(os.environ.get("ELECTION_STEP_MS", "10")) / 1000


async def work(token: int) -> None:
    os.write(1, f"working {time.time_ns() // 1000} {token}\n".encode())
    await asyncio.sleep(STEP)


async def main() -> None:
    endpoints, holder.NAME, holder.HOLDER, duration_ms, _ = sys.argv[1:]
    holder.ENDPOINTS, holder.DURATION, holder.work = endpoints.split(","), int(duration_ms) // 1000, work
    print("campaigning", flush=True)
    sys.stdout = sys.stderr
    replicas = holder.Replicas()
    while True:
        try:
            await holder.lead(replicas)
        except holder.Lost as reason:
            print("lost:", reason)


asyncio.run(main())
