"""Replicas with TLS, and with the policy that is shipped for Patroni."""

from pathlib import Path

from cluster import FAILOVERS, Kind
from secure import SecureCluster


class StoreCluster(SecureCluster):
    """The user patroni has a certificate, which `section` names, and a token."""

    def __init__(self, policy: Path, kind: Kind = FAILOVERS) -> None:
        super().__init__(kind, user="patroni", bearer="patroni")
        self.settings["security.client.policy"] = policy
        self.section = {
            "hosts": ",".join(url.removeprefix("https://") for url in self.urls),
            "cacert": f"{self.secrets}/ca.pem",
            "cert": f"{self.secrets}/user-patroni.pem",
            "key": f"{self.secrets}/user-patroni.key",
        }
