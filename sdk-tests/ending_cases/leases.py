"""The runner's view of a cluster's leases."""

from __future__ import annotations

import threading
import time

from behaviour.driver import Json
from behaviour.world import Replica
from cluster import Cluster
from waiting import NotYet

MAX_AGE = 0.5


class Leases:
    """Lists the leases for all cells at once, because a hundred cells that poll would overload a busy replica."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.replica = cluster, Replica(cluster.host, cluster.first_port)
        self._lock = threading.Lock()
        self._lists: dict[str, tuple[float, list[Json]]] = {}

    def get(self, namespace: str, name: str) -> Json:
        """Returns a recent state of a lease, or raises `NotYet`."""
        with self._lock:
            read_at, leases = self._lists.get(namespace, (0.0, []))
            if time.monotonic() - read_at > MAX_AGE:
                try:
                    leases = self.replica.get(f"namespaces/{namespace}/leases?pageSize=1000").get("leases", [])
                except OSError as error:
                    raise NotYet(str(error)) from error
                self._lists[namespace] = time.monotonic(), leases
        for lease in leases:
            if lease["name"] == name:
                return lease
        raise NotYet(f"there is no lease {namespace}/{name}")
