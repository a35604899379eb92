"""A cluster whose clients need TLS and credentials."""

from __future__ import annotations

import subprocess

from cluster import BIN_DIR, CALM, Cluster, Kind


class SecureCluster(Cluster):
    """`user` has a certificate, and `bearer` has a token. `secrets` has ca.pem, user-NAME.pem and .key, and token."""

    def __init__(self, kind: Kind = CALM, user: str = "alice", bearer: str = "ci") -> None:
        super().__init__(kind)
        self.urls = [url.replace("http:", "https:") for url in self.urls]
        self.secrets = self.dir / "tenure-ca"
        self.tenured("cert init")
        self.tenured(f"cert member --cluster test --name {self.host} 1 2 3")
        self.add_certificate(user)
        self.token = self.add_token(bearer, "token")
        self.settings |= {
            "security.cluster": "test",
            "security.ca": self.secrets / "ca.pem",
            "security.cert": self.secrets / "member-{node}.pem",
            "security.key": self.secrets / "member-{node}.key",
            "security.client.tokens": self.secrets / "tokens.toml",
        }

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
