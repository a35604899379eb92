"""nginx in front of a cluster, with the configuration that the manual gives."""

import os
import re
import shutil
import socket
import subprocess
from contextlib import suppress

from api import ROOT
from cluster import NODES
from waiting import until


class Proxy:
    """Spreads requests over the replicas. It listens at the loopback address of the cluster."""

    GRPC_PORT, HTTP_PORT = 18400, 18403

    def __init__(self, cluster):
        self._cluster = cluster
        self.url, self.endpoint = f"http://{cluster.host}:{self.HTTP_PORT}", f"{cluster.host}:{self.GRPC_PORT}"

    def __enter__(self):
        cluster, nginx = self._cluster, shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin")
        assert nginx, "nginx is not on the PATH: install the package of that name"
        [servers] = re.findall(r"```nginx\n(.*?)```", (ROOT / "docs/operations/proxies.md").read_text(), re.DOTALL)
        for node in NODES:
            servers = servers.replace(f"tenure-{node}:7400", cluster.address(node, "client"))
            servers = servers.replace(f"tenure-{node}:7403", cluster.address(node, "kube"))
        servers = servers.replace("listen 8400", f"listen {self.endpoint}")
        servers = servers.replace("listen 8403", f"listen {cluster.host}:{self.HTTP_PORT}")
        folders = "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = cluster.dir / "nginx.conf"
        top = "daemon off; master_process off; pid nginx.pid; events {}"
        config.write_text(f"{top} http {{ access_log off; {folders}\n{servers} }}")
        self._process = subprocess.Popen([nginx, "-p", cluster.dir, "-e", "stderr", "-c", config])
        until(self._listens)
        return self

    def _listens(self):
        assert self._process.poll() is None, "nginx has ended"
        with suppress(OSError), socket.create_connection((self._cluster.host, self.HTTP_PORT)):
            return True

    def __exit__(self, *_):
        self._process.kill()
        self._process.wait()
