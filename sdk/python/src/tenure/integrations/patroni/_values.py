"""The stored forms of Patroni's keys and values. Every later release must read them."""

from __future__ import annotations

import base64
import json
import re
import zlib

from ..._errors import Misuse
from ..._names import digest

SCOPE, KEY, VALUE, WRITE_ID = (f"patroni.tenure.dev/{word}" for word in ("scope", "key", "value", "write-id"))
# A lease has 16 KiB of annotations, and the rest is for the key and the id of the write.
MAX_RECORD_BYTES = 15 * 1024
MAX_MEMBER_BYTES = 4 * 1024

# Patroni's values are JSON or numbers, so none begins with this.
_COMPRESSED = "zlib:"
_PLAIN_PATH = re.compile(r"(/[a-z0-9]+(-[a-z0-9]+)*)+")


class TooLarge(Misuse):
    """A value does not fit, although it was compressed."""


def name_of(path: str) -> str:
    """Returns the lease name or label value for a path of Patroni. Different paths get different names."""
    if len(path) <= 64 and _PLAIN_PATH.fullmatch(path):
        return path[1:].replace("/", ".")
    return (re.sub("[^a-z0-9]+", "-", path.lower())[-40:].strip("-") or "x") + "--" + digest(path)[:20]


def pack(path: str, value: str, limit: int) -> str:
    """Returns the value itself if it fits, so that people can read it, and otherwise compresses it."""
    raw = value.encode()
    if len(raw) <= limit:
        return value
    packed = _COMPRESSED + base64.b64encode(zlib.compress(raw, 9)).decode()
    if len(packed) > limit:
        raise TooLarge(
            f"{path} does not fit into Tenure: it has {len(raw)} bytes, or {len(packed)} when compressed, and the "
            f"limit is {limit}. The stored value is unchanged. Use fewer tags or slots, or move long lists such as "
            "pg_hba into the file of each node"
        )
    return packed


def unpack(path: str, stored: str) -> str:
    """Undoes `pack`."""
    if not stored.startswith(_COMPRESSED):
        return stored
    try:
        return zlib.decompress(base64.b64decode(stored[len(_COMPRESSED) :])).decode()
    except (ValueError, zlib.error) as error:
        raise Misuse(f"the lease {name_of(path)} has a damaged value ({error}); delete the lease") from error


def newest_that_fit(path: str, history: str) -> str:
    """Returns a history without as many of its oldest lines as it takes to fit."""
    lines = json.loads(history)
    while True:
        try:
            pack(path, history, MAX_RECORD_BYTES)
            return history
        except TooLarge:
            lines = lines[len(lines) // 10 + 1 :]
            history = json.dumps(lines, separators=(",", ":"))
