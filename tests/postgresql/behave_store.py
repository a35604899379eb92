"""Lets Patroni's own suite start, stop and read Tenure. patroni.sh adds this class to its controllers."""

import os
from pathlib import Path

from store_cluster import StoreCluster
from tenure.integrations.patroni._keys import Keys
from tenure.integrations.patroni._section import client_of


class Controller:
    def start(self) -> None:
        # The suite makes an outage with `suspend` and `resume` of this attribute.
        self._handle = StoreCluster(Path("policy.toml").resolve()).__enter__()
        self._client = client_of(self._handle.section)
        os.environ.update({f"PATRONI_TENURE_{key.upper()}": value for key, value in self._handle.section.items()})

    _start = start

    def stop(self) -> None:
        self._handle.__exit__()

    def query(self, key: str, scope: str = "batman", group: int | None = None) -> str | None:
        entry = Keys(self._client, self.path(scope=scope), 10).read("").get(self.path(key, scope, group))
        return entry and (entry.value or entry.holder)

    def cleanup_service_tree(self) -> None:
        paths = (lease.annotations["patroni.tenure.dev/key"] for lease in self._client.list())
        for scope in {path.split("/")[2] for path in paths}:
            Keys(self._client, self.path(scope=scope), 60).delete_all("")
