"""Requests over HTTPS."""

import http.client
import json
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from waiting import NotYet, until

LEASES = "/apis/coordination.k8s.io/v1"


def lease_path(namespace: str, name: str = "") -> str:
    return f"{LEASES}/namespaces/{namespace}/leases/{name}".rstrip("/")


class Unanswered(NotYet):
    """A request has had no answer, or not the expected one."""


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
        return json.loads(until(lambda: self.text(path), f"{path} can be read"))
