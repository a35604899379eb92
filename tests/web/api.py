"""A small client of the HTTP API that shares no code with the SDKs."""

import base64
import http.client
import json
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from waiting import until

ROOT = Path(__file__).resolve().parents[2]
# The seconds that a test waits for anything. Only a test that fails waits so long.
TIMEOUT = 60
# The statuses with which a healthy cluster may answer on a busy machine.
TRANSIENT = (429, 503, 504)
# A duration that outlasts every test.
LONG = "3600s"


def path(key):
    """Returns the path of the lease `namespace/name`."""
    return "/v1/namespaces/{}/leases/{}".format(*key.split("/"))


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def acquire_request(holder, **fields):
    return {"holder": holder, "duration": LONG, "requestId": uuid.uuid4().hex, **fields}


def events(response):
    """Yields the server-sent events of a response, each as a dictionary of its fields."""
    event, deadline = {}, time.monotonic() + TIMEOUT
    for line in response:
        assert time.monotonic() < deadline, "the stream neither ended nor sent what was expected"
        if line.strip():
            name, _, value = line.decode().partition(":")
            event[name] = value.strip()
        elif event:
            yield event
            event = {}


class Answer(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    text: str

    @property
    def refusal(self):
        return self.status, json.loads(self.text)["error"]["reason"]


class Api:
    """One port of one replica, and the credentials for it. Each request has a connection of its own."""

    def __init__(self, url, tls=None, token=None):
        self.url, self._tls = url, tls
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}

    @contextmanager
    def open(self, method, target, body=None, headers=None, retry=True):
        """Yields the first response that is no transient error, and then hangs up."""
        address, deadline = urlsplit(self.url).netloc, time.monotonic() + TIMEOUT
        body = json.dumps(body) if isinstance(body, dict) else body
        while True:
            if self._tls:
                connection = http.client.HTTPSConnection(address, timeout=TIMEOUT, context=self._tls)
            else:
                connection = http.client.HTTPConnection(address, timeout=TIMEOUT)
            with closing(connection):
                connection.request(method, target, body, {**self._headers, **(headers or {})})
                with connection.getresponse() as response:
                    if not retry or response.status not in TRANSIENT or time.monotonic() > deadline:
                        yield response
                        return
            time.sleep(0.2)

    def send(self, *request, **options):
        with self.open(*request, **options) as response:
            return Answer(response.status, response.headers, response.read().decode())

    def call(self, *request, **options):
        """Returns the message of a call that must succeed."""

        def attempt():
            message = json.loads(self.send(*request, **options).text)
            # A stream that has begun reports its error under status 200.
            return message.get("error", {}).get("code") not in TRANSIENT and [message]

        [message] = until(attempt)
        assert "error" not in message, message
        return message

    def acquire(self, key, holder, **fields):
        """Takes a free lease, and returns its token."""
        return self.call("POST", f"{path(key)}/acquire", acquire_request(holder, **fields))["granted"]["lease"]["token"]

    def acquire_many(self, keys, **fields):
        """Takes leases, each under its own name."""
        with ThreadPoolExecutor(24) as pool:
            list(pool.map(lambda key: self.acquire(key, key.split("/")[1], **fields), keys))

    def abandon(self, key, holder, duration="2s", **fields):
        """Asks for a short hold. On a busy machine it may have expired before the answer comes."""
        self.call("POST", f"{path(key)}/acquire", acquire_request(holder, duration=duration, **fields))

    def wait(self, key, request):
        """Yields the messages of a waiting Acquire, and resumes it after a transient error. Closing hangs up."""
        while True:
            with self.open("POST", f"{path(key)}/acquire", {"waitFor": "900s", **request}) as response:
                for message in map(json.loads, response):
                    if message.get("error", {}).get("code") in TRANSIENT:
                        break
                    yield message
                else:
                    return

    def renew(self, token, **fields):
        return self.call("POST", "/v1/renew", {"items": [{"token": token, **fields}]})["results"][0]

    def release(self, key, token):
        self.call("POST", f"{path(key)}/release", {"token": token})

    def lease(self, key):
        return self.call("GET", path(key))["lease"]

    def queue(self, key):
        return self.call("GET", f"{path(key)}?includeQueue=true").get("queue", [])
