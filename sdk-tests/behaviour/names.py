"""A name server on loopback, whose names can move, be slow or be silent."""

from __future__ import annotations

import socket
import struct
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

HOST = "127.0.0.53"
TYPE_A = b"\0\1"
HEADER_BYTES = 12
NO_ERROR, NO_SUCH_NAME = 0x8180, 0x8183

RESOLVER_FILES = {
    "resolv.conf": f"nameserver {HOST}\noptions timeout:8 attempts:1\n",
    "hosts": "127.0.0.1 localhost\n",
    "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files dns\n",
}


@dataclass
class Name:
    """A host name. A scene may change its fields at any time."""

    host: str
    addresses: list[str]
    delay: float = 0
    is_silent: bool = False


class NameServer:
    """The only name server of this process and its children. It must be made in a mount namespace of their own."""

    def __init__(self, folder: Path) -> None:
        self.names: dict[str, Name] = {}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.bind((HOST, 53))
        threading.Thread(target=self._serve, daemon=True).start()
        for file, text in RESOLVER_FILES.items():
            # Java looks up the name of its own machine.
            (folder / file).write_text(text.replace("localhost", f"localhost {socket.gethostname()}"))
            subprocess.run(["mount", "--bind", folder / file, f"/etc/{file}"], check=True)

    def _serve(self) -> None:
        while True:
            query, sender = self._socket.recvfrom(4096)
            labels, at = [], HEADER_BYTES
            while length := query[at]:
                labels.append(query[at + 1 : at + 1 + length].decode("latin-1").lower())
                at += 1 + length
            name = self.names.get(".".join(labels))
            if name and name.is_silent:
                continue
            addresses = name.addresses if name and query[at + 1 : at + 3] == TYPE_A else []
            header = query[:2] + struct.pack("!5H", NO_ERROR if name else NO_SUCH_NAME, 1, len(addresses), 0, 0)
            # Each record points back to the name in the question, and may be kept for no time.
            records = (struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) for address in addresses)
            answer = header + query[HEADER_BYTES : at + 5] + b"".join(records)
            timer = threading.Timer(name.delay if name else 0, self._socket.sendto, (answer, sender))
            timer.daemon = True
            timer.start()
