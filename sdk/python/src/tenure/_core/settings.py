"""The addresses, the credentials and the timeouts of a client."""

from __future__ import annotations

import ipaddress
import os
import re
import ssl
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypedDict
from urllib.parse import urlsplit

from .._errors import Misuse, NotApplied
from .runtime import in_thread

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
    token: str | Callable[[], str]
    """A bearer token, or a function that is asked for one before each request, on another thread."""
    token_file: str | os.PathLike[str]
    """A file with a bearer token, which is read before each request. Default: TENURE_TOKEN_FILE."""
    request_timeout: float
    """The seconds for which a call is tried, over all replicas. Default: 10."""
    attempt_timeout: float
    """The most seconds for which one replica is waited for. Default: 3."""
    discovery: bool
    """True if the client also uses the replicas that the cluster advertises. Default: True."""


class Settings:
    """The checked options of a client, with their defaults."""

    def __init__(self, urls: str | Sequence[str] | None, options: ClientOptions) -> None:
        check_keys(options, ClientOptions)
        self.namespace = options.get("namespace", "default")
        self.request_timeout = options.get("request_timeout", 10.0)
        self.attempt_timeout = options.get("attempt_timeout", 3.0)
        self.discovery = options.get("discovery", True)
        self._ca = options.get("ca") or os.environ.get("TENURE_CA")
        self._cert = options.get("cert") or os.environ.get("TENURE_CERT")
        self._key = options.get("key") or os.environ.get("TENURE_KEY")
        self._token = options.get("token")
        self._token_file = options.get("token_file") or os.environ.get("TENURE_TOKEN_FILE")
        self._tls: tuple[list[int], ssl.SSLContext] | None = None
        urls = urls or os.environ.get("TENURE_URLS") or _LOCAL_URLS
        self.urls = [self.checked_url(url.strip()) for url in (urls.split(",") if isinstance(urls, str) else urls)]
        if not (self.request_timeout > 0 and self.attempt_timeout > 0):
            raise Misuse("request_timeout and attempt_timeout must be greater than 0")
        if self._ca or self._cert:
            self.tls()

    def checked_url(self, url: str) -> str:
        """Returns a URL with its scheme. Raises Misuse if it is wrong, or if it would expose credentials."""
        secure = bool(self._ca or self._cert)
        if "://" not in url:
            url = ("https://" if secure else "http://") + url
        try:
            parts = urlsplit(url)
            if parts.scheme not in ("http", "https") or not parts.hostname or parts.port == 0:
                raise ValueError(url)
        except ValueError:
            raise Misuse(f"{url!r} is no URL of a replica; write it as http://host:7403") from None
        exposes_token = (self._token or self._token_file) and not _is_loopback(parts.hostname)
        if parts.scheme == "http" and (secure or exposes_token):
            raise Misuse(f"{url} is not encrypted, although certificates or a token are set; use https://")
        return url.rstrip("/")

    def tls(self) -> ssl.SSLContext:
        """Returns the context for a new connection. The last one stays while its files are being replaced."""
        try:
            versions = [os.stat(file).st_mtime_ns for file in (self._ca, self._cert, self._key) if file]
            if self._tls is None or self._tls[0] != versions:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.minimum_version = ssl.TLSVersion.TLSv1_2
                if self._ca:
                    context.load_verify_locations(self._ca)
                else:
                    context.load_default_certs()
                if self._cert:
                    context.load_cert_chain(self._cert, self._key or None)
                self._tls = versions, context
        except OSError as error:
            if self._tls is None:
                raise Misuse(f"the files for TLS cannot be used: {error}; check ca, cert and key") from error
        return self._tls[1]

    async def token(self) -> str:
        """Returns the bearer token for the next request, which is empty if there is none."""
        source = self._token or (Path(self._token_file).read_text if self._token_file else "")
        try:
            token = (await in_thread(source) if callable(source) else source).strip()
        except Exception as error:
            raise NotApplied(f"the token cannot be read: {error}; check token or token_file") from error
        if not re.fullmatch("[!-~]*", token):
            raise Misuse("the token must be one word of ASCII; check token or token_file")
        return token


def check_keys(options: Mapping[str, object], known: type) -> None:
    """Raises TypeError for a keyword argument that a TypedDict does not have."""
    for key in options.keys() - known.__annotations__.keys():
        raise TypeError(f"there is no option {key!r}; use one of {', '.join(known.__annotations__)}")


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
