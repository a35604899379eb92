"""A cluster with TLS on every port, a policy and an audit."""

import json
import signal
import ssl

from api import Api
from cluster import CALM
from secure import SecureCluster
from waiting import NotYet, until

# Alice has a certificate, and ci has a token.
OPERATOR_POLICY = """
[[role]]
name = "operator"
allow = [{ namespaces = ["*"], verbs = ["*"] }, { cluster = ["*"] }]

[[grant]]
role = "operator"
to = ["user:alice"]
"""
POLICY = f"""{OPERATOR_POLICY}
[[role]]
name = "builder"
allow = [{{ namespaces = ["builds", "small"], verbs = ["acquire", "get", "list"] }}]

[[grant]]
role = "builder"
to = ["user:ci"]

[quota."namespace:small"]
lease_bytes = 500
"""


class GuardedCluster(SecureCluster):
    # The user who may read the metrics.
    monitor = "alice"

    def __init__(self):
        super().__init__(CALM)
        self.settings |= {
            "console.mode": "write",
            "security.client.policy": self.dir / "policy.toml",
            "security.audit.file": self.dir / "audit-{node}.json",
            "security.http": {},
        }
        self.set_policy(POLICY)

    def page(self, node, path):
        try:
            answer = self.client(self.monitor, "http", node).send("GET", path, retry=False)
        except OSError as error:
            raise NotYet(error) from error
        if answer.status != 200:
            raise NotYet(answer.text)
        return answer.text

    def set_policy(self, policy):
        (self.dir / "new.toml").write_text(policy)
        (self.dir / "new.toml").rename(self.dir / "policy.toml")
        for process in self.processes.values():
            process.send_signal(signal.SIGHUP)

    def client(self, user, port="kube", node=1):
        """Returns a client with the credentials of "alice", of "ci" or of nobody."""
        tls = ssl.create_default_context(cafile=self.secrets / "ca.pem")
        if user == "alice":
            tls.load_cert_chain(self.secrets / "user-alice.pem", self.secrets / "user-alice.key")
        return Api(f"https://{self.address(node, port)}", tls, self.token if user == "ci" else None)

    def wait_for_audit(self, **fields):
        """Waits until replica 1 has written a record with these fields."""

        def is_written():
            whole_lines = (self.dir / "audit-1.json").read_text().split("\n")[:-1]
            return any(fields.items() <= json.loads(line).items() for line in whole_lines)

        until(is_written)
