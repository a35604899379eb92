"""Three replicas with TLS, and with the policy that is shipped for Patroni."""

import signal
import subprocess
from pathlib import Path

from cluster import Cluster


class SecureCluster(Cluster):
    """The user patroni has a certificate, which `section` names, and a token."""

    def __init__(self, policy: Path) -> None:
        super().__init__()
        self.secrets, self._policy = self.dir / "tenure-ca", policy
        self._tenured("cert init")
        self._tenured(f"cert member --cluster test --name {self.host} 1 2 3")
        self._tenured("cert user --cluster test patroni")
        token = self._tenured("token patroni")
        (self.secrets / "token").write_text(token.stdout)
        (self.secrets / "tokens.toml").write_text(token.stderr[token.stderr.index("[[token]]") :])
        self.section = {
            "hosts": ",".join(url.removeprefix("http://") for url in self.urls),
            "cacert": f"{self.secrets}/ca.pem",
            "cert": f"{self.secrets}/user-patroni.pem",
            "key": f"{self.secrets}/user-patroni.key",
        }

    def _tenured(self, arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(["tenured", *arguments.split()], cwd=self.dir, check=True, capture_output=True, text=True)

    def start(self, node: int) -> None:
        self._more_config = f"""
            [security]
            cluster = "test"
            ca = "{self.secrets}/ca.pem"
            cert = "{self.secrets}/member-{node}.pem"
            key = "{self.secrets}/member-{node}.key"
            client.tokens = "{self.secrets}/tokens.toml"
            client.policy = "{self._policy}"
        """
        super().start(node)

    def suspend(self) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)
