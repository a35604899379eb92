"""Waits for the lease "report", and works while it holds it. Ctrl-C releases the lease."""

# mypy: disable-error-code="import-not-found, import-untyped"
# ruff: noqa: UP041 - asyncio has its own TimeoutError before Python 3.11.
import asyncio
import itertools
import os
import socket
import sys
import time
import uuid
from collections.abc import Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import grpc
from tenure.v1 import lease_pb2 as pb
from tenure.v1.lease_pb2_grpc import LeaseServiceStub

ENDPOINTS = os.environ.get("TENURE_ENDPOINTS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",")
NAME, HOLDER = "report", f"{socket.gethostname()}-{os.getpid()}"
DURATION, WAIT, MAX_SILENCE = 10, 3600, 5  # seconds
STOP_BEFORE = 2  # seconds: one step of work, and a tenth of the duration for a slewed clock
RETRYABLE = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "ABORTED", "INTERNAL", "UNKNOWN", "CANCELLED"}
T = TypeVar("T")


class Lost(Exception):
    """The request or its hold is over."""


def now() -> float:
    """Reads a monotonic clock that also counts the time in suspend."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def connect(endpoint: str) -> grpc.aio.Channel:
    print("using", endpoint)
    # Each channel gets its own connection, which a balancer can route to another replica.
    options = [("grpc.use_local_subchannel_pool", 1)]
    files = [os.environ.get(name) for name in ("TENURE_CA", "TENURE_KEY", "TENURE_CERT")]
    if not any(files):
        return grpc.aio.insecure_channel(endpoint, options)
    credentials = grpc.ssl_channel_credentials(*(Path(file).read_bytes() if file else None for file in files))
    return grpc.aio.secure_channel(endpoint, credentials, options)


async def back_off(error: grpc.RpcError) -> None:
    if error.code().name not in RETRYABLE:
        raise error
    print("retrying:", error.details(), file=sys.stderr)
    await asyncio.sleep(0.2)


class Replicas:
    def __init__(self) -> None:
        self.channels = map(connect, itertools.cycle(ENDPOINTS))
        self.channel, self.latency = next(self.channels), 0.0

    async def call(self, attempt: Callable[[LeaseServiceStub], Coroutine[Any, Any, T]]) -> T:
        """Tries the next replica whenever an attempt fails or is silent. The first response wins."""
        channel, attempts = self.channel, {}
        try:
            while True:
                attempts[asyncio.create_task(attempt(LeaseServiceStub(channel)))] = channel, now()
                done, _ = await asyncio.wait(attempts, timeout=1 + self.latency, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    channel, began = attempts.pop(task)
                    try:
                        result = task.result()
                        self.channel, self.latency = channel, now() - began
                        return result
                    except grpc.RpcError as error:
                        await back_off(error)
                channel = next(self.channels)
        finally:
            for task in attempts:
                task.cancel()


async def acquire(replicas: Replicas, request_id: str) -> int:
    """Returns the fencing token. All attempts have one request id, so they share one place and one grant."""
    request = pb.AcquireRequest(name=NAME, holder=HOLDER, request_id=request_id, heartbeats=True)
    request.duration.FromSeconds(DURATION)
    request.wait_for.FromSeconds(WAIT)

    async def attempt(stub: LeaseServiceStub) -> tuple[Any, Any]:
        stream = stub.Acquire(request)
        return stream, await stream.read()

    while True:
        try:
            stream, response = await asyncio.wait_for(replicas.call(attempt), DURATION)
            last = pb.AcquireResponse()
            while response is not grpc.aio.EOF:
                if response.HasField("queued") and response.queued.position != last.queued.position:
                    print("waiting at position", response.queued.position)
                last, response = response, await asyncio.wait_for(stream.read(), MAX_SILENCE)
            if not last.HasField("granted"):
                raise Lost(last.WhichOneof("result"))
            return int(last.granted.lease.token)
        except asyncio.TimeoutError:
            print("retrying: no response", file=sys.stderr)
        except grpc.RpcError as error:
            await back_off(error)


async def renew(replicas: Replicas, token: int) -> float:
    """Returns the new deadline, which counts from the send and not from the answer."""

    async def attempt(stub: LeaseServiceStub) -> float:
        sent, request = now(), pb.RenewRequest(items=[pb.RenewItem(token=token)])
        [[result]] = [response.results async for response in stub.Renew(iter([request]))]
        if result.HasField("lost"):
            raise Lost(pb.Hold.EndReason.Name(result.lost.reason))
        if result.renewed.HasField("yield_in"):
            raise Lost("asked to yield")
        return sent + float(result.renewed.duration.ToMilliseconds()) / 1000 * 0.998 - 0.001

    return await replicas.call(attempt)


async def release(replicas: Replicas, request_id: str) -> None:
    """Gives up whatever the request has: the hold, or the place in the queue."""

    async def attempt(stub: LeaseServiceStub) -> None:
        await stub.Release(pb.ReleaseRequest(name=NAME, holder=HOLDER, request_id=request_id))

    with suppress(asyncio.TimeoutError):  # The lease then expires.
        await asyncio.wait_for(replicas.call(attempt), DURATION)


async def work(token: int) -> None:
    """One short step. A real one passes the token to whatever it writes to."""
    print(time.strftime("%Y-%m-%dT%H:%M:%S%z"), "working with token", token)
    await asyncio.sleep(0.5)


async def work_while_held(replicas: Replicas, token: int, deadline: float) -> None:
    async def keep_renewing() -> None:
        nonlocal deadline
        while True:
            await asyncio.sleep(deadline - DURATION * 2 / 3 - now())
            deadline = await renew(replicas, token)

    renewing = asyncio.create_task(keep_renewing())
    try:
        while now() < deadline - STOP_BEFORE:
            if renewing.done():
                renewing.result()  # This raises the reason.
            await work(token)
        raise Lost("no renewal was answered in time")
    finally:
        renewing.cancel()


async def lead(replicas: Replicas) -> None:
    """Campaigns until it has claimed a grant, and then works until it raises `Lost`."""
    while True:
        request_id = str(uuid.uuid4())
        try:
            token = await acquire(replicas, request_id)
            deadline = await asyncio.wait_for(renew(replicas, token), DURATION)  # This claims the grant.
        except (Lost, asyncio.TimeoutError) as error:
            print(f"asking again: {error!r}", file=sys.stderr)
        else:
            await work_while_held(replicas, token, deadline)
        finally:
            await release(replicas, request_id)


async def main() -> None:
    try:
        await lead(Replicas())
    except Lost as reason:
        sys.exit(f"lost: {reason}")


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        asyncio.run(main())
