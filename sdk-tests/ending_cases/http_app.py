"""A candidate with nothing but an HTTP client, which sends no report. It takes the arguments of an election app."""

from __future__ import annotations

import itertools
import json
import os
import signal
import sys
import threading
import time
import urllib.request
from http.client import HTTPException
from typing import Any

URLS, NAME, HOLDER, DURATION_MS, FAULT = sys.argv[1:]
DURATION = int(DURATION_MS) / 1000
LEASE = f"namespaces/default/leases/{NAME}"
RENEW_EVERY, REQUEST_TIMEOUT, RETRY_DELAY = 2.0, 4.0, 0.5

urls = itertools.cycle(URLS.split(","))
opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
shutdown = threading.Event()


def post(path: str, fields: dict[str, object]) -> dict[str, Any]:
    """Returns the response, which is empty after a failure."""
    try:
        with opener.open(f"{next(urls)}/v1/{path}", json.dumps(fields).encode(), REQUEST_TIMEOUT) as response:
            return dict(json.load(response))
    except (OSError, HTTPException):
        return {}


def lead(token: str) -> None:
    """Returns when the lease is lost or given up, or after a yield request or SIGTERM."""
    renewed = time.monotonic()
    while not shutdown.wait(RENEW_EVERY) and (sent := time.monotonic()) < renewed + DURATION * 2 / 3:
        result = post("renew", {"items": [{"token": token}]}).get("results", [{}])[0]
        if "lost" in result or "yieldIn" in result.get("renewed", {}):
            return
        if "renewed" in result:
            renewed = sent


def campaign() -> str:
    """Returns a token, or nothing after SIGTERM."""
    request: dict[str, object] = {"holder": HOLDER, "duration": f"{DURATION:g}s", "requestId": os.urandom(16).hex()}
    while not shutdown.is_set():
        response = post(f"{LEASE}/acquire", request)
        if granted := response.get("granted"):
            return str(granted["lease"]["token"])
        # The replica has released a grant that came after the timeout.
        if "ended" in response:
            request["requestId"] = os.urandom(16).hex()
        shutdown.wait(RENEW_EVERY)
    return ""


signal.signal(signal.SIGTERM, lambda *_: shutdown.set())
while held := campaign():
    try:
        if FAULT == "panic":
            raise RuntimeError("the work has failed")
        lead(held)
    finally:
        while not post(f"{LEASE}/release", {"token": held}):
            time.sleep(RETRY_DELAY)
