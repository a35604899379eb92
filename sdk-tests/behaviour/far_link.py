"""Addresses that are far away. A relay could not delay the making of a connection, so this delays packets."""

from __future__ import annotations

import fcntl
import itertools
import os
import queue
import struct
import subprocess
import threading
import time

# The seconds that a packet takes in each direction.
ONE_WAY = 0.025

_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000
_numbers = itertools.count(1)


class FarLink:
    """A device that sends each packet back later. So the address `far` leads to whatever listens at `near`."""

    def __init__(self) -> None:
        number = next(_numbers)
        name, self.near, self.far = f"far{number}", f"10.77.{number}.1", f"10.77.{number}.2"
        self._device = os.open("/dev/net/tun", os.O_RDWR)
        self._packets: queue.Queue[tuple[float, bytes]] = queue.Queue(1024)
        fcntl.ioctl(self._device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
        for command in f"ip address add {self.near} peer {self.far} dev {name}", f"ip link set {name} up":
            subprocess.run(command.split(), env={"PATH": os.environ["PATH"] + ":/usr/sbin"}, check=True)
        for work in self._receive, self._send:
            threading.Thread(target=work, daemon=True).start()

    def _receive(self) -> None:
        while packet := os.read(self._device, 1 << 16):
            if packet[0] >> 4 == 4:
                # Source and destination change places, which keeps the checksums right.
                mirrored = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                self._packets.put((time.monotonic() + ONE_WAY, mirrored))

    def _send(self) -> None:
        while True:
            due, packet = self._packets.get()
            time.sleep(max(0, due - time.monotonic()))
            os.write(self._device, packet)
