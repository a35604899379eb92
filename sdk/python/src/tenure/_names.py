"""Names of leases and of holders."""

from __future__ import annotations

import hashlib
import os
import re
import socket

_PREFIX = "x--"
_MAX_NAME_BYTES = 253
_PART = re.compile(rb"[a-z0-9]([a-z0-9-]*[a-z0-9])?")


def safe_name(text: str | bytes) -> str:
    """Returns a valid lease name for any text or bytes. Different inputs get different names, the same in all SDKs.

    A valid name stays as it is, unless it begins with `x--`.
    """
    raw = as_bytes(text)
    valid = len(raw) <= _MAX_NAME_BYTES and all(_PART.fullmatch(part) for part in raw.split(b"."))
    if valid and not raw.startswith(_PREFIX.encode()):
        return raw.decode()
    name = _PREFIX + re.sub(rb"[^a-z0-9]", lambda byte: b"-%02x" % byte[0][0], raw[:_MAX_NAME_BYTES]).decode()
    if not raw or len(name) > _MAX_NAME_BYTES:
        return f"{_PREFIX}sha256.{hashlib.sha256(raw).hexdigest()}"
    return name


def as_bytes(text: str | bytes) -> bytes:
    """Returns text as UTF-8, and bytes as they are."""
    return text.encode() if isinstance(text, str) else text


def digest(text: str | bytes) -> str:
    """Returns 32 hex digits that stand for the text, and fit into a label."""
    return hashlib.sha256(as_bytes(text)).hexdigest()[:32]


def unique_holder() -> str:
    """Returns a new holder name that shows the host and the process."""
    return f"{socket.gethostname()}-{os.getpid()}-{os.urandom(4).hex()}"
