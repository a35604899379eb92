"""Requests over HTTPS, and waits for what they show."""

import http.client
import json
import ssl
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")
LEASES = "/apis/coordination.k8s.io/v1"
# The time for anything that is to happen. Only a test that fails waits so long.
PATIENCE = 120.0


def lease_path(namespace: str, name: str = "") -> str:
    return f"{LEASES}/namespaces/{namespace}/leases/{name}".rstrip("/")


class Unanswered(Exception):
    """A request has had no answer, or not the expected one."""


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Returns the first result of `probe` that is true."""
    deadline, last = time.monotonic() + PATIENCE, ""
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except Unanswered as error:
            last = f"; the last error was: {error}"
        time.sleep(0.2)
    raise AssertionError(f"waited in vain until {what}{last}")


@dataclass(frozen=True)
class Answer:
    status: int
    text: str


class Client:
    """A user with a certificate, at one port."""

    def __init__(self, host: str, port: int, ca: Path, cert: Path, key: Path | None = None) -> None:
        self._host, self._port = host, port
        self._tls = ssl.create_default_context(cafile=ca)
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self._tls.load_cert_chain(cert, key)

    def send(self, method: str, path: str, body: object = None, timeout: float = 20) -> Answer:
        connection = http.client.HTTPSConnection(self._host, self._port, context=self._tls, timeout=timeout)
        try:
            headers = {"Content-Type": "application/json", "Accept": "application/json, */*"}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return Answer(response.status, response.read().decode(errors="replace"))
        except (OSError, http.client.HTTPException) as error:
            raise Unanswered(f"{method} {path}: {error!r}") from error
        finally:
            connection.close()

    def text(self, path: str, timeout: float = 20) -> str:
        answer = self.send("GET", path, timeout=timeout)
        if answer.status != 200:
            raise Unanswered(f"GET {path}: {answer.status} {answer.text[:500]}")
        return answer.text

    def get(self, path: str) -> Any:
        """Returns a document. A read may fail while replicas elect, so it is repeated."""
        return json.loads(until(f"{path} can be read", lambda: self.text(path)))
