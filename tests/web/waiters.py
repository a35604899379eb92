"""Waiters that stay in a queue while a test does something else."""

import threading
from contextlib import suppress
from http.client import HTTPException

from api import Api, acquire_request
from waiting import until


def enqueue(api: Api, key: str, holder: str, **fields: object) -> None:
    """Adds a waiter that stays until it is granted the lease, which it then claims, or until the cluster ends."""

    def wait() -> None:
        with suppress(OSError, HTTPException, ValueError):
            for message in api.wait(key, acquire_request(holder, **fields)):
                if "granted" in message:
                    api.renew(message["granted"]["lease"]["token"])

    threading.Thread(target=wait, daemon=True).start()
    until(lambda: holder in [waiter["holder"] for waiter in api.queue(key)])
