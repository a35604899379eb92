"""A cluster whose clients need TLS and credentials."""

from __future__ import annotations

import json
import ssl
import subprocess
import urllib.request

from cluster import BIN_DIR, CALM, Cluster, Kind
from waiting import NotYet

# Tests revoke leases and take backups as ordinary users.
POLICY = """
role = [{ name = "all", allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }] }]
grant = [{ role = "all", to = ["*"] }]
"""


class SecureCluster(Cluster):
    """`user` has a certificate, and `bearer` has a token. `secrets` has ca.pem, user-NAME.pem and .key, and token."""

    def __init__(self, kind: Kind = CALM, user: str = "alice", bearer: str = "ci") -> None:
        super().__init__(kind)
        self.urls = [url.replace("http:", "https:") for url in self.urls]
        self.secrets = self.dir / "tenure-ca"
        self.tenured("cert init")
        self.tenured(f"cert member --cluster test --name {self.host} 1 2 3")
        self.add_certificate(user)
        (self.secrets / "all-permissions.toml").write_text(POLICY)
        self.token = self.add_token(bearer, "token")
        # The environment of a client with the certificate of `user`.
        self.credentials = {
            "TENURE_CA": str(self.secrets / "ca.pem"),
            "TENURE_CERT": str(self.secrets / f"user-{user}.pem"),
            "TENURE_KEY": str(self.secrets / f"user-{user}.key"),
        }
        self.settings |= {
            "security.cluster": "test",
            "security.ca": self.secrets / "ca.pem",
            "security.cert": self.secrets / "member-{node}.pem",
            "security.key": self.secrets / "member-{node}.key",
            "security.client.policy": self.secrets / "all-permissions.toml",
            "security.client.tokens": self.secrets / "tokens.toml",
        }

    def is_raft_leader(self, node: int) -> bool:
        """Tells whether a replica says that it is the Raft leader, or raises `NotYet`."""
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.secrets / "ca.pem"))
        request = urllib.request.Request(f"{self.urls[node - 1]}/v1/cluster")
        request.add_header("Authorization", f"Bearer {self.token}")
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=2) as response:
                members = json.load(response).get("members", [])
        except OSError as error:
            raise NotYet(f"{request.full_url}: {error}") from error
        return any(member.get("isRaftLeader") and int(member["nodeId"]) == node for member in members)

    def add_certificate(self, user: str) -> None:
        self.tenured(f"cert user --cluster test {user}")

    def add_token(self, user: str, file: str) -> str:
        """Returns a new token, and writes it to a file of `secrets`. Replicas that start later accept it."""
        made = self.tenured(f"token {user}")
        (self.secrets / file).write_text(made.stdout)
        with open(self.secrets / "tokens.toml", "a") as tokens:
            tokens.write(made.stderr[made.stderr.index("[[token]]") :])
        return made.stdout.strip()

    def tenured(self, arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of `tenured` in the folder of the cluster."""
        command = [str(BIN_DIR.resolve() / "tenured"), *arguments.split()]
        return subprocess.run(command, cwd=self.dir, check=True, capture_output=True, text=True)
