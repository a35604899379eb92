"""A relay that makes a replica look like one of the release 6c21122, which knows no subleases, yields or due times."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterator
from io import BufferedReader

from .link import Link
from .relay import Relay

# The release 1e19452 lacks only these.
RESULT_NAMES = ["result", "next", "periodRevision"]
NEW_NAMES = ["share", "priority", "preemptAfter", "preempt_after", "drain", "successor"]
NEW_NAMES += ["shards", "dueTime", "due_time", *RESULT_NAMES]
# These fields of AcquireRequest have numbers that no other request of a holder uses.
NEW_NUMBERS = (12, 13, 14, 15, 16, 17)
HTTP2_PREFACE_BYTES = 24
FRAME_HEADER_BYTES = 9
MESSAGE_PREFIX_BYTES = 5
DATA_FRAME = 0
VARINT, LENGTH_DELIMITED = 0, 2


class OldReplica(Relay):
    """An address that drops the new fields of gRPC, and refuses those of HTTP, as that release does.

    With `drops` it drops them over HTTP as well, like a proxy that translates into gRPC.
    """

    drops = False
    names = NEW_NAMES
    numbers: tuple[int, ...] = NEW_NUMBERS

    def _requests(self, link: Link) -> Iterator[bytes]:
        with link.client.makefile("rb") as reader:
            is_grpc = reader.peek(1).startswith(b"PRI")
            yield from _frames(reader, self.numbers) if is_grpc else self._http_requests(reader, link.client)

    def _http_requests(self, reader: BufferedReader, client: socket.socket) -> Iterator[bytes]:
        while head := b"".join(iter(lambda: reader.readline().removeprefix(b"\r\n"), b"")):
            length = re.search(rb"(?im)^content-length: *(\d+)", head)
            body = reader.read(int(length[1])) if length else b""
            fields = json.loads(body or b"{}")
            unknown = [name for name in fields if name in self.names]
            if unknown and not self.drops:
                client.sendall(_refusal(unknown[0], body))
                continue
            kept = json.dumps({name: fields[name] for name in fields if name not in unknown}, separators=(",", ":"))
            yield head + b"\r\n" + (kept.encode().ljust(len(body)) if unknown else body)


def _refusal(field: str, request: bytes) -> bytes:
    column = request.index(f'"{field}"'.encode()) + len(field) + 2
    text = f"unrecognized field name '{field}' at line 1 column {column}"
    kind, reason = "type.googleapis.com/google.rpc.", "INVALID_REQUEST"
    details = [
        {"@type": kind + "ErrorInfo", "reason": reason, "domain": "tenure.dev", "metadata": {}},
        {"@type": kind + "BadRequest", "fieldViolations": [{"field": "body", "description": text}]},
    ]
    error = {"code": 400, "status": "INVALID_ARGUMENT", "reason": reason, "message": f"body: {text}"}
    body = json.dumps({"error": {**error, "details": details}}) + "\n"
    head = f"HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n"
    return (head + body).encode()


def _frames(reader: BufferedReader, numbers: tuple[int, ...]) -> Iterator[bytes]:
    """Yields the frames of HTTP/2 without the new fields. The small requests of a scene have one frame each."""
    yield reader.read(HTTP2_PREFACE_BYTES)
    while len(header := reader.read(FRAME_HEADER_BYTES)) == FRAME_HEADER_BYTES:
        payload = reader.read(int.from_bytes(header[:3], "big"))
        if header[3] == DATA_FRAME and payload:
            message = b"".join(_old_fields(payload[MESSAGE_PREFIX_BYTES:], numbers))
            payload = payload[:1] + len(message).to_bytes(4, "big") + message
        yield len(payload).to_bytes(3, "big") + header[3:] + payload


def _old_fields(message: bytes, numbers: tuple[int, ...]) -> Iterator[bytes]:
    """Yields the encoded fields that the release knows. Requests have no fields of a fixed width."""
    start = 0
    while start < len(message):
        key, end = _varint(message, start)
        value, end = _varint(message, end)
        end += {VARINT: 0, LENGTH_DELIMITED: value}[key & 7]
        if key >> 3 not in numbers:
            yield message[start:end]
        start = end


def _varint(data: bytes, start: int) -> tuple[int, int]:
    end = next(at for at in range(start, len(data)) if data[at] < 0x80) + 1
    return sum((byte & 0x7F) << 7 * place for place, byte in enumerate(data[start:end])), end
