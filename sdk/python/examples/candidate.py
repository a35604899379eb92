#!/usr/bin/env python3
"""Campaigns for ever, and prints from when until when it believes that it leads, in microseconds since 1970.

Usage: candidate.py URLS NAMESPACE NAME HOLDER SECONDS
"""

import sys
import threading
import time

import tenure

REPORT_INTERVAL = 0.05
RETRY_DELAY = 0.2


def report(term: tenure.Term) -> None:
    until = 0.0
    while True:
        # The wall clock is read first, so that a pause between the two lines cannot lengthen the belief.
        now = time.time_ns() // 1000
        remaining = term.remaining()
        if remaining <= 0:
            # Returning releases the lease, which must not happen within the time that was printed.
            time.sleep(max(0.0, until - time.monotonic()))
            return
        until = time.monotonic() + remaining
        print(f"LEADS {now} {now + int(remaining * 1e6)} {term.token}\n", end="", flush=True)
        time.sleep(REPORT_INTERVAL)


def main() -> None:
    if len(sys.argv) != 6:
        sys.exit(__doc__)
    urls, namespace, name, holder, seconds = sys.argv[1:]
    election = tenure.Client(urls, namespace=namespace).election(name, holder=holder, duration=float(seconds))
    while True:
        try:
            election.run_until(threading.Event(), report)
        except tenure.TenureError as error:
            print(error, file=sys.stderr)
            time.sleep(RETRY_DELAY)


if __name__ == "__main__":
    main()
