"""Works on its share of four shards, until Ctrl-C. Start it twice."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import tenure


def consume(shard: tenure.Lease) -> None:
    with shard:  # The end of the block releases the shard.
        print(f"working on shard {shard.number} with token {shard.token}")
        while not shard.yield_requested.wait(0.1):
            shard.check()


with tenure.Client() as client, client.shard_group("inbox", 4) as group:
    with ThreadPoolExecutor(4) as consumers, suppress(KeyboardInterrupt):
        try:
            for shard in group:
                consumers.submit(consume, shard)
        finally:
            group.leave()  # This asks all shards to yield.
