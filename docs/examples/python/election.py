"""Campaigns, and leads until Ctrl-C. Start it twice."""

from contextlib import suppress

import tenure


def lead(lease: tenure.Lease) -> None:
    print("leading with token", lease.token)
    while not lease.lost.wait(1):
        print("working")


with suppress(KeyboardInterrupt), tenure.Client() as client:
    client.election("example", data="10.0.0.1:8080").run(lead)
