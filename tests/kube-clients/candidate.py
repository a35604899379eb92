"""A candidate in an election, with the Python client of Kubernetes: candidate.py URL NAMESPACE LEASE HOLDER SECONDS

It prints "LEADS FROM UNTIL" for each time span in which it leads by the rule of that client, in microseconds since 1970.
It ends when its stdin is closed.
"""

import os
import sys
import threading
import time

from kubernetes import client
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock
from urllib3.exceptions import HTTPError

url, namespace, lease, holder, seconds = sys.argv[1:]
duration = int(seconds)


class ReportedElection(leaderelection.LeaderElection):
    """Leads for the duration of the lease after each successful attempt."""

    def try_acquire_or_renew(self):
        until = time.time() + duration
        succeeded = super().try_acquire_or_renew()
        now = time.time()
        if succeeded and now < until:
            print(f"LEADS {int(now * 1e6)} {int(until * 1e6)}", flush=True)
        return succeeded


def end_with_stdin():
    sys.stdin.read()
    os._exit(0)


threading.Thread(target=end_with_stdin, daemon=True).start()
client.Configuration.set_default(client.Configuration(host=url))
while True:
    config = electionconfig.Config(LeaseLock(lease, namespace, holder), duration, duration - 0.5, 1, lambda: None, None)
    try:
        ReportedElection(config).run()
    except HTTPError as error:
        # The client gives up when it cannot connect. A supervisor would start the program again.
        print(error, file=sys.stderr)
        time.sleep(0.25)
