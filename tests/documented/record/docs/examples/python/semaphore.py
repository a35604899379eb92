"""Works in one of two places, until `tenure yield gpus:0` asks it to leave."""

import tenure

with tenure.Client() as client, client.lease("gpus", limit=2) as gpu:
    print("working on GPU", gpu.number, "with token", gpu.token)
    while not gpu.yield_requested.wait(0.1):
        gpu.check()  # This raises LeaseLost unless the lease is valid.
    print("asked to yield")
