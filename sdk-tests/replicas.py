"""Runs the tests of the Go, JavaScript or Java SDK beside real replicas, and causes the faults that they ask for.

    replicas.py COMMAND...

The command gets these variables:

    TENURE_URLS       The URLs of three replicas.
    TEST_SECURE_URLS  The URLs of three others, which need TLS and credentials.
    TEST_SECRETS      The folder with their ca.pem, user-alice.pem, user-alice.key and token.
    TEST_SILENT_URL   An endpoint that accepts connections and never answers.
    TEST_FAULTS_URL   A server whose paths are the methods of `Faults`.
"""

import os
import signal
import socket
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

sys.dont_write_bytecode = True
from cluster import CALM, FAILOVERS, Cluster
from secure import SecureCluster


class Faults:
    """The faults of one replica. A test first chooses it, and gets the URLs with that replica at the front.

    Clients shuffle their URLs, so the test must fix that order inside its SDK.
    """

    def __init__(self, cluster):
        self._cluster, self._node = cluster, 1

    def _choose(self, node):
        self._node = node
        return ",".join(self._cluster.urls[node - 1 :] + self._cluster.urls[: node - 1])

    def choose_raft_leader(self):
        return self._choose(self._cluster.raft_leader())

    def choose_follower(self):
        return self._choose(self._cluster.raft_leader() % 3 + 1)

    def freeze(self):
        self._cluster.suspend(self._node)

    def kill(self):
        self._cluster.kill(self._node)

    def heal(self):
        if self._node not in self._cluster.processes:
            self._cluster.start(self._node)
        self._cluster.resume()
        self._cluster.wait_until_ready()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        answer = getattr(self.server.faults, self.path[1:])() or ""
        self.send_response(200)
        self.end_headers()
        self.wfile.write(answer.encode())

    def log_message(self, *_):
        pass


def main():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with Cluster(FAILOVERS) as cluster, SecureCluster(CALM) as secure, socket.create_server(("127.0.0.1", 0)) as silent:
        server = HTTPServer(("127.0.0.1", 0), Handler)
        server.faults = Faults(cluster)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        env = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        env.update(
            cluster.env,
            TEST_SECURE_URLS=",".join(secure.urls),
            TEST_SECRETS=str(secure.secrets),
            TEST_SILENT_URL=f"http://127.0.0.1:{silent.getsockname()[1]}",
            TEST_FAULTS_URL=f"http://127.0.0.1:{server.server_port}",
        )
        return subprocess.call(sys.argv[1:], env=env)


if __name__ == "__main__":
    sys.exit(main())
