"""Campaigns, and leads until Ctrl-C. Start it twice."""

from contextlib import suppress

import tenure


def lead(lease: tenure.Lease) -> None:
    print("leading with token", lease.token)
    with suppress(KeyboardInterrupt):  # Work that returns hands over at once.
        while not lease.lost.wait(1):
            print("working")


with suppress(KeyboardInterrupt), tenure.Client() as client:
    # After an exception the lease expires, and a loss ends the process. So no thread works beside a successor.
    election = client.election("example", data="10.0.0.1:8080", release_on_error=False)
    election.run(lead, campaign_again=False)
