"""HAProxy and nginx in front of a cluster, with the configurations of docs/operations/proxies.md."""

from __future__ import annotations

import csv
import os
import re
import shutil
import socket
import subprocess
from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from cluster import PORTS, Cluster
from waiting import until

MANUAL = Path(__file__).resolve().parents[1] / "docs/operations/proxies.md"


class Proxy(ABC):
    """Listens at the loopback address of the cluster. `options` go to `Popen`.

    With `tls`, the folder of the cluster must have the files that the manual expects in /etc.
    """

    PROGRAM: str
    GRPC_PORT: int
    HTTP_PORT: int

    def __init__(self, cluster: Cluster, tls: bool = False, **options: Any) -> None:
        self._cluster, self._tls, self._options = cluster, tls, options
        self.endpoint = f"{cluster.host}:{self.GRPC_PORT}"
        self.url = f"{cluster.urls[0].partition(':')[0]}://{cluster.host}:{self.HTTP_PORT}"
        self.log = cluster.dir / f"{self.PROGRAM}.log"

    @abstractmethod
    def _configure(self, file: Path, plain: str, for_tls: str) -> list[str | Path]:
        """Writes the configuration from the two blocks of the manual, and returns the arguments of the program."""

    def __enter__(self) -> Self:
        program = shutil.which(self.PROGRAM, path=os.environ["PATH"] + ":/usr/sbin")
        assert program, f"{self.PROGRAM} is not on the PATH: install the package of that name"
        blocks = re.findall(rf"```{self.PROGRAM}\n(.*?)```", MANUAL.read_text(), re.DOTALL)
        arguments = self._configure(self._cluster.dir / f"{self.PROGRAM}.conf", *map(self._localized, blocks))
        with self.log.open("ab") as log:
            self._process = subprocess.Popen([program, *arguments], stdout=log, stderr=log, **self._options)
        try:
            until(self._listens, f"{self.PROGRAM} listens")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def _localized(self, text: str) -> str:
        """Replaces addresses and folders, and nothing else."""
        cluster = self._cluster

        def server(match: re.Match[str]) -> str:
            check = f" check port {cluster.port(int(match[1]), 'http')}" if match[3] else ""
            return cluster.address(int(match[1]), PORTS[int(match[2])]) + check

        text = re.sub(r"tenure-(\d):740(\d)( check port 7402)?", server, text)
        for shown, port in (8400, self.GRPC_PORT), (8403, self.HTTP_PORT):
            text = re.sub(rf"(listen|bind) :?{shown}", rf"\1 {cluster.host}:{port}", text)
        return text.replace(f"/etc/{self.PROGRAM}", str(cluster.dir))

    def _listens(self) -> bool:
        assert self._process.poll() is None, f"{self.PROGRAM} has ended:\n{self.log.read_text()}"
        with suppress(OSError), socket.create_connection((self._cluster.host, self.HTTP_PORT)):
            return True
        return False


class Nginx(Proxy):
    PROGRAM, GRPC_PORT, HTTP_PORT = "nginx", 18400, 18403

    def _configure(self, file: Path, plain: str, for_tls: str) -> list[str | Path]:
        recipe = plain.partition("\nserver {")[0] + for_tls if self._tls else plain
        folders = "".join(f"{kind}_temp_path nginx;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        top = "daemon off; master_process off; pid nginx.pid; events { worker_connections 4096; }"
        file.write_text(f"{top} http {{ access_log off; {folders}\n{recipe} }}")
        return ["-p", file.parent, "-e", "stderr", "-c", file]


class HAProxy(Proxy):
    """`tls` is only about the health checks, because the TLS of clients passes through."""

    PROGRAM, GRPC_PORT, HTTP_PORT = "haproxy", 18500, 18503

    def _configure(self, file: Path, plain: str, for_tls: str) -> list[str | Path]:
        recipe = plain.replace("\nlisten ", f"{for_tls}\nlisten ", 1) if self._tls else plain
        self._admin_socket = file.with_suffix(".sock")
        file.write_text(f"global\n maxconn 1500\n nbthread 1\n stats socket {self._admin_socket} level admin\n{recipe}")
        return ["-db", "-f", file]

    def healthy_nodes(self) -> set[int]:
        """Returns the replicas that have passed their last checks, and get new connections on both ports."""
        rows = csv.DictReader(self._command("show stat").splitlines())
        up = [row["svname"] for row in rows if row["status"] == "UP" and row["check_status"].endswith("L7OK")]
        return {node for node in self._cluster.nodes if up.count(f"replica-{node}") == 2}

    def use_only(self, *nodes: int) -> None:
        """Sends new connections only to these replicas."""
        for node in self._cluster.nodes:
            for section in "tenure-grpc", "tenure-http":
                error = self._command(f"set weight {section}/replica-{node} {int(node in nodes)}")
                assert not error.strip(), error

    def _command(self, line: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(self._admin_socket))
            connection.sendall(f"{line}\n".encode())
            with connection.makefile() as response:
                return response.read()
