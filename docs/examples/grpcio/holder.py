"""Waits for the lease "report", and works while it holds it. Ctrl-C releases the lease."""

# mypy: disable-error-code="import-not-found, import-untyped"
import itertools
import os
import socket
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

import grpc
from tenure.v1 import lease_pb2 as pb
from tenure.v1.lease_pb2_grpc import LeaseServiceStub

ENDPOINTS = os.environ.get("TENURE_ENDPOINTS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420").split(",")
NAME, HOLDER = "report", f"{socket.gethostname()}-{os.getpid()}"
DURATION, WAIT, CALL_TIMEOUT = 10, 3600, 2  # seconds
STOP_BEFORE = 2  # seconds: one step of work, and a tenth of the duration for a slewed clock
RETRYABLE = {"UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED", "ABORTED"}
T = TypeVar("T")


def now() -> float:
    """Reads a monotonic clock that also counts the time in suspend."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def connect(endpoint: str) -> grpc.Channel:
    print("using", endpoint)
    files = [os.environ.get(name) for name in ("TENURE_CA", "TENURE_KEY", "TENURE_CERT")]
    if not any(files):
        return grpc.insecure_channel(endpoint)
    credentials = grpc.ssl_channel_credentials(*(Path(file).read_bytes() if file else None for file in files))
    return grpc.secure_channel(endpoint, credentials)


class Replicas:
    def __init__(self) -> None:
        self.channels = map(connect, itertools.cycle(ENDPOINTS))
        self.channel = next(self.channels)

    def call(self, attempt: Callable[[LeaseServiceStub, float], T], timeout: float, until: float) -> T:
        """Repeats an attempt at one replica after the other, until one answers or the time is up."""
        while (left := until - now()) > 0:
            try:
                return attempt(LeaseServiceStub(self.channel), min(timeout, left))
            except grpc.RpcError as error:
                if error.code().name not in RETRYABLE:
                    raise
                print("retrying:", error.details(), file=sys.stderr)
            self.channel.close()
            time.sleep(0.2)
            self.channel = next(self.channels)
        raise TimeoutError("no replica has answered in time")


def acquire(replicas: Replicas, request_id: str) -> int:
    """Returns the fencing token. All attempts have one request id, so they share one place and one grant."""
    request = pb.AcquireRequest(name=NAME, holder=HOLDER, request_id=request_id)
    request.duration.FromSeconds(DURATION)
    request.wait_for.FromSeconds(WAIT)

    def attempt(stub: LeaseServiceStub, timeout: float) -> int:
        for response in stub.Acquire(request, timeout=timeout):
            if response.HasField("queued"):
                print("waiting at position", response.queued.position)
        if not response.HasField("granted"):
            sys.exit(f"not granted:\n{response}")
        return int(response.granted.lease.token)

    # A replica that hangs or is cut off would never answer, so the wait moves on every 10 s.
    return replicas.call(attempt, 10, until=now() + WAIT)


def renew(replicas: Replicas, token: int, until: float) -> float:
    """Returns the new deadline, which counts from the send and not from the answer."""

    def attempt(stub: LeaseServiceStub, timeout: float) -> float:
        sent = now()
        [response] = stub.Renew(iter([pb.RenewRequest(items=[pb.RenewItem(token=token)])]), timeout=timeout)
        [result] = response.results
        if result.HasField("lost"):
            sys.exit(f"lost: {pb.Hold.EndReason.Name(result.lost.reason)}")
        return sent + float(result.renewed.duration.ToMilliseconds()) / 1000 * 0.998 - 0.001

    return replicas.call(attempt, CALL_TIMEOUT, until)


def release(replicas: Replicas, request_id: str) -> None:
    """Gives up whatever the request has: the hold, or the place in the queue."""
    request = pb.ReleaseRequest(name=NAME, holder=HOLDER, request_id=request_id)
    with suppress(TimeoutError):  # The lease then expires.
        replicas.call(lambda stub, timeout: stub.Release(request, timeout=timeout), CALL_TIMEOUT, until=now() + 5)


def work_while_held(replicas: Replicas, token: int) -> None:
    deadline = renew(replicas, token, until=now() + DURATION)  # The first renewal claims the grant.
    while now() < deadline - STOP_BEFORE:
        if now() < deadline - DURATION * 2 / 3:
            # One short step of work. A real one passes the token to whatever it writes to.
            print(time.strftime("%Y-%m-%dT%H:%M:%S%z"), "working with token", token)
            time.sleep(0.5)
        else:
            deadline = renew(replicas, token, until=deadline - STOP_BEFORE)
    raise TimeoutError("the deadline is too near")


def main() -> None:
    replicas, request_id = Replicas(), str(uuid.uuid4())
    try:
        work_while_held(replicas, acquire(replicas, request_id))
    except TimeoutError as error:
        sys.exit(f"stopped: {error}")
    except KeyboardInterrupt:
        print("releasing")
    finally:
        release(replicas, request_id)


if __name__ == "__main__":
    main()
