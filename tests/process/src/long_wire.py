"""Joins two new network devices like a veth pair, and delays the packets that go from the first one to a replica.

Not every kernel has netem. The arguments are the names of the devices, and the delay in seconds.
"""

import collections
import contextlib
import fcntl
import os
import select
import struct
import sys
import time

TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x2, 0x1000
# The last byte of the address of a replica is below this.
FIRST_USER = 100
MAX_FRAMES = 10_000


def device(name: str) -> int:
    """Creates a device, and returns the descriptor of its frames."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return descriptor


def carry(host: int, bridge: int, delay: float) -> None:
    """Passes frames on until a device is removed."""
    late: collections.deque[tuple[float, bytes]] = collections.deque(maxlen=MAX_FRAMES)
    while True:
        timeout = max(0, late[0][0] - time.monotonic()) if late else None
        for source in select.select([host, bridge], [], [], timeout)[0]:
            frame = os.read(source, 1 << 16)
            if source == host and frame[12:14] == b"\x08\x00" and frame[33] < FIRST_USER:
                late.append((time.monotonic() + delay, frame))
            else:
                send(bridge if source == host else host, frame)
        while late and late[0][0] <= time.monotonic():
            send(bridge, late.popleft()[1])


def send(to: int, frame: bytes) -> None:
    """Delivers a frame, unless the device is down."""
    with contextlib.suppress(OSError):
        os.write(to, frame)


if __name__ == "__main__":
    ends = device(sys.argv[1]), device(sys.argv[2])
    # The caller goes on once the devices exist. The child ends with the namespace.
    if os.fork() == 0:
        os.closerange(0, 3)
        carry(*ends, float(sys.argv[3]))
