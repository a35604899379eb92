"""The URLs of replicas. No error shows a part of what may be a password."""

from __future__ import annotations

import ipaddress
from base64 import b64encode
from collections.abc import Sequence
from urllib.parse import unquote_to_bytes, urlsplit

from .._errors import Misuse


def parse_all(urls: str | Sequence[str], *, secure: bool, has_token: bool) -> dict[str, str]:
    """Checks a list, or a text with commas. Raises Misuse if a URL is wrong, or if it would expose credentials.

    Returns each URL as it may be shown, with the header Authorization for the user and password that it had, if any.
    """
    pieces = urls.split(",") if isinstance(urls, str) else list(urls)
    # A comma in a password leaves a part of it in a piece without the @.
    is_secret = any("@" in piece or "?" in piece for piece in pieces)
    return dict(
        _parse(piece.strip(), f"URL number {number}" if is_secret else repr(piece.strip()), secure, has_token)
        for number, piece in enumerate(pieces, 1)
    )


def _parse(url: str, name: str, secure: bool, has_token: bool) -> tuple[str, str]:
    if "://" not in url:
        url = ("https://" if secure else "http://") + url
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and parts.port != 0 and url.count("@") == parts.netloc.count("@")
    except ValueError:
        is_valid = False
    if not is_valid or not parts.hostname:
        advice = ", with %2C, %2F, %3F and %23 for , / ? and # in a password" if name.startswith("URL") else ""
        raise Misuse(f"{name} is not a valid replica URL; write it as http://host:7403{advice}")
    user, _, host = parts.netloc.rpartition("@")
    if parts.scheme == "http" and (secure or (has_token and not _is_loopback(parts.hostname))):
        raise Misuse(f"{name} is not encrypted, although certificates or a token are set; use https://")
    authorization = "Basic " + b64encode(unquote_to_bytes(user if ":" in user else user + ":")).decode()
    return f"{parts.scheme}://{host}{parts.path.rstrip('/')}", authorization if user else ""


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
