"""A holder that has no descriptor or no thread left. The argument says which."""

import asyncio
import os
import resource
import sys
import threading
import time

import tenure

DURATION = 6


def has_descriptor():
    try:
        os.close(os.dup(0))
    except OSError:
        return False
    return True


async def without_descriptors():
    resource.setrlimit(resource.RLIMIT_NOFILE, (48, 48))
    client = tenure.aio.Client(namespace=os.environ["NAMESPACE"], discovery=False)
    lease = await client.lease("a", duration=DURATION).acquire()
    waits = [
        asyncio.create_task(client.heartbeat("busy", namespace=client.namespace, reclaim=False).start())
        for _ in range(60)
    ]
    while has_descriptor():
        await asyncio.sleep(0.05)
    print("exhausted", flush=True)
    print("lost" if await lease.lost.wait(DURATION + 1) else "kept", sum(wait.done() for wait in waits), flush=True)


def without_threads():
    client, told = tenure.Client(namespace=os.environ["NAMESPACE"]), threading.Event()
    lease = client.lease("a", duration=DURATION).acquire()
    # No address space has room for such a stack.
    threading.stack_size(1 << 60)
    try:
        threading.Thread(target=time.sleep, args=(0,)).start()
    except RuntimeError:
        print("exhausted", flush=True)
    # The callback needs the background thread, so it cannot run on that one.
    lease.on_lost(lambda: client.get("a") and told.set())
    told.wait()
    print(lease.lost_reason, flush=True)


asyncio.run(without_descriptors()) if sys.argv[1] == "descriptors" else without_threads()
