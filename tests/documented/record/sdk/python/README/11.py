import threading
import tenure
from concurrent.futures import ThreadPoolExecutor


def consume(shard):
    with shard:  # The end of the block releases the shard, with a success or a failure.
        while shard.valid and not shard.yield_requested.wait(1):
            print("working on", shard.number, "with token", shard.token)


with tenure.Client() as client, client.shard_group("mail", 4) as group, ThreadPoolExecutor(4) as consumers:
    threading.Timer(3, group.leave).start()  # A handler of SIGTERM could do this.
    try:
        for shard in group:
            consumers.submit(consume, shard)
    finally:
        group.leave()  # The consumers also drain after an exception, and the pool waits for them.
