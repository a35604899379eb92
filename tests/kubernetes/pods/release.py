"""A Helm release named `tenure`, in its own namespace with the Pod Security level `restricted`."""

import json
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

from guide import Guide

from pods.commands import TIMEOUT, fails, within
from pods.layout import CHART, PROJECT, REPOSITORY
from pods.namespace import Namespace

# This is longer than Helm's own default, so that Helm can say what it was waiting for.
HELM_TIMEOUT = 360.0
# The keys of a user's Secret for each CLI option, as `tenured cert` and cert-manager name them.
SECRET_LAYOUTS = (
    {"ca": "ca.pem", "cert": "user-admin.pem", "key": "user-admin.key"},
    {"ca": "ca.crt", "cert": "tls.crt", "key": "tls.key"},
)


def manual(page: str) -> Guide:
    """Returns the shell blocks of a page, given its path in the project."""
    return Guide(PROJECT / page, languages=("sh", "bash", "console"))


class Release(Namespace):
    def __init__(self, namespace: str, user_secret: str | None = "tenure-admin", create: bool = True) -> None:
        """Clients use `user_secret`, or plaintext if it is None. Without `create`, the scene creates the namespace."""
        super().__init__(namespace, "restricted", create)
        self.user_secret = user_secret
        self.service = f"tenure.{namespace}.svc"

    def __enter__(self) -> Self:
        super().__enter__()
        # The manual's commands name the chart by its path in the checkout.
        (self.folder / "packaging").symlink_to(PROJECT / "packaging")
        return self

    def helm(self, *words: str | Path, timeout: float = HELM_TIMEOUT) -> str:
        return self.run("helm", "-n", self.namespace, *words, timeout=timeout)

    def install(self, *options: str, chart: Path = CHART, timeout: float = HELM_TIMEOUT) -> str:
        return self.helm("install", "tenure", chart, f"--set=image.repository={REPOSITORY}", *options, timeout=timeout)

    def upgrade(self, *options: str, chart: Path = CHART, timeout: float = HELM_TIMEOUT) -> str:
        return self.helm("upgrade", "tenure", chart, "--reuse-values", *options, timeout=timeout)

    def rejection(self, job: str, *options: str) -> str:
        """Returns the log of the Job that must reject this upgrade."""
        fails(lambda: self.upgrade(*options))
        return self.kubectl("logs", f"job/tenure-{job}")

    def wait_for_rollout(self, seconds: float = 300) -> None:
        self.kubectl("rollout", "status", "statefulset/tenure", f"--timeout={seconds}s", timeout=seconds + 30)

    def shell(self, script: str, timeout: float = HELM_TIMEOUT) -> str:
        return self.run("bash", "-euo", "pipefail", "-c", script, timeout=timeout)

    def follow(self, guide: Guide, heading: str, blocks: int | None = None, timeout: float = HELM_TIMEOUT) -> str:
        """Runs the next blocks below a heading in one shell. The default is all that have not run yet."""
        return self.shell(guide.take(heading, blocks), timeout)

    def host(self, replica: int | str) -> str:
        return f"tenure-{replica}.tenure-members.{self.namespace}.svc"

    def node_of(self, replica: int) -> str:
        return str(self.get(f"pod/tenure-{replica}")["spec"]["nodeName"])

    def create_certificates(self, members: int = 5, admin: str = "admin") -> None:
        """Issues certificates from the CA in tenure-ca, and writes the Secrets tenure-members and tenure-admin."""
        folder = self.folder / "tenure-ca"
        if not folder.exists():
            self.run("tenured", "cert", "init")
        names = (f"--name={self.host('{id}')}", f"--name={self.service}")
        self.run("tenured", "cert", "member", "--cluster=prod", *names, *map(str, range(1, members + 1)))
        self.run("tenured", "cert", "user", "--cluster=prod", admin)
        for extension in ("pem", "key"):
            (folder / f"user-{admin}.{extension}").rename(folder / f"user-admin.{extension}")
        for secret, pattern in {"tenure-members": "member-*", "tenure-admin": "user-admin.*"}.items():
            files = [folder / "ca.pem", *folder.glob(pattern)]
            self.put_secret(secret, {file.name: file.read_text() for file in files})

    def credentials(self) -> dict[str, str]:
        """Returns `ca`, `cert` and `key` from the user's Secret, or nothing for plaintext."""
        if self.user_secret is None:
            return {}
        files = self.secret(self.user_secret)
        for layout in SECRET_LAYOUTS:
            if all(key in files for key in layout.values()):
                return {option: files[key] for option, key in layout.items()}
        raise AssertionError(f"the Secret {self.user_secret} has no user certificate, only {sorted(files)}")

    def tenure(self, *words: str, replicas: Iterable[int] = (), timeout: float = TIMEOUT) -> str:
        """Runs the CLI against these replicas, or else against the Service."""
        hosts = [self.host(replica) for replica in replicas] or [self.service]
        options = ["--endpoints=" + ",".join(f"{host}:7400" for host in hosts)]
        for option, text in self.credentials().items():
            file = self.folder / f"user.{option}"
            file.touch(0o600)
            file.write_text(text)
            options.append(f"--{option}={file}")
        return self.run("tenure", *options, *words, timeout=timeout)

    def ask(self, *words: str, replicas: Iterable[int] = ()) -> Any:
        """Returns the CLI's output as a document."""
        return json.loads(self.tenure(*words, "-o", "json", replicas=replicas))

    def await_marker(self, cluster: str) -> None:
        """Waits until the chart has recorded this cluster ID."""
        within(120, lambda: self.get("configmap/tenure-bootstrap")["data"]["cluster"] == cluster, "the marker is set")

    def raft_leader(self) -> int:
        def leaders() -> list[int]:
            return [member["nodeId"] for member in self.ask("cluster", "status")["members"] if member["isRaftLeader"]]

        return within(120, leaders, "there is a Raft leader")[0]
