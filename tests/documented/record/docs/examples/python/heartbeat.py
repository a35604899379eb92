"""Shows that a node is alive, until Ctrl-C."""

import time
from contextlib import suppress

import tenure

with suppress(KeyboardInterrupt), tenure.Client() as client, client.heartbeat("node-1"):
    while True:
        print("beating")
        time.sleep(1)
