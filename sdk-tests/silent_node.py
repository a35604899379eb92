#!/usr/bin/env python3
"""Counts the 15 s leases that are lost behind one address when the node of a follower goes silent.

Each lease has a process of its own, whose connection goes to a random replica. It needs what election_faults.py needs.
"""

from __future__ import annotations

import argparse
import sys
import time
from contextlib import ExitStack

sys.dont_write_bytecode = True
from election_matrix import faults, sandbox  # noqa: E402
from election_matrix.apps import App  # noqa: E402
from election_matrix.clients import CLIENTS  # noqa: E402
from election_matrix.testbed import ROUTES, Testbed  # noqa: E402
from election_matrix.timeline import DURATION, now, terms_of  # noqa: E402
from waiting import until  # noqa: E402

SILENCE = 25


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--client", choices=CLIENTS, default="exec", help="default: exec, which has the least time")
    parser.add_argument("--route", choices=ROUTES, default="service", help="default: service")
    parser.add_argument("--leases", type=int, default=100, help="the number in each round; default: 100")
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    sandbox.add_arguments(parser)
    args = parser.parse_args()
    if min(args.leases, args.rounds) < 1:
        parser.error("--leases and --rounds must be 1 or more")
    return args


def tokens(apps: list[App]) -> list[int]:
    """Waits until all applications work, and returns their tokens."""
    since = now()

    def probe() -> list[int] | None:
        steps = [step for app in apps for step in terms_of(app.holder, app.last_line()) if step.last >= since]
        return [step.token for step in steps] if len(steps) == len(apps) else None

    return until(probe, "all holders work", pause=0.25)


def count_losses(bed: Testbed, apps: list[App]) -> int:
    bed.wait_until_healthy()
    bed.cluster.make_raft_leader(1)
    # All holders have left the bad replica in the round before. Their next renewals spread them again.
    bed.network.disconnect_clients()
    time.sleep(DURATION / 2)
    before = tokens(apps)
    with faults.dropped(bed):
        time.sleep(SILENCE)
    return sum(old != new for old, new in zip(before, tokens(apps), strict=True))


def main() -> int:
    args, lost = parse_arguments(), 0
    [program] = sandbox.enter(args, [args.client])
    with ExitStack() as stack:
        bed, apps = Testbed([args.route], stack), []
        for number in range(1, args.leases + 1):
            apps.append(bed.start(program, args.route, f"lease-{number}", "holder"))
            if number % 10 == 0:
                tokens(apps)
        for number in range(1, args.rounds + 1):
            lost += count_losses(bed, apps)
            print(f"{args.client} over {args.route}: {lost} of {number * args.leases} leases lost", flush=True)
    return int(lost > 0)


if __name__ == "__main__":
    sys.exit(main())
