"""Works on its share of four shards, until Ctrl-C. Start it twice."""

from concurrent.futures import ThreadPoolExecutor

import tenure


def consume(shard: tenure.Lease) -> None:
    with shard:  # The end of the block releases the shard, with a success or a failure.
        print(f"working on shard {shard.number} with token {shard.token}")
        while not shard.yield_requested.wait(0.1):
            shard.check()


with tenure.Client() as client, client.shard_group("inbox", 4) as group, ThreadPoolExecutor(4) as pool:
    try:
        for shard in group:
            pool.submit(consume, shard)
    except KeyboardInterrupt:
        print("leaving")
    finally:
        group.leave()  # This asks all shards to yield, and the pool waits for them.
