"""The addresses, the credentials and the timeouts of a client."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypedDict

from .._durations import Timespan
from .._errors import Misuse, NotApplied
from . import files
from .options import checked
from .runtime import in_thread, log
from .threads import start_callback
from .tls import Tls
from .urls import parse_all

_LOCAL_URLS = "127.0.0.1:7403,127.0.0.1:7413,127.0.0.1:7423"


class ClientOptions(TypedDict, total=False):
    """The keyword arguments of a client."""

    namespace: str
    """The namespace of calls that name none. Default: `default`."""
    ca: str | os.PathLike[str]
    """The file with the certificates of the cluster's authority. Default: TENURE_CA, or those of the system."""
    cert: str | os.PathLike[str]
    """The file with your certificate, which is read again when it changes. Default: TENURE_CERT."""
    key: str | os.PathLike[str]
    """The file with the private key of your certificate. Default: TENURE_KEY."""
    ca_pem: str | bytes
    """The CA certificates themselves, in place of `ca`."""
    cert_pem: str | bytes
    """Your certificate itself, in place of `cert`. It may include the private key."""
    key_pem: str | bytes
    """Your private key itself, in place of `key`."""
    token: str | Callable[[], str]
    """A bearer token, or a function that is asked for one before each request, on another thread."""
    token_file: str | os.PathLike[str]
    """A file with a bearer token, which is read before each request. Default: TENURE_TOKEN_FILE."""
    discovery: bool
    """True if the client also uses the replicas that the cluster advertises. Default: True."""
    standby_connection: bool
    """True if a holder keeps an idle TLS connection to a second replica, for a faster failover. Default: True."""
    release_at_exit: bool
    """True to release all leases when the program ends without `close`. Default: False, so that they run out."""
    request_timeout: float | Timespan
    """The seconds for which a call is tried, over all replicas. Default: 10."""
    attempt_timeout: float | Timespan
    """The most seconds for which one replica is waited for, except by a renewal. Default: 3."""


class Settings:
    """The checked options of a client, with their defaults."""

    def __init__(
        self, urls: str | Sequence[str] | None, options: Mapping[str, Any], env: Mapping[str, str] | None = None
    ) -> None:
        env = os.environ if env is None else env
        options = checked(options, ClientOptions)
        self.namespace: str = options.get("namespace", "default")
        self.request_timeout: float = options.get("request_timeout", 10.0)
        self.attempt_timeout: float = options.get("attempt_timeout", 3.0)
        self.discovery = options.get("discovery", True)
        self.standby_connection = options.get("standby_connection", True)
        self.release_at_exit = options.get("release_at_exit", False)
        ca = _source("ca", options.get("ca"), options.get("ca_pem")) or env.get("TENURE_CA")
        cert = _source("cert", options.get("cert"), options.get("cert_pem")) or env.get("TENURE_CERT")
        key = _source("key", options.get("key"), options.get("key_pem"))
        if isinstance(key, files.InMemory) and not cert:
            raise Misuse("key_pem needs a certificate; add cert_pem")
        # The key of the environment belongs to the certificate of the environment.
        self.tls = Tls(ca, cert, key or (None if isinstance(cert, files.InMemory) else env.get("TENURE_KEY")))
        self._secure = bool(ca or cert)
        self._token: str | Callable[[], str] | None = options.get("token")
        self._token_file = options.get("token_file") or env.get("TENURE_TOKEN_FILE")
        self._last_read = b""
        self.guard_path = env.get("TENURE_GUARD", "")
        self.authorizations = self.checked_urls(urls or env.get("TENURE_URLS") or _default_urls())
        self.urls = tuple(self.authorizations)
        if not (self.request_timeout > 0 and self.attempt_timeout > 0):
            raise Misuse("request_timeout and attempt_timeout must be greater than 0")
        if self._secure:
            self.tls.context()

    def checked_urls(self, urls: str | Sequence[str]) -> dict[str, str]:
        """Returns URLs with their schemes. Raises Misuse if one is wrong, or if it would expose credentials."""
        return parse_all(urls, secure=self._secure, has_token=bool(self._token or self._token_file))

    async def token(self) -> str:
        """Returns the bearer token for the next request, which is empty if there is none."""
        token, file = self._token or "", self._token_file
        try:
            if callable(token):
                token = await in_thread(token, start_callback)
            elif file and not token:
                return await self._read_token(file)
            token = token.lstrip("\ufeff").strip()
        except Misuse:
            raise
        except Exception as error:
            raise NotApplied(f"the token cannot be read: {error}; check token or token_file") from error
        if not re.fullmatch("[!-~]*", token):
            raise Misuse("the token must be one word of ASCII; check token")
        return token

    async def _read_token(self, file: files.FilePath) -> str:
        try:
            self._last_read = await in_thread(lambda: files.read("token_file", file))
        except files.Unusable:
            # The file is being replaced, or the process has no descriptor left.
            if not self._last_read:
                raise
        try:
            return files.token(file, self._last_read)
        except files.Unusable as error:
            raise Misuse(str(error)) from None


def _source(option: str, path: files.FilePath | None, pem: str | bytes | None) -> files.Source | None:
    if pem is None:
        return path
    if path or not isinstance(pem, (str, bytes)):
        raise Misuse(f"give either {option}, a path, or {option}_pem, a str or bytes with the content of that file")
    return files.InMemory(pem.encode() if isinstance(pem, str) else pem)


def _default_urls() -> str:
    if os.environ.get("TENURE_ENDPOINTS"):
        log.warning(
            "TENURE_URLS is not set, so the client uses the addresses of `tenured dev` on this machine. "
            "TENURE_ENDPOINTS has the gRPC ports, which this SDK cannot use: set TENURE_URLS to those of the HTTP API."
        )
    return _LOCAL_URLS
